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

#[cfg(test)]
mod tests {
    use model::DesiredState;

    use super::*;

    /// A unit that is scheduled to two machines, with these active states and problems.
    fn status(states: &[(&str, &str)]) -> UnitStatus {
        let state = |(active, problem): &(&str, &str)| MachineUnitState {
            machine_id: "1f8dd9642222".to_owned(),
            active: (*active).to_owned(),
            problem: (*problem).to_owned(),
            current_state: DesiredState::Launched.into(),
            ..MachineUnitState::default()
        };
        UnitStatus {
            scheduled_machines: 2,
            states: states.iter().map(state).collect(),
            ..UnitStatus::default()
        }
    }

    #[test]
    fn unit_has_started_when_all_its_machines_run_it() {
        let running = ("active", "");
        let in_progress = Phase::InProgress(Reason::StartedOn(1, 2));
        assert_eq!(start_phase(&status(&[running])), in_progress);
        let starting = status(&[running, ("activating", "")]);
        assert_eq!(start_phase(&starting), in_progress);
        assert_eq!(start_phase(&status(&[running, running])), Phase::Reached);
        let failed = status(&[running, ("failed", "no such file")]);
        let problem =
            Reason::OnMachine(Machine::new("1f8dd9642222", ""), "no such file".to_owned());
        assert_eq!(start_phase(&failed), Phase::Failed(problem));
    }
}
