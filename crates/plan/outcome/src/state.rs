//! Finds the state that counts in the status of a unit.

use api_types::v2::{MachineUnitState, UnitStatus};

/// The state on the unit's machine, if it is one of the current unit file.
pub(crate) fn current_state(status: &UnitStatus) -> Option<&MachineUnitState> {
    state_on_its_machine(status).filter(|state| state.hash.is_empty() || state.hash == status.hash)
}

pub(crate) fn state_on_its_machine(status: &UnitStatus) -> Option<&MachineUnitState> {
    status
        .states
        .iter()
        .find(|state| status.machine_id.is_empty() || state.machine_id == status.machine_id)
}
