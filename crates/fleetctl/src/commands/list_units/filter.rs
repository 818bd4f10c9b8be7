//! Selects rows of the list of units.

use client::Client;
use fleet::Activity;

use super::Options;
use super::row::{PENDING, Row};
use crate::unit_argument::{UnitArgument, is_selected, parse_arguments};
use crate::{machines, output};

/// The active and sub states of systemd that are not names of activities (`systemctl --state=help`).
const SYSTEMD_STATES: &str = "active inactive activating deactivating reloading refreshing \
    maintenance dead listening mounted mounting unmounting remounting elapsed plugged tentative \
    abandoned condition cleaning";
/// The first words of the remaining sub states, such as `start-pre`.
const SUB_STATE_GROUPS: &str = "start stop final reload auto dead failed mounting unmounting \
    remounting activating deactivating";

/// Selects units by name, machine and state.
pub(super) struct Filter {
    /// Names or patterns; empty for all units.
    units: Vec<UnitArgument>,
    machine_id: Option<String>,
    /// Active or sub states of systemd, names of activities, or `pending`; empty for all.
    states: Vec<String>,
}

impl Filter {
    /// Reads the filter from the command line.
    ///
    /// # Errors
    /// If there is no such machine, or a request fails.
    pub(super) async fn new(client: &Client, options: &Options) -> anyhow::Result<Self> {
        let machine_id = match &options.machine {
            Some(machine) => Some(machines::find_known(client, machine).await?.id),
            None => None,
        };
        options
            .state
            .iter()
            .for_each(|state| warn_if_unknown(state));
        Ok(Filter {
            units: parse_arguments(&options.units),
            machine_id,
            states: options.state.clone(),
        })
    }

    /// Whether only some states are selected.
    pub(super) fn has_states(&self) -> bool {
        !self.states.is_empty()
    }

    pub(super) fn matches_name(&self, name: &str) -> bool {
        is_selected(&self.units, name)
    }

    /// Whether a list without states leaves out a unit only because the unit is pending.
    pub(super) fn matches_pending(&self, name: &str) -> bool {
        !self.has_states() && self.machine_id.is_none() && self.matches_name(name)
    }

    pub(super) fn matches(&self, row: &Row) -> bool {
        let state = &row.state;
        let is_on_machine = |id: &String| *id == state.machine_id;
        let (active, sub) = (&state.systemd_active_state, &state.systemd_sub_state);
        let is_selected = |name: &str| self.states.iter().any(|state| state == name);
        let is_doing = |activity: Activity| is_selected(activity.as_str());
        self.matches_name(&state.name)
            && self.machine_id.as_ref().is_none_or(is_on_machine)
            && (self.states.is_empty()
                || is_selected(active)
                || is_selected(sub)
                || row.activity.is_some_and(is_doing))
    }
}

/// A misspelt state selects nothing, which looks like good news. It is no error, because later versions
/// of systemd add states.
fn warn_if_unknown(state: &str) {
    let group = state.split('-').next().unwrap_or_default();
    let is_known = state == PENDING
        || state.parse::<Activity>().is_ok()
        || SYSTEMD_STATES.split(' ').any(|known| known == state)
        || SUB_STATE_GROUPS.split(' ').any(|known| known == group);
    if !is_known {
        let activities = Activity::ALL.map(Activity::as_str).join(", ");
        output::eprint(&format!(
            "WARNING: unknown state {state:?}; use {PENDING}, {activities}, or a state of systemd"
        ));
    }
}
