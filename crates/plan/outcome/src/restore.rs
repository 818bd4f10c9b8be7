//! Whether a unit runs on the data that a restore has given it.

use std::time::Duration;

use api_types::v2::UnitStatus;
use model::DesiredState;

use crate::phase::{Phase, current_state, phase};
use crate::{Goal, Reason};

/// For so long, a status may still describe the unit on its previous data.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// How long the leader may take to place the unit beside its new data.
const PLACEMENT_DELAY: Duration = Duration::from_secs(15);

/// A unit whose data was replaced. An outcome counts when it has lasted.
#[derive(Debug)]
pub struct RestoredUnit {
    settle_time: Duration,
    /// Whether the latest statuses were good, and since when.
    streak: Option<(bool, Duration)>,
}

impl RestoredUnit {
    /// The unit must be ready for `settle_time` without a crash.
    pub fn new(settle_time: Duration) -> Self {
        RestoredUnit {
            settle_time,
            streak: None,
        }
    }

    /// Returns the outcome, once it is known. A job or a stopped unit need not run.
    pub fn observe(&mut self, status: &UnitStatus, now: Duration) -> Option<Result<(), Reason>> {
        if status.desired_state != DesiredState::Launched || status.job {
            return Some(Ok(()));
        }
        let crash = current_state(status)
            .map(|it| &it.crash)
            .filter(|it| !it.is_empty());
        let (outcome, needed) = match (crash, phase(Goal::Started, None, status)) {
            (Some(crash), _) => (Err(Reason::Reported(crash.clone())), REPORT_DELAY),
            (_, Phase::Reached | Phase::ProbablyReached) => (Ok(()), self.settle_time),
            (_, Phase::Pending(reason) | Phase::Skipped(reason)) => (Err(reason), PLACEMENT_DELAY),
            (_, Phase::Failed(reason) | Phase::Superseded(reason)) => (Err(reason), REPORT_DELAY),
            (_, Phase::InProgress(_) | Phase::Interrupted(_)) => {
                self.streak = None;
                return None;
            }
        };
        self.streak
            .take_if(|(was_good, _)| *was_good != outcome.is_ok());
        let (_, since) = *self.streak.get_or_insert((outcome.is_ok(), now));
        (now >= since + needed).then_some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use api_types::v2::MachineUnitState;

    use super::*;

    /// One status each second: `a`ctive, `f`ailed, or active again after a `c`rash.
    fn succeeds(statuses: &str) -> Option<bool> {
        let mut unit = RestoredUnit::new(Duration::from_secs(2));
        statuses.chars().zip(0..).find_map(|(letter, second)| {
            let status = UnitStatus {
                exists: true,
                desired_state: DesiredState::Launched.into(),
                current_state: DesiredState::Launched.into(),
                machine_id: "m".to_owned(),
                states: vec![MachineUnitState {
                    machine_id: "m".to_owned(),
                    load: "loaded".to_owned(),
                    active: if letter == 'f' { "failed" } else { "active" }.to_owned(),
                    crash: if letter == 'c' { "exit 1" } else { "" }.to_owned(),
                    ..MachineUnitState::default()
                }],
                ..UnitStatus::default()
            };
            Some(unit.observe(&status, Duration::from_secs(second))?.is_ok())
        })
    }

    #[test]
    fn only_a_lasting_state_decides() {
        assert_eq!(succeeds("aa"), None);
        assert_eq!(succeeds("ffaaa"), Some(true));
        assert_eq!(succeeds("aaffff"), Some(false));
        assert_eq!(succeeds("acccc"), Some(false));
    }
}
