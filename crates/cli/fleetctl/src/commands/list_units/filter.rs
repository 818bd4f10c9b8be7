//! Selects rows of the list of units.

use api_types::warning::WarningKind;
use client::{Client, NamespaceChoice};
use model::Activity;
use terminal::warnings;

use super::Options;
use super::row::{PENDING, Row};
use crate::machines;
use crate::unit_argument::{UnitArgument, for_list, is_selected};

/// The load, active and sub states of systemd (`systemctl --state=help`).
const SYSTEMD_STATES: &str = "loaded not-found bad-setting error masked stub merged \
    active inactive failed activating deactivating reloading refreshing maintenance \
    running exited waiting dead listening mounted mounting unmounting remounting elapsed plugged tentative \
    abandoned condition cleaning";
/// The first words of the remaining sub states, such as `start-pre`.
const SUB_STATE_GROUPS: &str = "start stop final reload auto dead failed mounting unmounting \
    remounting activating deactivating";

/// Selects units by name, machine and state.
pub(super) struct Filter {
    namespace: NamespaceChoice,
    /// Names or patterns; empty for all units.
    units: Vec<UnitArgument>,
    machine_id: Option<String>,
    /// States of systemd, or `pending`.
    states: Vec<String>,
    /// A row needs one of these or of the `states`, unless both are empty.
    activities: Vec<Activity>,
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
        let (mut states, mut activities) = (Vec::new(), options.activity.clone());
        for state in &options.state {
            match state.parse() {
                // `--state` also takes activities, but a word that is both means the state of
                // systemd
                Ok(activity) if !is_systemd_state(state) => activities.push(activity),
                _ => states.push(state.clone()),
            }
        }
        states.iter().for_each(|state| warn_if_unknown(state));
        Ok(Filter {
            namespace: client.namespace().clone(),
            units: for_list(client, &options.units).await?,
            machine_id,
            states,
            activities,
        })
    }

    /// Whether only some states are selected.
    pub(super) fn has_states(&self) -> bool {
        !self.states.is_empty() || !self.activities.is_empty()
    }

    pub(super) fn matches_name(&self, name: &str) -> bool {
        is_selected(&self.namespace, &self.units, name)
    }

    /// Whether a pending unit counts for the note "Not listed": its name matches, and the filter
    /// selects neither states nor a machine.
    pub(super) fn matches_pending(&self, name: &str) -> bool {
        !self.has_states() && self.machine_id.is_none() && self.matches_name(name)
    }

    pub(super) fn matches(&self, row: &Row) -> bool {
        let state = &row.state;
        let is_on_machine = |id: &String| *id == state.machine_id;
        let is_selected = |name: &String| self.states.contains(name);
        let has_selected_state = || {
            is_selected(&state.systemd_load_state)
                || is_selected(&state.systemd_active_state)
                || is_selected(&state.systemd_sub_state)
        };
        let has_selected_activity = || {
            row.activity
                .is_some_and(|activity| self.activities.contains(&activity))
        };
        self.matches_name(&state.name)
            && self.machine_id.as_ref().is_none_or(is_on_machine)
            && (!self.has_states() || has_selected_state() || has_selected_activity())
    }
}

fn is_systemd_state(state: &str) -> bool {
    let group = state.split('-').next().unwrap_or_default();
    SYSTEMD_STATES.split(' ').any(|known| known == state)
        || SUB_STATE_GROUPS.split(' ').any(|known| known == group)
}

/// Warns of an unknown state, because the empty list of `--state=faild` would look like good news.
/// It is no error, because later versions of systemd add states.
fn warn_if_unknown(state: &str) {
    if state != PENDING && !is_systemd_state(state) {
        let activities = Activity::ALL.map(Activity::as_str).into_iter();
        let activities: Vec<&str> = activities
            .filter(|activity| !is_systemd_state(activity))
            .collect();
        warnings::warn(&WarningKind::UnknownName.says(format!(
            "unknown state {state:?}; use {PENDING}, {}, or a state of systemd",
            activities.join(", ")
        )));
    }
}
