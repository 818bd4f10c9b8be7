//! Units that keep running on their previous machine until they are active on the new one
//! (`MoveOrder=start-first`), or until that has fetched their files.

use api_types::v2::UnitStatus;
use terminal::format;

/// The ID of the previous machine of a unit, if the unit is still active there.
pub(crate) fn previous_machine(status: &UnitStatus) -> Option<&str> {
    let previous = status
        .states
        .iter()
        .find(|state| state.machine_id != status.machine_id && state.is_ready())?;
    Some(&previous.machine_id)
}

/// The end of an error message: whether the unit still runs on its previous machine, and how to
/// keep it there.
pub(crate) fn still_running_note(status: &UnitStatus) -> String {
    match previous_machine(status) {
        Some(machine) => format!(
            "; it still runs on {}: {}",
            format::short_id(machine),
            how_to_keep(&status.name, machine)
        ),
        None => String::new(),
    }
}

/// Tells which command keeps a unit on its previous machine.
pub(crate) fn how_to_keep(unit: &str, machine_id: &str) -> String {
    let machine = format::short_id(machine_id);
    format!(
        "\"fleetctl move {unit} {machine}\" keeps it there (if {machine} is drained, run \"fleetctl uncordon {machine}\" first)"
    )
}
