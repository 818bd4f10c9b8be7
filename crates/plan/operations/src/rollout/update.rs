//! The update of one service: which targets get another version in the next step.
//!
//! A *target* is a unit, or a global unit on one machine. It goes from the version `from` to the
//! version `to`, and `current` is the version that it has been given so far. Targets of tied
//! services that change together, such as `web@2` and `web-log@2`, share a [`Slot`].
//!
//! A *canary* is the one running target that a paused rollout updates. The others wait until the
//! operator promotes the deployment.
//!
//! A rollout can replace an unfinished one. If `web@1` has gone from v1 to v2 when v3 is submitted,
//! its `from` is v1, its `current` is v2, and its `to` is v3.

use std::collections::{BTreeMap, BTreeSet};

use model::rollout::{Pause, RolloutFailure, TargetId, TargetUpdate, VersionChange};
use model::{Phase, Progress, Readiness};
use scheduler::{Retention, retention};
use unitfile::{Hash, UnitName};

use super::crashes::Crashes;
use super::placement::placement_failure;
use super::step::{MAX_CHANGES, Step};
use super::ties::Slot;
use super::turn::{admit, readiness};
use crate::lockout::is_locked_out;
use crate::observe::condition::{
    has_machine, is_activated, is_launched, is_loaded, is_pending, machine_of, state_of,
};
use crate::observe::{Observer, Verdict, failure};

impl Step<'_> {
    /// Finds out what has changed since the previous step. A target that has failed ends the update.
    pub(super) fn observe(&mut self, observer: &mut Observer<'_>, crashes: &mut Crashes) {
        self.skip_changed_units();
        self.follow_machines();
        self.judge_targets(observer, crashes);
    }

    /// Changes the next targets. `slots` are those that are being changed in tied services as well.
    pub(super) fn advance(&mut self, slots: &mut BTreeSet<Slot>, observer: &mut Observer<'_>) {
        match self.rollout.phase {
            _ if self.rollout.is_paused() => {
                self.begin();
                self.update_canary(slots, observer);
            }
            Phase::Requested | Phase::Running => {
                self.begin();
                self.rollout.is_out_of_service |= self.is_locked_out();
                self.update_next_targets(slots, observer);
                self.update_lost_targets();
            }
            Phase::Restoring => self.restore_next_targets(observer),
            _ => {}
        }
    }

    /// Ends the rollout if nothing is left to do.
    pub(super) fn finish(&mut self) {
        let phase = self.rollout.phase;
        match phase {
            Phase::Running if self.is_updated() => {
                let are_all_recorded = self.record_global_versions();
                if are_all_recorded {
                    self.succeed();
                }
            }
            Phase::Restoring => self.finish_if_restored(),
            _ => {}
        }
    }

    /// Why the new version is withdrawn; none if it is not.
    pub(super) fn failure(&self) -> Option<&RolloutFailure> {
        let failure = self.rollout.failure.as_ref();
        failure.filter(|_| self.rollout.phase == Phase::Restoring)
    }

    /// Whether the records say that the new version is withdrawn.
    pub(super) fn is_withdrawal_stored(&self) -> bool {
        self.previous.phase == Phase::Restoring
    }

    /// Whether the rollout has stopped at its canary.
    pub(super) fn is_paused(&self) -> bool {
        self.rollout.pause == Some(Pause::Reached)
    }

    /// Whether the leader has not begun the rollout.
    pub(super) fn is_new(&self) -> bool {
        self.rollout.phase == Phase::Requested
    }

    /// The targets that are being changed.
    pub(super) fn slots_in_progress(&self) -> impl Iterator<Item = Slot> + '_ {
        let in_progress = [Progress::InProgress, Progress::RollingBack];
        let targets = self.rollout.targets.iter();
        targets
            .filter(move |(_, target)| in_progress.contains(&target.state))
            .map(|(id, _)| Slot::of(id))
    }

    /// Leaves units alone that another client has replaced or destroyed.
    fn skip_changed_units(&mut self) {
        for (id, target) in &mut self.rollout.targets {
            // the record of a global unit changes when all machines have the new version
            let expected = match id.machine {
                Some(_) => target.from,
                None => target.current,
            };
            let unit = self.cluster.units.get(&id.unit);
            if unit.is_none_or(|unit| unit.hash != expected || unit.is_stand_in()) {
                target.state = Progress::Superseded;
            }
        }
    }

    /// Adds the machines that global units have come to, and removes those that they have left.
    fn follow_machines(&mut self) {
        let targets = self.rollout.targets.iter();
        let versions: BTreeMap<UnitName, (Hash, Hash)> = targets
            .filter(|(id, target)| id.machine.is_some() && target.state != Progress::Superseded)
            .map(|(id, target)| (id.unit.clone(), (target.from, target.to)))
            .collect();
        for (unit, (from, to)) in versions {
            let schedule = self.cluster.schedule.iter();
            let assigned = schedule.filter(|(_, units)| units.contains_key(&unit));
            let assigned: BTreeSet<TargetId> = assigned
                .map(|(machine, _)| TargetId {
                    unit: unit.clone(),
                    machine: Some(machine.clone()),
                })
                .collect();
            if assigned.is_empty() {
                // the targets remain, and are pending: the record of the unit is still to be written
                continue;
            }
            let targets = &mut self.rollout.targets;
            targets.retain(|id, _| id.unit != unit || assigned.contains(id));
            if self.rollout.phase != Phase::Restoring {
                for id in assigned {
                    targets.entry(id).or_insert(TargetUpdate::new(from, to));
                }
            }
        }
    }

    /// Finds out which targets are healthy. The first one that has failed ends the update.
    fn judge_targets(&mut self, observer: &mut Observer<'_>, crashes: &mut Crashes) {
        let mut failure = self.missing_file();
        let cluster = self.cluster;
        let settle_time = self.settle_time();
        for (id, target) in &mut self.rollout.targets {
            if !target.state.is_on_trial() {
                continue;
            }
            let health = observer.judge_target(id, target, None, settle_time);
            match (target.state, health) {
                (_, Verdict::Unsettled) => {}
                // the others get the previous version back even if this target fails with it, too
                (Progress::RollingBack, _) => target.state = Progress::RolledBack,
                (_, Verdict::Healthy) => target.state = Progress::Done,
                (_, Verdict::Failed(reason)) => failure = failure.or(Some(reason)),
                // it still has no machine, so the rollout may end without it
                (Progress::Pending, Verdict::Pending(_)) => {
                    self.long_pending.insert(id.clone());
                }
                // it has no machine, which is a failure only if the new version is the cause
                (_, Verdict::Pending(_)) => match placement_failure(observer, id, target.from) {
                    Some(reason) => failure = failure.or(Some(reason)),
                    None => target.state = Progress::Pending,
                },
            }
        }
        let targets = self.rollout.targets.iter();
        // a target that was healthy can still fail the rollout, if it crashes with the new version
        for (id, target) in targets.filter(|(_, target)| target.state == Progress::Done) {
            let is_of_update = target.from != target.to
                && state_of(cluster, id).is_some_and(|state| state.hash == target.to);
            let crash = crashes.find(cluster, id, self.now).filter(|_| is_of_update);
            failure = failure.or(crash);
        }
        if let Some(failure) = failure
            && self.rollout.phase != Phase::Restoring
        {
            self.fail(failure);
        }
    }

    /// Returns a target that cannot be updated because the records have lost its new unit file.
    fn missing_file(&self) -> Option<RolloutFailure> {
        let mut targets = self.rollout.targets.iter();
        let (id, _) = targets.find(|(_, target)| {
            target.state == Progress::Waiting && !self.cluster.files.contains_key(&target.to)
        })?;
        let reason = "the new unit file is missing in the cluster's store";
        Some(failure(&id.unit, reason))
    }

    /// Whether the targets cannot log in until they are updated, because their server already has
    /// the new value of their credential.
    fn is_locked_out(&self) -> bool {
        let first = self
            .rollout
            .targets
            .iter()
            .find(|(id, _)| !id.unit.is_template());
        first.is_some_and(|(id, target)| {
            is_locked_out(self.cluster, &id.unit, target.from, target.to)
        })
    }

    /// The targets that have not had their turn. First come the targets whose stop costs nothing:
    /// they are not ready, or have a version that was replaced.
    fn waiting_targets(&self, slots: &BTreeSet<Slot>) -> Vec<TargetId> {
        let mut waiting = self.targets_in(Progress::Waiting);
        waiting.sort_by_cached_key(|id| {
            let target = &self.rollout.targets[id];
            let is_ready = readiness(self.cluster, id) == Readiness::Ready;
            let serves_old_version = is_ready && target.current == target.from;
            (serves_old_version, is_ready, !slots.contains(&Slot::of(id)))
        });
        waiting
    }

    /// Gives the new version to one running target, unless one has had its turn.
    fn update_canary(&mut self, slots: &mut BTreeSet<Slot>, observer: &mut Observer<'_>) {
        let candidates = self.canary_candidates(slots);
        if candidates.is_empty() && self.targets_in(Progress::InProgress).is_empty() {
            self.rollout.pause = Some(Pause::Reached);
            return;
        }
        // take the first candidate that the disruption budget admits
        let admitted = candidates
            .into_iter()
            .find(|id| admit(observer, &self.rollout, id));
        if let Some(id) = admitted {
            slots.insert(Slot::of(&id));
            self.set_version(&id, self.rollout.targets[&id].to, Progress::InProgress);
        }
    }

    /// The targets that may become the canary, the best first. Empty if there is a canary already.
    fn canary_candidates(&self, slots: &BTreeSet<Slot>) -> Vec<TargetId> {
        let (cluster, targets) = (self.cluster, &self.rollout.targets);
        let has_canary = self.is_paused()
            || targets.iter().any(|(id, target)| {
                let has_begun = target.state != Progress::Waiting && target.current == target.to;
                has_begun && target.from != target.to && !id.unit.is_template()
            });
        if has_canary {
            return Vec::new();
        }
        let mut candidates = self.waiting_targets(slots);
        candidates.retain(|id| {
            let runs = is_launched(cluster, id) || is_activated(cluster, id);
            runs && has_machine(cluster, id) && targets[id].current != targets[id].to
        });
        // prefer the canary of a replaced deployment, so that no third version runs
        let is_earlier_canary = |id: &TargetId| targets[id].current != targets[id].from;
        if candidates.iter().any(is_earlier_canary) {
            candidates.retain(is_earlier_canary);
        }
        candidates
    }

    /// Gives the new version to as many targets as may be updated at a time.
    fn update_next_targets(&mut self, slots: &mut BTreeSet<Slot>, observer: &mut Observer<'_>) {
        let waiting = self.waiting_targets(slots);
        let mut updating = self.targets_in(Progress::InProgress).len();
        let is_version_unproven = self.has_activated_target_to_judge();
        for id in waiting {
            let target = self.rollout.targets[&id].clone();
            if target.from == target.to && target.current == target.to {
                self.set_state(&id, Progress::Done);
            } else if !is_launched(self.cluster, &id) && !is_activated(self.cluster, &id) {
                // an idle service of a socket may start at any time, so it gets the version only
                // after the running instances have proved it
                let must_wait = is_version_unproven && is_loaded(self.cluster, &id);
                if !must_wait {
                    self.set_version(&id, target.to, Progress::Done);
                }
            } else if is_pending(self.cluster, &id) {
                self.set_version(&id, target.to, Progress::Pending);
            } else if has_machine(self.cluster, &id) && updating < self.max_updates() {
                // `web-log@2` needs no further slot while `web@2` is changing
                let has_slot = slots.contains(&Slot::of(&id)) || slots.len() < self.max_updates();
                if has_slot && admit(observer, &self.rollout, &id) {
                    updating += 1;
                    slots.insert(Slot::of(&id));
                    self.set_version(&id, target.to, Progress::InProgress);
                }
            }
        }
    }

    /// Whether a service that its socket or path unit has started is yet to show that the version works.
    fn has_activated_target_to_judge(&self) -> bool {
        let mut targets = self.rollout.targets.iter();
        targets.any(|(id, target)| match target.state {
            Progress::Waiting => is_activated(self.cluster, id) && has_machine(self.cluster, id),
            Progress::InProgress => is_loaded(self.cluster, id),
            _ => false,
        })
    }

    /// Gives the new version to targets that stay on lost machines, when all others have it. They
    /// start with it when their machines return.
    ///
    /// After a mass failure they keep their version: they are probably running, and would all
    /// restart at the same time when the network is back.
    fn update_lost_targets(&mut self) {
        let is_finished_or_lost = |(id, target): (&TargetId, &TargetUpdate)| match target.state {
            Progress::Waiting => !has_machine(self.cluster, id),
            state => state != Progress::InProgress,
        };
        if !self.rollout.targets.iter().all(is_finished_or_lost) {
            return;
        }
        for id in self.targets_in(Progress::Waiting) {
            if self.is_lost_alone(&id) {
                self.set_version(&id, self.rollout.targets[&id].to, Progress::Pending);
            }
        }
    }

    /// Whether a target stays on a lost machine, and not because of a mass failure.
    fn is_lost_alone(&self, id: &TargetId) -> bool {
        let Some(machine) = machine_of(self.cluster, id) else {
            return false;
        };
        // without a record, the scheduler has not decided yet whether this is a mass failure
        let is_recorded = self.cluster.lost_machines.contains_key(machine);
        let retention = retention(self.cluster, id.unit.as_str(), machine, self.now);
        is_recorded && !matches!(retention, Some(Retention::MassFailure(_)))
    }

    /// Whether all targets have the new version, apart from those that cannot run now.
    pub(super) fn is_updated(&self) -> bool {
        let is_done = |(id, target): (&TargetId, &TargetUpdate)| match target.state {
            Progress::Pending => self.long_pending.contains(id),
            state => matches!(state, Progress::Done | Progress::Superseded),
        };
        self.rollout.targets.iter().all(is_done)
    }

    /// Writes the new version to the records of global units, whose machines all have it. Returns
    /// whether none remains for the next step.
    fn record_global_versions(&mut self) -> bool {
        let targets = self.rollout.targets.iter();
        let unrecorded: BTreeSet<(UnitName, Hash, Hash)> = targets
            .filter(|(id, target)| id.machine.is_some() && target.state != Progress::Superseded)
            .filter(|(_, target)| target.from != target.to)
            .map(|(id, target)| (id.unit.clone(), target.from, target.to))
            .collect();
        let is_last_step = unrecorded.len() <= MAX_CHANGES;
        for (unit, from, to) in unrecorded.into_iter().take(MAX_CHANGES) {
            // make `from` match the new record, so that the next step neither writes the unit again
            // nor takes it for replaced by another client
            if !is_last_step {
                let targets = self.rollout.targets.iter_mut();
                for (_, target) in targets.filter(|(id, _)| id.unit == unit) {
                    target.from = to;
                }
            }
            let to = self.new_version(to);
            self.versions
                .insert(unit, VersionChange::Replace { from, to });
        }
        is_last_step
    }
}
