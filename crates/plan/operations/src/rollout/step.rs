//! One step of a rollout in the making. `update`, `withdraw` and `order` decide what it changes.
//!
//! A *target* is a unit, or a global unit on one machine. A rollout with an *order* restarts or
//! reloads its targets instead of giving them another version.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diagnosis::{Backends, Reach};
use model::event::{Event, EventKind};
use model::rollout::{RolloutFailure, RolloutStep, TargetId, VersionChange};
use model::{Cluster, Phase, Progress, Rollout, UnknownFields, Version};
use unitfile::{Hash, UnitName};

use crate::observe::condition::{is_site, machine_of};

/// How many units one step changes. A transaction has a limited size.
pub(super) const MAX_CHANGES: usize = 50;

/// One step of a rollout in the making.
pub(super) struct Step<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) now: Duration,
    pub(super) service: &'a UnitName,
    /// The rollout as it is stored.
    pub(super) previous: &'a Rollout,
    /// The rollout after this step.
    pub(super) rollout: Rollout,
    /// Pending targets for which the end of the rollout does not wait any longer.
    pub(super) long_pending: BTreeSet<TargetId>,
    /// The changes to the records of units, which are written together with the rollout.
    pub(super) versions: BTreeMap<UnitName, VersionChange>,
    pub(super) events: Vec<Event>,
    backends: OnceCell<Backends>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        now: Duration,
        service: &'a UnitName,
        rollout: &'a Rollout,
    ) -> Self {
        Step {
            cluster,
            now,
            service,
            previous: rollout,
            rollout: rollout.clone(),
            long_pending: BTreeSet::new(),
            versions: BTreeMap::new(),
            events: Vec::new(),
            backends: OnceCell::new(),
        }
    }

    /// Returns what to write; none if nothing has changed.
    pub(super) fn into_step(self) -> Option<RolloutStep> {
        (self.rollout != *self.previous).then(|| RolloutStep {
            service: self.service.clone(),
            revision: self.previous.revision,
            rollout: Some(self.rollout),
            versions: self.versions,
            events: self.events,
        })
    }

    pub(super) fn begin(&mut self) {
        if self.rollout.phase == Phase::Requested {
            self.rollout.phase = Phase::Running;
            let verb = self.rollout.order.map_or("", |order| order.verb.as_str());
            let reason = match &*self.rollout.author {
                "" => verb.to_owned(),
                author => format!("{verb} requested by {author}")
                    .trim_start()
                    .to_owned(),
            };
            self.report(EventKind::RolloutStarted, reason);
        }
    }

    pub(super) fn succeed(&mut self) {
        self.rollout.phase = Phase::Succeeded;
        let done = self.count_units(Progress::Done);
        let participle = self
            .rollout
            .order
            .map_or("updated", |order| order.verb.participle());
        let reason = match self.count_units(Progress::Pending) {
            0 => format!("{done} {participle}"),
            pending => format!("{done} {participle}, {pending} pending"),
        };
        self.report(EventKind::RolloutFinished, reason);
    }

    /// Gives the rollout up because one of its targets has failed.
    pub(super) fn fail(&mut self, failure: RolloutFailure) {
        let reason = match self.rollout.order {
            Some(order) => format!(
                "{}; no further unit is {}",
                failure.reason,
                order.verb.participle()
            ),
            None => format!("{}; the previous version is restored", failure.reason),
        };
        let event = Event::new(EventKind::RolloutFailed).for_unit(&failure.unit);
        self.events.push(Event {
            machine: failure.machine.clone(),
            ..event.with_reason(reason)
        });
        self.give_up(failure);
    }

    /// Gives the rollout up together with that of another service, which has failed.
    pub(super) fn fail_with(&mut self, failure: &RolloutFailure) {
        let RolloutFailure { unit, reason, .. } = failure;
        let reason = match self.rollout.order {
            Some(order) => format!("not {}: {unit} has failed", order.verb.participle()),
            None => format!("{unit}: {reason}; the previous version is restored"),
        };
        self.report(EventKind::RolloutFailed, reason);
        self.give_up(failure.clone());
    }

    fn give_up(&mut self, failure: RolloutFailure) {
        self.rollout.failure = Some(failure);
        self.rollout.phase = match self.rollout.order {
            Some(_) => Phase::Failed,
            None => Phase::Restoring,
        };
    }

    pub(super) fn report(&mut self, kind: EventKind, reason: String) {
        let event = Event::new(kind).for_unit(self.service);
        self.events.push(event.with_reason(reason));
    }

    pub(super) fn targets_in(&self, state: Progress) -> Vec<TargetId> {
        let targets = self.rollout.targets.iter();
        targets
            .filter(|(_, target)| target.state == state)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The number of targets in this state without templates.
    pub(super) fn count_units(&self, state: Progress) -> usize {
        let targets = self.targets_in(state).into_iter();
        targets.filter(|id| !id.unit.is_template()).count()
    }

    /// How many targets may change at a time. There is no limit while the old version serves no
    /// clients.
    pub(super) fn max_updates(&self) -> usize {
        if self.rollout.is_out_of_service && self.rollout.failure.is_none() {
            return usize::MAX;
        }
        usize::try_from(self.rollout.parallelism).unwrap_or(usize::MAX)
    }

    pub(super) fn set_state(&mut self, id: &TargetId, state: Progress) {
        if let Some(target) = self.rollout.targets.get_mut(id) {
            target.state = state;
        }
    }

    /// Gives a target another version, and sets its state. If the step already has
    /// [`MAX_CHANGES`], a target that needs a write keeps both until a later step.
    pub(super) fn set_version(&mut self, id: &TargetId, version: Hash, state: Progress) {
        let (new_version, is_reached) = (self.new_version(version), self.is_reached(id));
        let Some(target) = self.rollout.targets.get_mut(id) else {
            return;
        };
        target.was_reached |= is_reached;
        let from = target.current;
        // The unit's record needs no write if the version stays, nor for a global unit, whose
        // machines get their versions from the rollout's record.
        let is_global = id.machine.is_some();
        let needs_write = !is_global && from != version;
        if needs_write && self.versions.len() >= MAX_CHANGES {
            return;
        }
        target.current = version;
        target.state = state;
        if !needs_write {
            return;
        }
        let version_before_rollout = target.from;
        let change = if version == version_before_rollout {
            VersionChange::Restore { from, to: version }
        } else {
            VersionChange::Replace {
                from,
                to: new_version,
            }
        };
        self.versions.insert(id.unit.clone(), change);
    }

    /// Whether a target has a domain, and the fronts reach it.
    fn is_reached(&self, id: &TargetId) -> bool {
        let cluster = self.cluster;
        is_site(cluster, id)
            && machine_of(cluster, id).is_some_and(|machine| {
                let backends = self.backends.get_or_init(|| Backends::new(cluster));
                backends.reach(&id.unit, machine) == Some(&Reach::Reached)
            })
    }

    pub(super) fn new_version(&self, hash: Hash) -> Version {
        Version {
            hash,
            time: self.rollout.time,
            author: Arc::clone(&self.rollout.author),
            unknown_fields: UnknownFields::default(),
        }
    }
}
