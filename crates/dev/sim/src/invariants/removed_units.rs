//! Invariant: after a machine has confirmed the removal of a unit, it has nothing of the unit.

use unitfile::UnitName;

use crate::machine::SimMachine;

/// Finds a file or a run of one of these units on a machine.
pub(crate) fn find_remains(machine: &SimMachine, removed: &[UnitName]) -> Option<String> {
    if removed.is_empty() {
        return None;
    }
    let (files, running) = (machine.disk.files(), machine.running());
    removed.iter().find_map(|unit| {
        let file = files.keys().find(|path| path.contains(unit.as_str()));
        let run = running.contains_key(unit).then_some("a running copy");
        let remains = file.map(String::as_str).or(run)?;
        Some(format!(
            "{unit} was removed from {}, which still has {remains}",
            machine.id
        ))
    })
}
