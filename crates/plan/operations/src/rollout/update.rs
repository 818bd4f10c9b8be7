//! The update of one service: which targets get another version in the next step.

mod withdraw;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::event::{Event, EventKind};
use model::rollout::{
    Pause, RolloutFailure, RolloutPhase, RolloutStep, TargetId, TargetState, TargetUpdate,
    VersionChange,
};
use model::{Cluster, Readiness, Rollout, UnknownFields, Version};
use unitfile::{Hash, UnitName};

use super::condition::{has_machine, is_activated, is_launched, is_loaded, is_pending, machine_of};
use super::health::{Health, HealthMonitor};
use super::is_being_checked;
use super::placement::placement_failure;
use super::ties::Slot;
use super::turn::{Turns, readiness};
use scheduler::{PlanContext, Retention, retention};

/// How many units one step changes. A transaction has a limited size.
pub(super) const MAX_CHANGES: usize = 50;

/// One step of a rollout in the making.
pub(super) struct Update<'a> {
    cluster: &'a Cluster,
    context: &'a PlanContext,
    service: &'a UnitName,
    previous: &'a Rollout,
    rollout: Rollout,
    /// Pending targets for which the end of the rollout does not wait any longer.
    long_pending: BTreeSet<TargetId>,
    versions: BTreeMap<UnitName, VersionChange>,
    events: Vec<Event>,
}

impl<'a> Update<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        context: &'a PlanContext,
        service: &'a UnitName,
        rollout: &'a Rollout,
    ) -> Self {
        Update {
            cluster,
            context,
            service,
            previous: rollout,
            rollout: rollout.clone(),
            long_pending: BTreeSet::new(),
            versions: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    /// Finds out what has changed since the previous step. A target that has failed ends the update.
    pub(super) fn observe(&mut self, monitor: &mut HealthMonitor) {
        self.skip_changed_units();
        self.follow_machines();
        self.judge_targets(monitor);
    }

    /// Changes the next targets. `slots` are those that are being changed in tied services as well.
    pub(super) fn advance(&mut self, slots: &mut BTreeSet<Slot>, turns: &mut Turns) {
        match self.rollout.phase {
            _ if self.rollout.is_paused() => {
                self.begin();
                self.update_canary(slots, turns);
            }
            RolloutPhase::Requested | RolloutPhase::Running => {
                self.begin();
                self.update_next_targets(slots, turns);
                self.update_lost_targets();
            }
            RolloutPhase::Restoring => self.restore_next_targets(turns),
            RolloutPhase::Succeeded | RolloutPhase::Failed => {}
        }
    }

    /// Ends the rollout if nothing is left to do.
    pub(super) fn finish(&mut self) {
        match self.rollout.phase {
            RolloutPhase::Running if self.is_updated() => self.succeed(),
            RolloutPhase::Restoring => self.finish_if_restored(),
            _ => {}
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

    /// Why the new version is withdrawn; none if it is not.
    pub(super) fn failure(&self) -> Option<&RolloutFailure> {
        let failure = self.rollout.failure.as_ref();
        failure.filter(|_| self.rollout.phase == RolloutPhase::Restoring)
    }

    /// Whether the records say that the new version is withdrawn.
    pub(super) fn is_withdrawal_stored(&self) -> bool {
        self.previous.phase == RolloutPhase::Restoring
    }

    /// Whether the rollout has stopped at its canary.
    pub(super) fn is_paused(&self) -> bool {
        self.rollout.pause == Some(Pause::Reached)
    }

    /// Whether the leader has not begun the rollout.
    pub(super) fn is_new(&self) -> bool {
        self.rollout.phase == RolloutPhase::Requested
    }

    /// The targets that are being changed.
    pub(super) fn slots_in_progress(&self) -> impl Iterator<Item = Slot> + '_ {
        let in_progress = [TargetState::Updating, TargetState::Restoring];
        let targets = self.rollout.targets.iter();
        targets
            .filter(move |(_, target)| in_progress.contains(&target.state))
            .map(|(id, _)| Slot::of(id))
    }

    fn begin(&mut self) {
        if self.rollout.phase == RolloutPhase::Requested {
            self.rollout.phase = RolloutPhase::Running;
            let reason = match &*self.rollout.author {
                "" => String::new(),
                author => format!("requested by {author}"),
            };
            self.report(EventKind::RolloutStarted, reason);
        }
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
            if unit.is_none_or(|unit| unit.hash != expected) {
                target.state = TargetState::Skipped;
            }
        }
    }

    /// Adds the machines that global units have come to, and removes those that they have left.
    fn follow_machines(&mut self) {
        let targets = self.rollout.targets.iter();
        let versions: BTreeMap<UnitName, (Hash, Hash)> = targets
            .filter(|(id, target)| id.machine.is_some() && target.state != TargetState::Skipped)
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
            if self.rollout.phase != RolloutPhase::Restoring {
                for id in assigned {
                    targets.entry(id).or_insert(TargetUpdate::new(from, to));
                }
            }
        }
    }

    /// Finds out which targets are healthy. The first one that has failed ends the update.
    fn judge_targets(&mut self, monitor: &mut HealthMonitor) {
        let mut failure = self.missing_file();
        let (cluster, context) = (self.cluster, self.context);
        let settle_time = self.rollout.settle_time;
        for (id, target) in &mut self.rollout.targets {
            if !is_being_checked(target.state) {
                continue;
            }
            let health = monitor.judge(cluster, id, target, settle_time, context.now);
            target.state = match (target.state, health) {
                (_, Health::Unsettled) => continue,
                // the others get the previous version back even if this target fails with it, too
                (TargetState::Restoring, _) => TargetState::Restored,
                (_, Health::Healthy) => TargetState::Updated,
                (_, Health::Failed(reason)) => {
                    failure.get_or_insert(reason);
                    continue;
                }
                (TargetState::Pending, Health::Absent) => {
                    self.long_pending.insert(id.clone());
                    continue;
                }
                (_, Health::Absent) => match placement_failure(cluster, context, id, target.from) {
                    Some(reason) => {
                        failure.get_or_insert(reason);
                        continue;
                    }
                    None => TargetState::Pending,
                },
            };
        }
        let targets = self.rollout.targets.iter();
        for (id, target) in targets.filter(|(_, target)| target.state == TargetState::Updated) {
            let crash = monitor.later_crash(cluster, id, target, context.now);
            failure = failure.or(crash);
        }
        if let Some(failure) = failure
            && self.rollout.phase != RolloutPhase::Restoring
        {
            self.withdraw(failure);
        }
    }

    /// Returns a target that cannot be updated because the records have lost its new unit file.
    fn missing_file(&self) -> Option<RolloutFailure> {
        let mut targets = self.rollout.targets.iter();
        let (id, _) = targets.find(|(_, target)| {
            target.state == TargetState::Waiting && !self.cluster.files.contains_key(&target.to)
        })?;
        Some(RolloutFailure {
            unit: id.unit.clone(),
            machine: None,
            reason: "the new unit file is missing in the cluster's store".to_owned(),
        })
    }

    /// The targets that have not had their turn. Those come first that lose nothing: they are not
    /// ready, or have a version that was replaced.
    fn waiting_targets(&self, slots: &BTreeSet<Slot>) -> Vec<TargetId> {
        let mut waiting = self.targets_in(TargetState::Waiting);
        waiting.sort_by_cached_key(|id| {
            let target = &self.rollout.targets[id];
            let is_ready = readiness(self.cluster, id) == Readiness::Ready;
            let loses = is_ready && target.current == target.from;
            (loses, is_ready, !slots.contains(&Slot::of(id)))
        });
        waiting
    }

    /// Gives the new version to one running target, unless one has had its turn.
    fn update_canary(&mut self, slots: &mut BTreeSet<Slot>, turns: &mut Turns) {
        let (cluster, targets) = (self.cluster, &self.rollout.targets);
        let has_canary = self.is_paused()
            || targets.iter().any(|(id, target)| {
                let has_begun = target.state != TargetState::Waiting && target.current == target.to;
                has_begun && target.from != target.to && !id.unit.is_template()
            });
        let mut candidates = if has_canary {
            Vec::new()
        } else {
            self.waiting_targets(slots)
        };
        candidates.retain(|id| {
            let runs = is_launched(cluster, id) || is_activated(cluster, id);
            runs && has_machine(cluster, id) && targets[id].current != targets[id].to
        });
        // the canary of a replaced deployment gives way, so that no third version runs
        let canary = candidates
            .into_iter()
            .min_by_key(|id| targets[id].current == targets[id].from);
        match canary {
            Some(id) if turns.admit(cluster, &self.rollout, &id) => {
                slots.insert(Slot::of(&id));
                self.set_version(&id, self.rollout.targets[&id].to, TargetState::Updating);
            }
            None if self.targets_in(TargetState::Updating).is_empty() => {
                self.rollout.pause = Some(Pause::Reached);
            }
            _ => {}
        }
    }

    /// Gives the new version to as many targets as may be updated at a time.
    fn update_next_targets(&mut self, slots: &mut BTreeSet<Slot>, turns: &mut Turns) {
        let waiting = self.waiting_targets(slots);
        let mut updating = self.targets_in(TargetState::Updating).len();
        let is_on_trial = self.has_activated_target_to_judge();
        for id in waiting {
            let target = self.rollout.targets[&id].clone();
            if target.from == target.to && target.current == target.to {
                self.set_state(&id, TargetState::Updated);
            } else if !is_launched(self.cluster, &id) && !is_activated(self.cluster, &id) {
                // an idle service of a socket may start at any time, so it follows those that run
                if !(is_on_trial && is_loaded(self.cluster, &id)) {
                    self.set_version(&id, target.to, TargetState::Updated);
                }
            } else if is_pending(self.cluster, &id) {
                self.set_version(&id, target.to, TargetState::Pending);
            } else if has_machine(self.cluster, &id)
                && updating < self.max_updates()
                && (slots.contains(&Slot::of(&id)) || slots.len() < self.max_updates())
                && turns.admit(self.cluster, &self.rollout, &id)
            {
                updating += 1;
                slots.insert(Slot::of(&id));
                self.set_version(&id, target.to, TargetState::Updating);
            }
        }
    }

    /// Whether a service that its socket or path unit has started is yet to show that the version works.
    fn has_activated_target_to_judge(&self) -> bool {
        let mut targets = self.rollout.targets.iter();
        targets.any(|(id, target)| match target.state {
            TargetState::Waiting => is_activated(self.cluster, id) && has_machine(self.cluster, id),
            TargetState::Updating => is_loaded(self.cluster, id),
            _ => false,
        })
    }

    /// Gives the new version to targets that stay on lost machines, when all others have it. They
    /// start with it when their machines return.
    ///
    /// After a mass failure they keep their version: they are probably running, and would all
    /// restart at the same time when the network is back.
    fn update_lost_targets(&mut self) {
        let is_last = |(id, target): (&TargetId, &TargetUpdate)| match target.state {
            TargetState::Waiting => !has_machine(self.cluster, id),
            state => state != TargetState::Updating,
        };
        if !self.rollout.targets.iter().all(is_last) {
            return;
        }
        for id in self.targets_in(TargetState::Waiting) {
            if self.is_lost_alone(&id) {
                self.set_version(&id, self.rollout.targets[&id].to, TargetState::Pending);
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
        let retention = retention(self.cluster, id.unit.as_str(), machine, self.context.now);
        is_recorded && !matches!(retention, Some(Retention::MassFailure(_)))
    }

    /// Whether all targets have the new version, apart from those that cannot run now.
    pub(super) fn is_updated(&self) -> bool {
        let is_done = |(id, target): (&TargetId, &TargetUpdate)| match target.state {
            TargetState::Pending => self.long_pending.contains(id),
            state => matches!(state, TargetState::Updated | TargetState::Skipped),
        };
        self.rollout.targets.iter().all(is_done)
    }

    fn succeed(&mut self) {
        if !self.record_global_versions() {
            return;
        }
        self.rollout.phase = RolloutPhase::Succeeded;
        let updated = self.count_units(TargetState::Updated);
        let pending = match self.count_units(TargetState::Pending) {
            0 => String::new(),
            pending => format!(", {pending} pending"),
        };
        self.report(
            EventKind::RolloutFinished,
            format!("{updated} updated{pending}"),
        );
    }

    /// Writes the new version to the records of global units, whose machines all have it. Returns
    /// whether none remains for the next step.
    fn record_global_versions(&mut self) -> bool {
        let targets = self.rollout.targets.iter();
        let unrecorded: BTreeSet<(UnitName, Hash, Hash)> = targets
            .filter(|(id, target)| id.machine.is_some() && target.state != TargetState::Skipped)
            .filter(|(_, target)| target.from != target.to)
            .map(|(id, target)| (id.unit.clone(), target.from, target.to))
            .collect();
        let is_last_step = unrecorded.len() <= MAX_CHANGES;
        for (unit, from, to) in unrecorded.into_iter().take(MAX_CHANGES) {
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

    fn report(&mut self, kind: EventKind, reason: String) {
        let event = Event::new(kind).for_unit(self.service);
        self.events.push(event.with_reason(reason));
    }

    fn targets_in(&self, state: TargetState) -> Vec<TargetId> {
        let targets = self.rollout.targets.iter();
        targets
            .filter(|(_, target)| target.state == state)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The number of targets in this state without templates.
    fn count_units(&self, state: TargetState) -> usize {
        let targets = self.targets_in(state).into_iter();
        targets.filter(|id| !id.unit.is_template()).count()
    }

    fn max_updates(&self) -> usize {
        usize::try_from(self.rollout.parallelism).unwrap_or(usize::MAX)
    }

    fn set_state(&mut self, id: &TargetId, state: TargetState) {
        if let Some(target) = self.rollout.targets.get_mut(id) {
            target.state = state;
        }
    }

    /// Gives a target another version, unless the step is full.
    fn set_version(&mut self, id: &TargetId, version: Hash, state: TargetState) {
        let new_version = self.new_version(version);
        let Some(target) = self.rollout.targets.get_mut(id) else {
            return;
        };
        let from = std::mem::replace(&mut target.current, version);
        if id.machine.is_some() || from == version {
            target.state = state;
            return;
        }
        if self.versions.len() >= MAX_CHANGES {
            target.current = from;
            return;
        }
        target.state = state;
        let change = if version == target.from {
            VersionChange::Restore { from, to: version }
        } else {
            VersionChange::Replace {
                from,
                to: new_version,
            }
        };
        self.versions.insert(id.unit.clone(), change);
    }

    fn new_version(&self, hash: Hash) -> Version {
        Version {
            hash,
            time: self.rollout.time,
            author: Arc::clone(&self.rollout.author),
            unknown_fields: UnknownFields::default(),
        }
    }
}
