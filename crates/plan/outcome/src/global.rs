//! Whether a global unit has failed on one of its machines.

use api_types::v2::MachineUnitState;
use model::Activity;

use crate::{Machine, Reason};

/// Why a global unit has failed on a machine; none if it has not.
pub(crate) fn failure(state: &MachineUnitState) -> Option<Reason> {
    let is_down = matches!(
        state.activity(),
        Activity::Failed | Activity::Exited | Activity::Unhealthy
    );
    let reason = match state.crash.as_str() {
        "" if is_down => state.reason(),
        crash => crash,
    };
    let machine = Machine::new(&state.machine_id, "");
    (!reason.is_empty()).then(|| Reason::OnMachine(machine, reason.to_owned()))
}
