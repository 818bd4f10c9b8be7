//! One step of a deployment in the making: its phases, and its outcome.
//!
//! A *group* is the services that change at the same time. To *withdraw* it is to roll it back.
//! *Pruned* units are those that the deployment removes.
//!
//! ```text
//! Preparing ─▶ Running (or Paused, at the canaries) ─▶ Pruning ─▶ Succeeded or Failed
//! ```
//!
//! The methods for the phases, such as `prepare` and `prune`, plan the next writes and return whether
//! their work is complete. In a chain of `&&`, each one runs only when those before it are complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::deployment::{
    DeployedCredential, DeployedUnit, Deployment, DeploymentStep, Failure, GroupState,
    MAX_FAILURES, SetRecord, Write,
};
use model::event::{Event, EventKind, MAX_REASON_LENGTH};
use model::{Cluster, DesiredState, Phase};

use super::dormant::Dormant;
use super::layout::Layout;
use crate::observe::Observer;

/// The working state while the leader plans one step of one deployment.
pub(super) struct Run<'a, 'c> {
    pub(super) cluster: &'a Cluster,
    pub(super) set: &'a Arc<str>,
    pub(super) layout: &'a Layout,
    pub(super) dormant: &'a mut Dormant,
    pub(super) observer: &'a mut Observer<'c>,
    /// The deployment after the step.
    pub(super) deployment: Deployment,
    /// The pruned units that stop before each group starts.
    predecessors: BTreeMap<usize, Vec<&'a DeployedUnit>>,
    pub(super) writes: Vec<Write>,
    credentials: Vec<DeployedCredential>,
    events: Vec<Event>,
}

impl<'a, 'c> Run<'a, 'c> {
    pub(super) fn new(
        set: &'a Arc<str>,
        deployment: &Deployment,
        layout: &'a Layout,
        dormant: &'a mut Dormant,
        observer: &'a mut Observer<'c>,
    ) -> Self {
        let mut predecessors: BTreeMap<usize, Vec<&DeployedUnit>> = BTreeMap::new();
        for unit in layout.removals() {
            if let Some(group) = deployment.group_of(unit) {
                predecessors.entry(group).or_default().push(unit);
            }
        }
        Run {
            cluster: observer.cluster,
            set,
            layout,
            dormant,
            observer,
            deployment: deployment.clone(),
            predecessors,
            writes: Vec::new(),
            credentials: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Goes through the phases that are complete. Returns what to write; none if nothing changes.
    pub(super) fn step(mut self, record: &SetRecord) -> Option<DeploymentStep> {
        // a new deployment has no states of groups yet, so this is its first step
        if self.deployment.phase == Phase::Preparing && self.deployment.groups.is_empty() {
            self.report(
                EventKind::DeploymentStarted,
                &self.deployment.message.clone(),
            );
            // set new credentials at once: the next command of a script may need them, and they
            // replace nothing
            let credentials = self.layout.content.credentials.iter();
            self.credentials = credentials
                .filter(|credential| credential.is_first)
                .cloned()
                .collect();
        }
        let groups = self.layout.content.groups.len();
        self.deployment.groups.resize(groups, GroupState::Waiting);
        self.cancel_if_asked();
        if self.deployment.phase == Phase::Preparing && self.pass_data_steps() && self.prepare() {
            self.deployment.phase = Phase::Running;
        }
        if matches!(self.deployment.phase, Phase::Running | Phase::Paused) {
            let has_ended = self.change_groups();
            let phase = if self.has_reached_pause() {
                Phase::Paused
            } else if has_ended {
                Phase::Pruning
            } else {
                Phase::Running
            };
            if (self.deployment.phase, phase) == (Phase::Running, Phase::Paused) {
                self.report(EventKind::DeploymentPaused, "");
            }
            self.deployment.phase = phase;
        }
        if self.deployment.phase == Phase::Pruning && self.prune() {
            self.finish();
        }
        let is_changed = record.latest() != Some(&self.deployment);
        (is_changed || !self.writes.is_empty()).then(|| DeploymentStep {
            set: Arc::clone(self.set),
            revision: record.revision,
            credentials: self.credentials,
            record: is_changed.then(|| with_latest(record, self.deployment)),
            events: self.events,
            writes: self.writes,
        })
    }

    /// Loads the units that others need. Returns whether their machines have them.
    fn prepare(&mut self) -> bool {
        let mut is_complete = true;
        for unit in self.layout.prepared() {
            if let Some(record) = self.cluster.units.get(&unit.name) {
                is_complete &= self.observer.has_reported(record);
            } else if self.cluster.files.contains_key(&unit.hash) {
                self.create(unit, unit.state.min(DesiredState::Loaded));
                is_complete = false;
            }
        }
        is_complete
    }

    /// Changes and withdraws groups. Returns whether all have their outcome.
    fn change_groups(&mut self) -> bool {
        let setbacks = self.advance_groups();
        let has_failed = !setbacks.is_empty();
        if has_failed {
            // drop the planned writes, which may be for groups that are now rolled back
            self.writes.clear();
            setbacks
                .into_iter()
                .for_each(|setback| self.set_back(setback));
        }
        let is_restored = self.restore_groups();
        let mut states = self.deployment.groups.iter();
        let have_all_ended = states.all(|state| state.has_ended());
        if has_failed || !is_restored || !have_all_ended {
            return false;
        }
        // a unit that has failed after restarting with a changed dependency may still roll groups back
        self.check_unchanged_units()
    }

    fn finish(&mut self) {
        self.credentials = self.final_credentials();
        self.deployment.ended = end_time(&self.deployment, self.observer.now());
        if let Some(Failure { unit, reason, .. }) = self.deployment.failures.first() {
            self.report(EventKind::DeploymentFailed, &format!("{unit}: {reason}"));
            self.deployment.phase = Phase::Failed;
        } else {
            self.report(EventKind::DeploymentFinished, "");
            self.deployment.phase = Phase::Succeeded;
        }
    }

    /// The pruned units that must stop before a group starts, ordered by name.
    pub(super) fn predecessors(&self, group: usize) -> &[&'a DeployedUnit] {
        self.predecessors.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Records a failure, unless the unit has one: tied rollouts all report the same.
    pub(super) fn record_failure(&mut self, mut failure: Failure) {
        let failures = &mut self.deployment.failures;
        if failures.len() < MAX_FAILURES && failures.iter().all(|known| known.unit != failure.unit)
        {
            failure.reason = failure.reason.chars().take(MAX_REASON_LENGTH).collect();
            failures.push(failure);
        }
    }

    fn report(&mut self, kind: EventKind, detail: &str) {
        let event = event(kind, self.set, &self.deployment, detail);
        self.events.push(event);
    }
}

/// The step that ends the deployment in progress, and leaves its units as they are.
pub fn cancel_deployment(
    set: &Arc<str>,
    record: &SetRecord,
    reason: &str,
    now: Duration,
) -> Option<DeploymentStep> {
    let active = record.active()?;
    let cancelled = Deployment {
        phase: Phase::Cancelled,
        ended: end_time(active, now),
        ..active.clone()
    };
    let detail = format!("cancelled, because {reason}");
    Some(DeploymentStep {
        set: Arc::clone(set),
        revision: record.revision,
        credentials: Vec::new(),
        events: vec![event(EventKind::DeploymentFailed, set, &cancelled, &detail)],
        record: Some(with_latest(record, cancelled)),
        writes: Vec::new(),
    })
}

/// Returns the time of the end, which is never before the request. The leader's clock may be behind
/// that of the machine which took the request. An undo compares the end with the times of versions,
/// and would take a failed deployment for an earlier one.
fn end_time(deployment: &Deployment, now: Duration) -> u64 {
    now.as_secs().max(deployment.time)
}

fn with_latest(record: &SetRecord, latest: Deployment) -> SetRecord {
    let mut record = record.clone();
    record.deployments.splice(..1, [latest]);
    record
}

fn event(kind: EventKind, set: &str, deployment: &Deployment, detail: &str) -> Event {
    let mut reason = format!("deployment {} of set {set}", deployment.number);
    if !deployment.author.is_empty() {
        reason += &format!(" by {}", deployment.author);
    }
    if !detail.is_empty() {
        reason += &format!(": {detail}");
    }
    Event::new(kind).with_reason(reason)
}
