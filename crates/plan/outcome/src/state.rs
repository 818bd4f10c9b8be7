//! Finds the state by which a unit is judged, among those that machines report in its status.

use api_types::v2::{MachineUnitState, UnitStatus};

/// The state on the unit's machine, unless its hash names another version of the unit file.
pub(crate) fn current_state(status: &UnitStatus) -> Option<&MachineUnitState> {
    state_on_its_machine(status).filter(|state| state.hash.is_empty() || state.hash == status.hash)
}

/// The state on the unit's machine, whatever its version. For a unit without a machine of its own,
/// such as a global unit, returns the first state.
pub(crate) fn state_on_its_machine(status: &UnitStatus) -> Option<&MachineUnitState> {
    status
        .states
        .iter()
        .find(|state| status.machine_id.is_empty() || state.machine_id == status.machine_id)
}
