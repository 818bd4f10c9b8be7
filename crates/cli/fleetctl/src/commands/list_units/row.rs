//! A row of the list of units.

use api_types::v1;
use api_types::v2::{MachineUnitState, UnitStatus, UnitUsage};
use model::{Activity, DesiredState};

/// The active state of a unit that waits for a machine.
pub(super) const PENDING: &str = "pending";

/// A unit on a machine, or one that waits for a machine.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) state: v1::UnitState,
    /// The machine with its address, if the list has that column.
    pub(super) machine: String,
    /// What the unit is doing; none if it is pending.
    pub(super) activity: Option<Activity>,
    /// Since when the unit has its active state, in seconds since the Unix epoch; 0 if that is
    /// unknown.
    pub(super) since: u64,
    /// Whether the unit is up and has a health check.
    pub(super) has_check: bool,
    /// How often the unit was restarted since fleetd started it, by systemd or because it was unhealthy.
    pub(super) restarts: u64,
    /// Why the unit is pending or has failed; empty if it is not known.
    pub(super) reason: String,
    /// Its values of `Address=`, while it runs without a problem.
    pub(super) addresses: Vec<String>,
    /// What the unit uses, if that was requested and it has processes.
    pub(super) usage: Option<UnitUsage>,
}

impl From<v1::UnitState> for Row {
    fn from(state: v1::UnitState) -> Self {
        Row {
            state,
            ..Row::default()
        }
    }
}

impl Row {
    /// The rows of a unit. There are none if the unit is not meant to be on a machine.
    pub(super) fn of_unit(status: &UnitStatus) -> Vec<Row> {
        let mut rows: Vec<Row> = status
            .states
            .iter()
            .map(|state| Row::on_machine(status, state))
            .collect();
        let is_template = status.name.contains("@.");
        let needs_machine =
            !status.desired_state.is_absent() && status.desired_state != DesiredState::Inactive;
        let has_none = status.scheduled_machines == 0 && needs_machine && !is_template;
        if has_none || !status.pending_reason.is_empty() {
            rows.push(Row::pending(status));
        }
        rows
    }

    fn on_machine(status: &UnitStatus, state: &MachineUnitState) -> Row {
        let runs = state.problem.is_empty() && state.is_ready();
        let addresses = status.addresses.iter().filter(|_| runs);
        Row {
            state: v1::UnitState {
                hash: state.hash.clone(),
                machine_id: state.machine_id.clone(),
                name: status.name.clone(),
                systemd_active_state: state.active.clone(),
                systemd_load_state: state.load.clone(),
                systemd_sub_state: state.sub.clone(),
            },
            activity: Some(state.activity()),
            since: state.activity_since(),
            has_check: state.health.is_some(),
            restarts: state.all_restarts(),
            reason: state.reason().to_owned(),
            addresses: addresses.map(|held| held.address.clone()).collect(),
            ..Row::default()
        }
    }

    fn pending(status: &UnitStatus) -> Row {
        Row {
            state: v1::UnitState {
                hash: status.hash.clone(),
                machine_id: status.machine_id.clone(),
                name: status.name.clone(),
                systemd_active_state: PENDING.to_owned(),
                systemd_load_state: "-".to_owned(),
                systemd_sub_state: "-".to_owned(),
            },

            reason: status.pending_reason.clone(),
            ..Row::default()
        }
    }
}
