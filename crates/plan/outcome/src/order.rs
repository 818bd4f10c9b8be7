//! How far a unit is with an order to restart, reload or stop it.

use api_types::v2::{MachineUnitState, UnitStatus};
use model::{Order, Verb};

use crate::Reason;
use crate::phase::Phase;
use crate::state::state_on_its_machine;

/// Corrects the phase of a unit: its state is that of an earlier run until the machine has carried out
/// the order.
pub(crate) fn phase(order: Order, phase: Phase, status: &UnitStatus) -> Phase {
    if matches!(phase, Phase::Superseded(_) | Phase::Pending(_)) || status.machine_id.is_empty() {
        return phase;
    }
    match (result(order, status), state_on_its_machine(status)) {
        (Some(state), _) if state.order == order.serial && !state.order_failure.is_empty() => {
            Phase::Failed(Reason::problem(status, &state.order_failure))
        }
        (Some(_), _) if order.verb == Verb::Reload => Phase::Reached,
        (Some(_), _) => phase,
        // a machine keeps retrying a failed stop and leaves the order open, so report its problem
        (None, Some(state)) if order.verb == Verb::Stop && !state.problem.is_empty() => {
            Phase::Failed(Reason::problem(status, &state.problem))
        }
        (None, _) => Phase::InProgress(Reason::state(status)),
    }
}

/// The state of a unit whose machine has carried out the order.
pub(crate) fn result(order: Order, status: &UnitStatus) -> Option<&MachineUnitState> {
    state_on_its_machine(status).filter(|state| state.order >= order.serial)
}
