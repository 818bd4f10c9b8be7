//! Turns the successive states of a rollout into events about the units of one request.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Rollout, RolloutFailure, RolloutUnit};
use model::{Phase, Progress};

/// A rollout, and the units of a request in it.
#[derive(Debug, Default)]
pub struct FollowedRollout {
    /// The ID of the rollout.
    pub id: String,
    /// The units that have not had their turn, or have not succeeded in it.
    pub remaining: BTreeSet<String>,
    /// The units that have had their turn, and have succeeded in it.
    pub updated: BTreeSet<String>,
    has_failed: bool,
}

/// News of a rollout. Each is returned once.
#[derive(Debug, PartialEq, Eq)]
pub enum RolloutEvent {
    /// The unit has had its turn on the machines with these IDs.
    Updated(String, Vec<String>),
    /// A unit has failed.
    Failed(RolloutFailure),
    /// These units have their previous version again.
    RolledBack(Vec<String>),
    /// These units have not got the order, because another one has failed. With `true`, one of them is
    /// global, and may have got it on some machines.
    NotReached(Vec<String>, bool),
    /// No machine can run these units.
    Pending(Vec<String>),
    /// Another client has stopped, replaced or destroyed these units.
    Superseded(Vec<String>),
    /// This author has requested another rollout of the service.
    Replaced(String),
}

impl FollowedRollout {
    /// Records the latest state of the service's rollout.
    pub fn update(&mut self, rollout: &Rollout) -> Vec<RolloutEvent> {
        if rollout.id != self.id {
            return vec![RolloutEvent::Replaced(rollout.author.clone())];
        }
        // a global unit has a target for each machine
        let mut targets: BTreeMap<&str, Vec<&RolloutUnit>> = BTreeMap::new();
        for target in &rollout.units {
            targets.entry(&target.name).or_default().push(target);
        }
        let targets_of = |unit: &str| targets.get(unit).map_or(&[][..], Vec::as_slice);
        let has = |unit: &String, state| targets_of(unit).iter().any(|it| it.state == state);
        let mut events = Vec::new();
        self.remaining.retain(|unit| {
            let Some(machines) = machines_after_turn(targets_of(unit)) else {
                return true;
            };
            self.updated.insert(unit.clone());
            events.push(RolloutEvent::Updated(unit.clone(), machines));
            false
        });
        if let Some(failure) = &rollout.failure
            && !self.has_failed
        {
            self.has_failed = true;
            events.push(RolloutEvent::Failed(failure.clone()));
        }
        if rollout.state == Phase::Failed {
            // a failed rollout fails all its units, even those that were reported as updated
            self.remaining.append(&mut self.updated);
            let mut units = Vec::from_iter(self.remaining.iter().cloned());
            // a rollout without a verb is an update; a restart or reload has nothing to roll back
            if rollout.verb.known().is_none() {
                events.push(RolloutEvent::RolledBack(units));
            } else {
                units.retain(|unit| has(unit, Progress::Waiting));
                let has_global = units.iter().any(|unit| targets_of(unit).len() > 1);
                if !units.is_empty() {
                    events.push(RolloutEvent::NotReached(units, has_global));
                }
            }
        } else if rollout.state == Phase::Succeeded {
            let remaining = self.remaining.iter().cloned();
            let (pending, others): (Vec<_>, _) =
                remaining.partition(|it| has(it, Progress::Pending));
            events.extend((!pending.is_empty()).then_some(RolloutEvent::Pending(pending)));
            events.extend((!others.is_empty()).then_some(RolloutEvent::Superseded(others)));
        }
        events
    }

    /// Whether this state of the service's rollout is the last one to follow.
    pub fn ends_with(&self, rollout: &Rollout) -> bool {
        rollout.id != self.id || rollout.has_ended()
    }
}

/// The machines on which a unit was updated. `None` if there are none, or while one of its targets
/// is unfinished. Pending targets, as on lost machines, and superseded ones count as finished.
fn machines_after_turn(targets: &[&RolloutUnit]) -> Option<Vec<String>> {
    use Progress::{Done, Pending, Superseded};
    let is_over =
        |target: &&RolloutUnit| matches!(target.state.known(), Some(Done | Pending | Superseded));
    let updated = targets.iter().filter(|target| target.state == Done);
    let machines = Vec::from_iter(updated.map(|target| target.machine_id.clone()));
    (!machines.is_empty() && targets.iter().all(is_over)).then_some(machines)
}

#[cfg(test)]
mod tests {
    use api_types::v2::Extensible;
    use model::progress::Spelling;

    use super::*;

    const UNITS: [&str; 2] = ["web@1.service", "web@2.service"];

    fn followed() -> FollowedRollout {
        FollowedRollout {
            id: "1".to_owned(),
            remaining: UNITS.map(str::to_owned).into(),
            ..FollowedRollout::default()
        }
    }

    fn rollout(state: &str, targets: [&str; 2]) -> Rollout {
        let unit = |(name, state): (&str, &str)| RolloutUnit {
            name: name.to_owned(),
            machine_id: "m1".to_owned(),
            state: Extensible::from_spelling(&Spelling::ROLLOUT, state),
            ..RolloutUnit::default()
        };
        Rollout {
            id: "1".to_owned(),
            state: Extensible::from_name(state),
            units: UNITS.into_iter().zip(targets).map(unit).collect(),
            ..Rollout::default()
        }
    }

    fn updated(unit: &str) -> RolloutEvent {
        RolloutEvent::Updated(unit.to_owned(), vec!["m1".to_owned()])
    }

    #[test]
    fn each_updated_unit_is_reported_once() {
        let (mut followed, running) = (followed(), rollout("running", ["updated", "updating"]));
        assert_eq!(followed.update(&running), [updated(UNITS[0])]);
        assert_eq!(followed.update(&running), []);
        assert!(!followed.ends_with(&running));
        let succeeded = rollout("succeeded", ["updated", "updated"]);
        assert_eq!(followed.update(&succeeded), [updated(UNITS[1])]);
        assert!(followed.ends_with(&succeeded) && followed.remaining.is_empty());
    }

    #[test]
    fn all_units_of_a_failed_rollout_have_failed() {
        let (mut followed, failure) = (followed(), RolloutFailure::default());
        followed.update(&rollout("running", ["updated", "updating"]));
        let mut failing = rollout("restoring", ["restoring", "restoring"]);
        failing.failure = Some(failure.clone());
        assert_eq!(followed.update(&failing), [RolloutEvent::Failed(failure)]);
        failing.state = Phase::Failed.into();
        let rolled_back = RolloutEvent::RolledBack(UNITS.map(str::to_owned).into());
        assert_eq!(followed.update(&failing), [rolled_back]);
        assert_eq!(followed.remaining.len(), 2);
    }

    #[test]
    fn a_pending_unit_is_reported_at_the_end() {
        let (mut followed, targets) = (followed(), ["updated", "pending"]);
        assert_eq!(
            followed.update(&rollout("running", targets)),
            [updated(UNITS[0])]
        );
        let pending = RolloutEvent::Pending(vec![UNITS[1].to_owned()]);
        assert_eq!(followed.update(&rollout("succeeded", targets)), [pending]);
        assert_eq!(Vec::from_iter(followed.remaining), [UNITS[1]]);
    }

    #[test]
    fn a_rollout_that_was_replaced_is_not_waited_for() {
        let mut other = rollout("running", ["updating", "waiting"]);
        (other.id, other.author) = ("2".to_owned(), "bob".to_owned());
        assert_eq!(
            followed().update(&other),
            [RolloutEvent::Replaced("bob".to_owned())]
        );
        assert!(followed().ends_with(&other));
    }
}
