//! Starts and destroys the [stand-ins](model::stand_in) of rollouts. A stand-in is an extra
//! instance that serves ("covers") while a unit restarts.
//!
//! A rollout names its stand-in in each plan for as long as it needs it. All others are destroyed, so
//! none outlives a rollout that was replaced, cancelled or lost.
//!
//! A blue-green update has one stand-in for each instance, called its *double*; see `blue_green`.

use std::collections::BTreeMap;

use model::operation::Edit;
use model::requirements::Exposure;
use model::rollout::{RolloutFailure, TargetId, TargetUpdate};
use model::{Cluster, DesiredState, Phase, Progress, Readiness, Requirements, Unit, stand_in};
use unitfile::{Hash, UnitName};

use super::step::Step;
use super::turn::{is_stopped_by, readiness};
use crate::observe::{Observer, Verdict, failure};

/// The stand-ins that the rollouts need, with their versions.
pub(super) type StandIns = BTreeMap<UnitName, Hash>;

/// Whether extra instances serve in place of the targets that have to stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cover {
    /// The targets change without them.
    NotNeeded,
    /// They are starting or have failed, and the targets must wait.
    Missing,
    Serving,
}

impl Step<'_> {
    /// Adds the stand-in to `needed`, which starts or keeps it. If it fails, so does the rollout.
    ///
    /// Before `web@1` stops for v2, a stand-in starts with v2. It stays until `web@1` is healthy again.
    pub(super) fn advance_cover(
        &mut self,
        observer: &mut Observer<'_>,
        needed: &mut StandIns,
    ) -> Cover {
        let by_doubles = self.advance_doubles(observer, needed);
        if by_doubles != Cover::NotNeeded {
            return by_doubles;
        }
        let Some(name) = stand_in::name(self.service) else {
            return Cover::NotNeeded;
        };
        let present = self.cluster.units.get(&name);
        let is_name_taken = present.is_some_and(|unit| !unit.is_stand_in());
        if is_name_taken {
            return Cover::NotNeeded;
        }
        let next = self.next_stop();
        // Keep the present stand-in, whatever its version, because it may be the only instance that
        // serves: while a target changes, or while the remaining targets ask for no new stand-in.
        if let Some(present) = present
            && (self.is_changing() || (next.is_none() && self.is_due()))
        {
            needed.insert(name, present.hash);
            return Cover::Serving;
        }
        let Some((unit, version)) = next else {
            return Cover::NotNeeded;
        };
        needed.insert(name, version);
        let launched =
            present.filter(|unit| unit.hash == version && unit.desired == DesiredState::Launched);
        let Some(launched) = launched else {
            return Cover::Missing;
        };
        self.judge_cover(observer, launched, unit)
    }

    /// Judges the launched stand-in of `unit`. Fails the rollout if it cannot serve.
    fn judge_cover(
        &mut self,
        observer: &mut Observer<'_>,
        stand_in: &Unit,
        unit: UnitName,
    ) -> Cover {
        let verdict = match taken_port(self.cluster, stand_in, &unit) {
            Some(failure) => Verdict::Failed(failure),
            None => observer.judge(stand_in, self.rollout.settle_time),
        };
        let is_other_ready =
            |id: &TargetId| id.unit != unit && readiness(self.cluster, id) == Readiness::Ready;
        let has_ready_sibling = self.rollout.targets.keys().any(is_other_ready);
        match verdict {
            Verdict::Healthy => Cover::Serving,
            Verdict::Unsettled => Cover::Missing,
            // without room for a stand-in, the other instances cover for this one
            Verdict::Pending(_) if has_ready_sibling => Cover::NotNeeded,
            // go on without a stand-in, because a rollback must come to an end
            _ if self.rollout.phase == Phase::Restoring => Cover::NotNeeded,
            Verdict::Failed(failure) | Verdict::Pending(failure) => {
                self.fail_for_stand_in(unit, failure);
                Cover::Missing
            }
        }
    }

    /// Fails the rollout at the target `unit`, whose stand-in has failed.
    pub(super) fn fail_for_stand_in(&mut self, unit: UnitName, failure: RolloutFailure) {
        self.begin();
        self.fail(RolloutFailure {
            reason: format!("{}: {}", failure.unit, failure.reason),
            unit,
            ..failure
        });
    }

    /// Whether the stand-in is gone from the records and its machine. The rollout ends only then,
    /// so that the operator's next command does not see it. Doubles only have to be gone from the
    /// records, and may still be finishing their requests.
    pub(super) fn is_without_stand_in(&self, observer: &Observer<'_>) -> bool {
        self.doubles().next().is_none()
            && stand_in::name(self.service).is_none_or(|name| match self.cluster.units.get(&name) {
                Some(unit) => !unit.is_stand_in(),
                None => observer.is_removed(&name),
            })
    }

    /// The version with which a target is yet to start.
    fn next_version(&self, target: &TargetUpdate) -> Option<Hash> {
        match (self.rollout.phase, target.state) {
            (_, Progress::Superseded) => None,
            (Phase::Restoring, _) => (target.current != target.from).then_some(target.from),
            (_, Progress::Waiting) if !self.is_paused() => Some(target.to),
            _ => None,
        }
    }

    /// Whether a target has got a version or an order, and is not healthy yet.
    pub(super) fn is_changing(&self) -> bool {
        self.slots_in_progress().next().is_some()
    }

    /// Whether a target is yet to get a version.
    pub(super) fn is_due(&self) -> bool {
        self.rollout
            .targets
            .values()
            .any(|target| self.next_version(target).is_some())
    }

    /// A ready unit that is yet to stop, and its next version, if that asks for a stand-in.
    fn next_stop(&self) -> Option<(UnitName, Hash)> {
        let cluster = self.cluster;
        let stops = |id: &TargetId| {
            readiness(cluster, id) == Readiness::Ready
                && cluster
                    .units
                    .get(&id.unit)
                    .is_some_and(|unit| unit.desired == DesiredState::Launched)
                && is_stopped_by(cluster, &self.rollout, id) == Some(true)
        };
        self.rollout.targets.iter().find_map(|(id, target)| {
            let version = self.next_version(target)?;
            let file = &cluster.files.get(&version)?.file;
            let lacks_data = || Requirements::from_unit_file(&id.unit, file).stand_in_lacks_data();
            (Requirements::update_order_of(file).has_stand_in() && stops(id) && !lacks_data())
                .then(|| (id.unit.clone(), version))
        })
    }
}

/// Returns a failure if an instance on the stand-in's machine has the same port. The scheduler puts
/// equal ports on one machine only if it has no other.
fn taken_port(cluster: &Cluster, stand_in: &Unit, unit: &UnitName) -> Option<RolloutFailure> {
    let machine = cluster.targets.get(&stand_in.name)?;
    let ports = |name, version| {
        Some(Exposure::of(
            name,
            &cluster.files.get(version)?.file,
            &Default::default(),
        ))
    };
    let own = ports(&stand_in.name, &stand_in.hash)?;
    let mut beside = cluster.schedule.get(machine)?.iter().filter(|(name, _)| {
        name.prefix() == unit.prefix() && **name != stand_in.name && !name.is_template()
    });
    let port =
        beside.find_map(|(name, assignment)| own.common_port(&ports(name, &assignment.hash)?))?;
    Some(failure(
        &stand_in.name,
        format!("the port {port} is taken on its machine; use Port=NAME:auto"),
    ))
}

/// Starts the `needed` stand-ins and destroys the others. A stand-in of another version is
/// destroyed first, so that its state is not taken for that of its successor.
pub(super) fn converge(observer: &Observer<'_>, needed: &StandIns) -> Vec<Edit> {
    let cluster = observer.cluster;
    let present = cluster
        .stand_ins
        .iter()
        .filter_map(|name| cluster.units.get(name));
    let unneeded = present.filter(|unit| {
        needed.get(&unit.name) != Some(&unit.hash) || unit.desired != DesiredState::Launched
    });
    let missing = needed
        .iter()
        .filter(|(name, _)| !cluster.units.contains_key(*name) && observer.is_removed(name));
    let new = missing.filter_map(|(name, version)| {
        Some((
            name.clone(),
            Some((*cluster.files.get(version)?.file).clone()),
        ))
    });
    let changes = unneeded.map(|unit| (unit.name.clone(), None)).chain(new);
    changes
        .map(|change| Edit {
            units: [change].into(),
            ..Edit::default()
        })
        .collect()
}
