//! `UpdateOrder=blue-green`: all instances of a service switch to the new version at once.
//!
//! Each instance gets a *double*, a temporary extra instance that serves while it restarts.
//!
//! | step | doubles | instances | requests go to |
//! |---|---|---|---|
//! | 1 | start with the new version | old | the instances |
//! | 2 | are all ready, and settle | old | the doubles |
//! | 3 | have settled | restart together | the doubles, and each instance that is back |
//! | 4 | are destroyed | new | the instances |
//!
//! A failure before step 3 only destroys the doubles. From step 3 on, the rollout's record says that
//! the old version [is out of service](model::Rollout::is_out_of_service).

use std::time::Duration;

use model::requirements::UpdateOrder;
use model::rollout::TargetId;
use model::stand_in::double;
use model::{DesiredState, Phase, Progress, Readiness, Requirements, Unit};
use unitfile::{Hash, UnitName};

use super::stand_in::{Cover, StandIns};
use super::step::Step;
use super::turn::{may_be_stopped_by, readiness};
use crate::observe::condition::{has_machine, is_launched, state_of};
use crate::observe::{Observer, Verdict};

/// Without `StopDelaySec=`, the old version has at least this long to finish its requests.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// A target with the double that it needs.
struct Pair {
    target: UnitName,
    double: UnitName,
    version: Hash,
}

impl<'a> Step<'a> {
    /// Takes the doubles one step further, and adds those that the rollout needs to `needed`.
    pub(super) fn advance_doubles(
        &mut self,
        observer: &mut Observer<'_>,
        needed: &mut StandIns,
    ) -> Cover {
        let present = Vec::from_iter(self.doubles());
        let kept = present.iter().map(|unit| (unit.name.clone(), unit.hash));
        let is_restoring = self.rollout.phase == Phase::Restoring;
        // steps 3 and 4, or a rollback: keep the doubles only while targets still have to change
        let have_served = self.have_doubles_taken_over() || is_restoring || self.is_changing();
        if !present.is_empty() && have_served {
            if self.is_changing() || self.is_due() {
                needed.extend(kept);
            }
            return Cover::Serving;
        }
        // this rollout has replaced one in step 3, whose doubles may be all that serves
        if self.awaits_earlier_restart(observer) && !present.is_empty() {
            needed.extend(kept);
            return Cover::Missing;
        }
        let pairs = self.pairs();
        let serves = |id| readiness(self.cluster, id) == Readiness::Ready;
        // a service that is down anyway is updated without doubles
        let is_down = || present.is_empty() && !self.rollout.targets.keys().any(serves);
        if pairs.is_empty() || is_down() {
            return Cover::NotNeeded;
        }
        // Steps 1 and 2: start all doubles together, or the first one would take all requests. So
        // wait while a double of another version still has one of the names.
        let is_name_available = |pair: &Pair| match self.cluster.units.get(&pair.double) {
            Some(unit) => unit.hash == pair.version && unit.desired == DesiredState::Launched,
            None => observer.is_removed(&pair.double),
        };
        if !pairs.iter().all(is_name_available) {
            return Cover::Missing;
        }
        needed.extend(pairs.iter().map(|pair| (pair.double.clone(), pair.version)));
        self.rollout.is_out_of_service = self.have_settled(observer, pairs);
        if self.rollout.is_out_of_service {
            Cover::Serving
        } else {
            Cover::Missing
        }
    }

    /// Whether the update has reached step 3.
    fn have_doubles_taken_over(&self) -> bool {
        self.rollout.is_out_of_service && self.doubles().next().is_some()
    }

    /// The doubles of this service.
    pub(super) fn doubles(&self) -> impl Iterator<Item = &'a Unit> + use<'a> {
        let prefix = self.service.prefix();
        let is_service = self.service.suffix() == "service";
        self.cluster
            .doubles()
            .filter(move |unit| is_service && unit.name.prefix() == prefix)
    }

    /// How long a changed target is watched. A version that has settled in the doubles need not do so again.
    pub(super) fn settle_time(&self) -> Duration {
        if self.have_doubles_taken_over() {
            return Duration::ZERO;
        }
        self.rollout.settle_time
    }

    /// Whether a target is still starting with the version of a rollout that this one has replaced.
    fn awaits_earlier_restart(&self, observer: &mut Observer<'_>) -> bool {
        let doubles = Vec::from_iter(self.doubles().map(|unit| unit.hash));
        self.rollout.targets.iter().any(|(id, target)| {
            doubles.contains(&target.current)
                && state_of(self.cluster, id).is_some()
                && observer.judge_target(id, target, None, Duration::ZERO) == Verdict::Unsettled
        })
    }

    /// The running targets whose next version asks for a double. A canary, a restart and a rollback
    /// have no moment at which all instances switch, and get an ordinary stand-in.
    fn pairs(&self) -> Vec<Pair> {
        let (cluster, rollout) = (self.cluster, &self.rollout);
        if rollout.order.is_some() || rollout.pause.is_some() || rollout.failure.is_some() {
            return Vec::new();
        }
        let restarts = |id: &TargetId| {
            is_launched(cluster, id)
                && has_machine(cluster, id)
                && may_be_stopped_by(cluster, rollout, id)
        };
        let waiting = rollout
            .targets
            .iter()
            .filter(|(_, target)| target.state == Progress::Waiting);
        let pairs = waiting.filter_map(|(id, target)| {
            let file = &cluster.files.get(&target.to)?.file;
            let asks = Requirements::update_order_of(file) == UpdateOrder::BlueGreen
                && !Requirements::from_unit_file(&id.unit, file).stand_in_lacks_data();
            if !asks || !restarts(id) {
                return None;
            }
            let double = double(&id.unit)?;
            // a unit of a user may have the double's name
            let is_ours = cluster.units.get(&double).is_none_or(Unit::is_double);
            is_ours.then(|| Pair {
                target: id.unit.clone(),
                double,
                version: target.to,
            })
        });
        pairs.collect()
    }

    /// Whether all doubles have served for long enough. If one fails, so does the rollout.
    fn have_settled(&mut self, observer: &mut Observer<'_>, pairs: Vec<Pair>) -> bool {
        let mut have_settled = true;
        for Pair { target, double, .. } in pairs {
            let delay = self
                .cluster
                .units
                .get(&target)
                .and_then(|old| old.requirements.as_ref()?.stop_delay);
            let time = self
                .rollout
                .settle_time
                .max(delay.map_or(DRAIN_TIME, Duration::from_secs));
            let double = self.cluster.units.get(&double);
            match double.map_or(Verdict::Unsettled, |unit| observer.judge(unit, time)) {
                Verdict::Healthy => {}
                Verdict::Unsettled => have_settled = false,
                Verdict::Failed(failure) | Verdict::Pending(failure) => {
                    self.fail_for_stand_in(target, failure);
                    return false;
                }
            }
        }
        have_settled
    }
}
