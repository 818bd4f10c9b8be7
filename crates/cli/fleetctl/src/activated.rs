//! Recognizes activated units: those that a socket, timer or path unit has started.
//!
//! Their desired state is `loaded` already, so setting that state does not stop them.
//! `fleetctl stop` sends them an [order](crate::orders) instead.

use api_types::v2::{MachineUnitState, UnitStatus};
use model::{Activity, DesiredState};

/// Whether a unit runs on its machine although the cluster has not started it.
pub(crate) fn is_activated(status: &UnitStatus) -> bool {
    let is_running = |state: &MachineUnitState| {
        state.machine_id == status.machine_id
            && state.current_state == DesiredState::Loaded
            && matches!(state.activity(), Activity::Starting | Activity::Running)
    };
    !status.global
        && status.desired_state == DesiredState::Loaded
        && status.states.iter().any(is_running)
}
