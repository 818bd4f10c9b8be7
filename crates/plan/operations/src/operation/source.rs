//! Translates deployments, rollouts and reboots into operations.
//!
//! Their progress stays in their own records. The leader gives each
//! request an operation, passes a cancellation on, and copies the outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::deployment::{self, DataTask, Deployment};
use model::event::{Event, EventKind};
use model::maintenance::{REBOOT_JOB, Reboot};
use model::operation::{Action, Edit, Kind, Operation, Step, Write};
use model::rollout::{RolloutFailure, RolloutStep};
use model::{Cluster, Phase, Progress, Rollout, Verb};
use unitfile::UnitName;

use crate::deployment::withdrawn_credentials;
use crate::observe::failure;

/// How many steps an ended operation keeps, the failed ones first. The size of a record is limited.
const MAX_KEPT_STEPS: usize = 1_000;

/// The records that have the progress of an operation.
pub(super) enum Source<'a> {
    Deployment(&'a Deployment),
    /// One for each service of the request.
    Rollouts(Vec<(&'a UnitName, &'a Rollout)>),
    Reboot(&'a Reboot),
    /// A later request has overwritten them.
    Replaced,
}

/// A request in progress, as its deployment, rollouts or reboot describe it.
struct Request<'a> {
    kind: Kind,
    /// The set, or the first service by name. Empty for a reboot.
    subject: &'a str,
    author: &'a str,
}

/// Gives operations to the requests in progress that have none.
pub(crate) fn begin(cluster: &Cluster, now: Duration) -> Vec<Write> {
    let mut requests = requests_in_progress(cluster);
    for operation in cluster.operations.values() {
        if operation.is_running() {
            requests.remove(&*operation.id);
        }
    }
    if requests.is_empty() {
        return Vec::new();
    }
    let first_number = cluster.next_operation_number();
    let numbered = requests.into_iter().zip(first_number..u64::MAX);
    let operations = numbered.map(|((id, request), number)| Operation {
        number,
        id: id.to_owned(),
        state: Phase::Running,
        ..Operation::new(
            request.kind,
            request.subject,
            request.author,
            Vec::new(),
            now,
        )
    });
    operations
        .map(|operation| Edit::default().putting(&operation).into())
        .collect()
}

/// Returns the requests by their IDs. The rollouts of one request share an ID.
fn requests_in_progress(cluster: &Cluster) -> BTreeMap<&str, Request<'_>> {
    let mut requests = BTreeMap::<&str, Request<'_>>::new();
    for (service, rollout) in cluster
        .rollouts
        .iter()
        .filter(|(_, rollout)| rollout.is_active())
    {
        let (kind, _) = describe(rollout);
        requests.entry(&rollout.id).or_insert(Request {
            kind,
            subject: service.as_str(),
            author: &rollout.author,
        });
    }
    if !requests.is_empty() {
        // the rollouts of a deployment are its steps, and get no operation of their own
        for deployment in cluster.sets.values().flat_map(|set| &set.deployments) {
            requests.retain(|id, _| !id.starts_with(&*deployment.id));
        }
    }
    for (set, record) in &cluster.sets {
        if let Some(deployment) = record.active() {
            let request = Request {
                kind: Kind::Deploy,
                subject: set,
                author: &deployment.author,
            };
            requests.insert(&deployment.id, request);
        }
    }
    if let Some(reboot) = &cluster.reboot
        && reboot.machine().is_some()
    {
        let request = Request {
            kind: Kind::Reboot,
            subject: "",
            author: &reboot.author,
        };
        requests.insert(&reboot.id, request);
    }
    requests
}

impl<'a> Source<'a> {
    /// Finds the records of an operation. `None` if the operation has its steps in its own record.
    pub(super) fn of(cluster: &'a Cluster, operation: &Operation) -> Option<Self> {
        let id = operation.id.as_str();
        let found = match operation.kind {
            Kind::Deploy => {
                let set = cluster.sets.get(operation.subject.as_str()).into_iter();
                set.flat_map(|set| &set.deployments)
                    .find(|deployment| *deployment.id == *id)
                    .map(Source::Deployment)
            }
            Kind::Update | Kind::Restart | Kind::Reload => {
                let mut own = Vec::from_iter(
                    cluster
                        .rollouts
                        .iter()
                        .filter(|(_, rollout)| *rollout.id == *id),
                );
                own.sort_by_key(|(_, rollout)| rollout.turn);
                (!own.is_empty()).then_some(Source::Rollouts(own))
            }
            Kind::Reboot => cluster
                .reboot
                .as_ref()
                .filter(|reboot| reboot.id == id)
                .map(Source::Reboot),
            _ => return None,
        };
        Some(found.unwrap_or(Source::Replaced))
    }

    /// Passes a cancellation on, or ends the operation with the outcome.
    pub(super) fn advance(
        &self,
        cluster: &Cluster,
        stored: &Operation,
        now: Duration,
    ) -> Vec<Write> {
        let mut operation = stored.clone();
        if let Source::Reboot(reboot) = self {
            operation.cancelled_by = operation.cancelled_by.or(reboot.cancelled_by.clone());
        }
        match (self.state(), operation.cancel_request()) {
            (Ok(Phase::Running), None) => return Vec::new(),
            (Ok(Phase::Running), Some(reason)) => return self.cancel(cluster, &operation, &reason),
            (Ok(Phase::Failed), Some(reason)) => operation.cancel(reason, now),
            (Ok(state), _) => (operation.state, operation.since) = (state, now),
            (Err(reason), _) => operation.cancel(reason.to_owned(), now),
        }
        operation.steps = self.steps(cluster);
        if operation.steps.len() > MAX_KEPT_STEPS {
            operation.steps.sort_by_key(|step| step.reason.is_empty());
            operation.steps.truncate(MAX_KEPT_STEPS);
        }
        operation.limit_reasons();
        vec![Edit::default().putting(&operation).into()]
    }

    /// The state, or why the request has ended without an outcome.
    fn state(&self) -> Result<Phase, &'static str> {
        let (is_running, has_failed) = match self {
            Source::Replaced => return Err("a later request has replaced it"),
            Source::Deployment(deployment) => match deployment.phase {
                Phase::Replaced => return Err("a later deployment has replaced it"),
                Phase::Cancelled => return Err("the cluster's records were restored or damaged"),
                phase => (phase.is_active(), phase == Phase::Failed),
            },
            Source::Rollouts(all) => (
                all.iter().any(|(_, rollout)| rollout.is_active()),
                all.iter()
                    .any(|(_, rollout)| rollout.phase == Phase::Failed),
            ),
            Source::Reboot(reboot) => (reboot.machine().is_some(), reboot.failure.is_some()),
        };
        Ok(match (is_running, has_failed) {
            (true, _) => Phase::Running,
            (false, true) => Phase::Failed,
            (false, false) => Phase::Succeeded,
        })
    }

    /// Returns the writes that cancel a request, which then ends as if it had failed. A deployment
    /// needs none, because its planner reads the operation.
    fn cancel(&self, cluster: &Cluster, operation: &Operation, reason: &str) -> Vec<Write> {
        match self {
            Source::Rollouts(all) => {
                let open = all.iter().filter(|(_, rollout)| {
                    rollout.is_active() && rollout.phase != Phase::Restoring
                });
                open.map(|(service, rollout)| cancel_rollout(cluster, service, rollout, reason))
                    .collect()
            }
            Source::Reboot(reboot) if reboot.cancelled_by.is_none() => {
                let reboot = Some(Reboot {
                    cancelled_by: operation.cancelled_by.clone(),
                    ..(*reboot).clone()
                });
                vec![
                    Edit {
                        reboot,
                        ..Edit::default()
                    }
                    .into(),
                ]
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn steps(&self, cluster: &Cluster) -> Vec<Step> {
        match self {
            Source::Deployment(deployment) => {
                with_failures(deployment_steps(cluster, deployment), &deployment.failures)
            }
            Source::Rollouts(all) => {
                let steps = all
                    .iter()
                    .flat_map(|(_, rollout)| rollout_steps(rollout))
                    .collect();
                with_failures(steps, all.iter().flat_map(|(_, rollout)| &rollout.failure))
            }
            Source::Reboot(reboot) => reboot_steps(reboot),
            Source::Replaced => Vec::new(),
        }
    }
}

fn cancel_rollout(cluster: &Cluster, service: &UnitName, stored: &Rollout, reason: &str) -> Write {
    let reason = format!("cancelled, because {reason}");
    let mut units = stored.targets.keys().map(|id| &id.unit);
    let unit = units.find(|unit| !unit.is_template()).unwrap_or(service);
    let step = RolloutStep {
        events: vec![
            Event::new(EventKind::RolloutFailed)
                .for_unit(service)
                .with_reason(&reason),
        ],
        rollout: Some(Rollout {
            // an update is rolled back; a restart or reload cannot be, and fails at once
            phase: stored.order.map_or(Phase::Restoring, |_| Phase::Failed),
            failure: Some(failure(unit, reason)),
            ..stored.clone()
        }),
        ..RolloutStep::deletion(service, stored.revision)
    };
    let withdrawal = withdrawn_credentials(cluster, &step);
    Write::Rollout(step.into(), withdrawal)
}

fn describe(rollout: &Rollout) -> (Kind, Action) {
    match rollout.order.map(|order| order.verb) {
        None => (Kind::Update, Action::Update),
        Some(Verb::Reload) => (Kind::Reload, Action::Reload),
        Some(Verb::Restart | Verb::Stop) => (Kind::Restart, Action::Restart),
    }
}

fn deployment_steps(cluster: &Cluster, deployment: &Deployment) -> Vec<Step> {
    use deployment::Action as Planned;
    let due = deployment.due_step().map(|(index, _)| index);
    let data_steps = deployment
        .steps
        .iter()
        .enumerate()
        .filter_map(|(index, step)| {
            let action = match step.task {
                DataTask::Find(_) => Action::Verify,
                DataTask::Restore(_) => Action::Replace,
                _ => Action::BackUp,
            };
            let progress = match (step.has_passed(), step.problem()) {
                _ if due == Some(index) => Progress::InProgress,
                (true, None) => Progress::Done,
                (true, Some(_)) => Progress::Skipped,
                (false, Some(_)) => Progress::Failed,
                (false, None) => Progress::Waiting,
            };
            Some(
                Step::new(step.task.backup()?.unit.clone(), action)
                    .with(progress, step.problem().unwrap_or_default()),
            )
        });
    let content = cluster.deployment_content(deployment).unwrap_or_default();
    let mut units = Vec::from_iter(content.units.iter().filter(|unit| !unit.name.is_template()));
    units.sort_by_key(|unit| (unit.action.is_removal(), unit.group));
    let unit_steps = units.into_iter().filter_map(|unit| {
        let action = match unit.action {
            Planned::Add => Action::Add,
            Planned::Start | Planned::Run | Planned::Retry => Action::Start,
            Planned::Remove | Planned::RemoveSurplus => Action::Remove,
            _ => Action::Update,
        };
        let progress = match cluster.unit_progress(deployment, unit) {
            Progress::Unchanged => return None,
            progress => progress.of_step(),
        };
        Some(Step::new(unit.name.clone(), action).with(progress, ""))
    });
    data_steps.chain(unit_steps).collect()
}

fn rollout_steps(rollout: &Rollout) -> impl Iterator<Item = Step> {
    let targets = rollout
        .targets
        .iter()
        .filter(|(id, _)| !id.unit.is_template());
    targets.map(|(id, target)| {
        let has_failed = !rollout.is_active()
            && rollout
                .failure
                .iter()
                .any(|failure| failure.unit == id.unit && failure.machine.is_some());
        let progress = match target.state {
            Progress::InProgress if has_failed => Progress::Failed,
            progress => progress.of_step(),
        };
        let (_, action) = describe(rollout);
        Step::new(id.unit.clone(), action)
            .on(id.machine.as_ref())
            .with(progress, "")
    })
}

fn reboot_steps(reboot: &Reboot) -> Vec<Step> {
    let steps = reboot
        .machines
        .iter()
        .enumerate()
        .filter_map(|(index, machine)| {
            let step = Step::new(REBOOT_JOB.parse().ok()?, Action::Reboot).on(Some(machine));
            Some(match &reboot.failure {
                _ if index < reboot.done => step.with(Progress::Done, ""),
                _ if index > reboot.done => step,
                Some(failure) => step.with(Progress::Failed, failure),
                None => step.with(Progress::InProgress, ""),
            })
        });
    steps.collect()
}

/// Gives each failure to the last step of its unit. An unchanged unit that has failed gets a step.
fn with_failures<'a>(
    mut steps: Vec<Step>,
    failures: impl IntoIterator<Item = &'a RolloutFailure>,
) -> Vec<Step> {
    let mut seen = BTreeSet::new();
    for RolloutFailure {
        unit,
        machine,
        reason,
    } in failures
        .into_iter()
        .filter(|failure| seen.insert(&failure.unit))
    {
        let is_there =
            |step: &Step| step.machine.is_none() || machine.is_none() || step.machine == *machine;
        match steps
            .iter_mut()
            .rfind(|step| step.unit == *unit && is_there(step))
        {
            Some(step) => step.reason.clone_from(reason),
            None => steps
                .push(Step::new(unit.clone(), Action::AwaitReady).with(Progress::Failed, reason)),
        }
    }
    steps
}
