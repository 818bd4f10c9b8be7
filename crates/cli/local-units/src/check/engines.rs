//! Finds services with `Fence=yes` whose containers may outlive them. Fencing stops the unit, but
//! an engine such as Docker runs the container outside of it.

use model::Requirements;
use quadlet::engine_commands;
use unit_directory::DesiredUnit;

/// The option that is mistaken, and why.
pub(super) fn problem(unit: &DesiredUnit) -> Option<(&'static str, String)> {
    let mut commands = engine_commands(&unit.name, &unit.file).into_iter();
    let engine = commands.find(|command| !command.can_be_fenced())?.program;
    let message = format!(
        "Fence=yes does not hold: {engine} runs the container outside of the unit, where it may \
         outlive the unit's stop; use a .container file, or \"run --name NAME\" without --restart"
    );
    let is_fenced = Requirements::from_unit_file(&unit.name, &unit.file).fence;
    is_fenced.then_some(("Fence", message))
}
