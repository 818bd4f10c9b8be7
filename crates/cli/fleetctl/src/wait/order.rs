//! How far a unit is with an order to restart, reload or stop it.

use api_types::v2::{MachineUnitState, UnitStatus};
use model::{Order, Verb};

use super::phase::{Phase, describe, state_on_its_machine};
use crate::{format, output};

/// Corrects the phase of a unit: its state is that of an earlier run until the machine has carried out
/// the order.
pub(super) fn phase(order: Order, phase: Phase, status: &UnitStatus) -> Phase {
    if matches!(phase, Phase::Superseded(_) | Phase::Pending(_)) || status.machine_id.is_empty() {
        return phase;
    }
    match (result(order, status), state_on_its_machine(status)) {
        (Some(state), _) if state.order == order.serial && !state.order_failure.is_empty() => {
            Phase::Failed(format!("{}: {}", describe(status), state.order_failure))
        }
        (Some(_), _) if order.verb == Verb::Reload => Phase::Reached,
        (Some(_), _) => phase,
        // only a stop is tried again
        (None, Some(state)) if order.verb == Verb::Stop && !state.problem.is_empty() => {
            Phase::Failed(format!("{}: {}", describe(status), state.problem))
        }
        (None, _) => Phase::InProgress(describe(status)),
    }
}

/// The state of a unit whose machine has carried out the order.
pub(super) fn result(order: Order, status: &UnitStatus) -> Option<&MachineUnitState> {
    state_on_its_machine(status).filter(|state| state.order >= order.serial)
}

/// Prints that a unit has carried out an order. `message` says how it runs now.
pub(super) fn print_success(verb: Verb, status: &UnitStatus, message: &str) {
    let name = &status.name;
    let machine = format::machine(&status.machine_id, &status.primary_ip, false);
    match verb {
        Verb::Reload => output::print(&format!("Unit {name} reloaded on {machine}")),
        Verb::Restart if !status.machine_id.is_empty() => {
            output::print(&format!("{}\n{message}", stopped(name, &machine)));
            output::eprint(&restarted(name));
        }
        Verb::Restart | Verb::Stop => output::print(message),
    }
}

/// The first of the two lines that fleet 1.0 prints for a restart. Scripts may read them.
pub(super) fn stopped(unit: &str, machine: &str) -> String {
    format!("Unit {unit} loaded on {machine}")
}

/// What fleet 1.0 logs after a restart.
pub(super) fn restarted(unit: &str) -> String {
    format!("INFO: Unit({unit}) was restarted.")
}
