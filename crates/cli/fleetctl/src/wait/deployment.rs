//! Follows a deployment, and prints what becomes of its units. The cluster judges them.
//!
//! A deployment changes its services in numbered stages, one stage after the other. A stand-in is
//! the extra instance during an update with `UpdateOrder=start-first`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::Duration;

use api_types::v2::{Deployment, DeploymentUnit, Extensible, RolloutFailure};
use client::{Client, ClientError, Watch};
use model::deployment::Action;
use model::{DesiredState, Phase, Progress, stand_in};
use outcome::{FailureCause, Reason, Success, machine_count};
use terminal::format::{self, MachineAddresses, names};
use terminal::output;
use tokio::time::{Instant, timeout};
use unitfile::UnitName;

use super::failure::{self, Failure};
use super::follow::{Checks, Subject, follow};
use super::stalls::{STALL_TIME, Stalls};
use super::{Goal, last_lines, services, statuses, wait_limit};
use crate::connect::read_machine_names;
use crate::unit_argument::{is_template, service_of};

/// How long a command that does not wait gives the leader to begin.
const BEGIN_LIMIT: Duration = Duration::from_secs(2);

/// The states of a unit whose turn has come. The stream may skip states, for example from `Waiting`
/// to `Done`, so each of these can be the first sign of the turn.
const BEGUN: [Progress; 5] = [
    Progress::InProgress,
    Progress::Done,
    Progress::Failed,
    Progress::RollingBack,
    Progress::RolledBack,
];

/// Waits briefly until the leader has begun, so that the next command of a script finds the new units.
pub(crate) async fn until_deployment_begins(client: &Client, plan: &Deployment) {
    let begun = async {
        let mut watch = client.watch_deployment(&plan.set, plan.number).await?;
        loop {
            let mut changes = watch.next().await?.into_iter();
            if changes.any(|change| change.state != Phase::Preparing) {
                return Ok::<_, ClientError>(());
            }
        }
    };
    // ignore errors: the deployment is recorded, and runs in any case
    let _ = timeout(BEGIN_LIMIT, begun).await;
    let started = plan.units.iter().filter(|unit| needs_machine(unit));
    for unit in started {
        output::print(&triggered(unit));
    }
}

/// Prints the progress of a deployment, and returns its outcome. `None` if a stage takes longer than
/// `attempts` allow.
///
/// # Errors
/// If the connection to the server is lost and cannot be restored.
pub(crate) async fn until_deployment_ends(
    client: &Client,
    plan: &Deployment,
    attempts: i64,
) -> Result<Option<Extensible<Phase>>, ClientError> {
    let watch = client.watch_deployment(&plan.set, plan.number).await?;
    let mut followed = FollowedDeployment::new(client, plan, watch);
    let result = follow(&mut followed, wait_limit(attempts)).await;
    output::print(&followed.service_lines().unwrap_or_default().join("\n"));
    result.map(|()| followed.outcome)
}

/// A deployment, and what has been printed about it.
struct FollowedDeployment<'a> {
    client: &'a Client,
    watch: Watch<Deployment>,
    /// Whether the wait ends when the deployment pauses with its canaries.
    ends_at_pause: bool,
    /// The phase in which the deployment has ended or paused.
    outcome: Option<Extensible<Phase>>,
    /// The latest stage that has begun. The time limit applies to each stage.
    stage: u64,
    stage_began: Instant,
    /// The units that change, with their progress.
    units: BTreeMap<&'a str, (&'a DeploymentUnit, Progress)>,
    /// The services whose running units get another file.
    updated_services: BTreeSet<String>,
    /// Lines that a repeated state must not print again.
    printed: BTreeSet<String>,
    failures: Vec<RolloutFailure>,
    stalls: Stalls,
    /// For each unit that is done, its machine or its number of machines. `Some` only on a
    /// terminal, which shows one line for each service instead of one for each unit.
    machines: Option<BTreeMap<&'a str, String>>,
}

impl Subject for FollowedDeployment<'_> {
    type Change = Vec<Deployment>;

    const CHECKS: Checks = Checks::AfterSilence(STALL_TIME);

    async fn next_change(&mut self) -> Result<Self::Change, ClientError> {
        self.watch.next().await
    }

    async fn report(&mut self, changes: Self::Change) {
        for change in changes {
            self.update(&change).await;
            let stage = self.latest_stage();
            if stage > self.stage {
                (self.stage, self.stage_began) = (stage, Instant::now());
            }
            if change.has_ended() || (self.ends_at_pause && change.is_paused()) {
                self.report_not_reached();
                self.outcome = Some(change.state);
                return;
            }
        }
    }

    async fn explain_wait(&mut self) {
        let active = self.names_with(&[Progress::InProgress, Progress::RollingBack]);
        let active = active.into_iter().filter(|name| !is_template(name));
        let stand_ins = self.possible_stand_ins();
        let awaited = active
            .map(|name| -> &str { name })
            .chain(stand_ins.iter().map(UnitName::as_str));
        self.stalls.explain(self.client, awaited).await;
        let removing = self.names_with(&[Progress::Removing]);
        if !removing.is_empty() {
            let line = format!("Waiting for {}: not stopped yet", names(&removing));
            self.print_once(line, output::eprint);
        }
    }

    fn has_ended(&self) -> bool {
        self.outcome.is_some()
    }

    fn elapsed(&self) -> Duration {
        self.stage_began.elapsed()
    }

    fn status_lines(&self) -> Vec<String> {
        self.service_lines().unwrap_or_else(|| {
            let finished = self.names_with(&[Progress::Done, Progress::Removed]).len();
            let all = format::unit_count(self.units.len());
            vec![format!("apply: {finished} of {all} done")]
        })
    }
}

impl<'a> FollowedDeployment<'a> {
    fn new(client: &'a Client, plan: &'a Deployment, watch: Watch<Deployment>) -> Self {
        let changed = plan.units.iter().filter(|unit| unit.action != Action::Keep);
        let updated = plan.units.iter().filter(|unit| is_update(unit));
        FollowedDeployment {
            client,
            watch,
            ends_at_pause: plan.canary,
            outcome: None,
            units: changed
                .map(|unit| (unit.name.as_str(), (unit, Progress::Waiting)))
                .collect(),
            updated_services: updated.map(|unit| service_of(&unit.name)).collect(),
            printed: BTreeSet::new(),
            failures: Vec::new(),
            stalls: Stalls::new(),
            stage: 1,
            stage_began: Instant::now(),
            machines: output::can_redraw().then(BTreeMap::new),
        }
    }

    /// Records the new progress of the units, and prints what has begun, finished or failed.
    async fn update(&mut self, change: &Deployment) {
        let changed = self.record_progress(change);
        let now_in = |selected: &[Progress]| -> Vec<&'a DeploymentUnit> {
            let units = changed
                .iter()
                .filter(|(_, progress)| selected.contains(progress));
            units.map(|(unit, _)| *unit).collect()
        };
        self.report_begun(&now_in(&BEGUN));
        self.report_done(now_in(&[Progress::Done])).await;
        self.report_failures(&change.failures, change.time).await;
        self.report_rolled_back(&now_in(&[Progress::RolledBack]))
            .await;
        for unit in now_in(&[Progress::Removed]) {
            self.print_result(format!("Destroyed {}", unit.name));
        }
    }

    /// Returns the units whose progress has changed, each with its new progress.
    fn record_progress(&mut self, change: &Deployment) -> Vec<services::Change<'a>> {
        let mut changed = Vec::new();
        for unit in &change.units {
            let Some((planned, recorded)) = self.units.get_mut(unit.name.as_str()) else {
                continue;
            };
            let Some(progress) = unit.progress.known() else {
                continue;
            };
            // an updated instance is in progress again during the last check of its service
            let is_last_check = *recorded == Progress::Done && progress == Progress::InProgress;
            if progress != *recorded && !is_last_check {
                *recorded = progress;
                changed.push((*planned, progress));
            }
        }
        changed
    }

    /// Prints one line for each new unit that was removed, and one for each restored service.
    async fn report_rolled_back(&mut self, units: &[&DeploymentUnit]) {
        let mut restored = BTreeSet::new();
        for unit in units {
            let service = service_of(&unit.name);
            if unit.action == Action::Add {
                self.print_once(
                    format!("New unit {} removed again", unit.name),
                    output::eprint,
                );
            } else if restored.insert(service.clone()) {
                let members = self.units.keys().filter(|unit| service_of(unit) == service);
                let members = Vec::from_iter(members.map(ToString::to_string));
                let line = super::restored::describe(self.client, &service, &members).await;
                self.print_once(line, output::eprint);
            }
        }
    }

    /// One line for each service; none if the output is not a terminal.
    fn service_lines(&self) -> Option<Vec<String>> {
        Some(services::lines(
            self.units.values().copied(),
            self.machines.as_ref()?,
        ))
    }

    /// Prints a line about a unit, unless the line of its service says the same.
    fn print_result(&mut self, line: String) {
        if self.machines.is_none() {
            self.print_once(line, output::print);
        }
    }

    /// Prints the lines of `fleetctl start`, which scripts read.
    fn report_begun(&mut self, units: &[&DeploymentUnit]) {
        for unit in units.iter().filter(|unit| unit.previous_hash != unit.hash) {
            let is_template_of_update = || {
                is_template(&unit.name)
                    && unit.action != Action::Add
                    && self.updated_services.contains(&unit.name)
            };
            let is_in_rollout = is_update(unit) || is_template_of_update();
            // omit the line on a terminal, where a person would take it for a failure
            if !is_in_rollout && !std::io::stdout().is_terminal() {
                self.print_once(format!("Unit {} inactive", unit.name), output::print);
            }
        }
        for unit in units {
            if unit.global && needs_machine(unit) && !is_update(unit) {
                self.print_result(triggered(unit));
            }
        }
    }

    /// Prints a line for each unit that is done. On a terminal, notes the unit's machine for the
    /// line of its service instead.
    async fn report_done(&mut self, mut units: Vec<&'a DeploymentUnit>) {
        units.retain(|unit| {
            needs_machine(unit) && (!unit.global || unit.desired_state == DesiredState::Launched)
        });
        if !units.is_empty() {
            self.stalls.record_outcome();
        }
        let statuses = statuses(self.client, units.iter().map(|unit| &*unit.name)).await;
        for unit in units {
            let status = statuses.get(&unit.name).filter(|status| status.exists);
            let success = status.map_or_else(
                || Success::Reached(unit.desired_state.clone(), None),
                |status| Success::judged(status, &unit.desired_state),
            );
            match (&mut self.machines, status) {
                (Some(machines), Some(status)) if !success.is_skipped() => {
                    let place = match status.machine_id.as_str() {
                        "" => machine_count(status.states.len()),
                        id => format::short_machine(id),
                    };
                    machines.insert(&unit.name, place);
                }
                _ => self.print_once(success.describe(&unit.name, super::name), output::print),
            }
        }
    }

    /// Prints each new failure. There are three cases: a unit that the deployment does not change,
    /// a failed update of a running unit, and a unit that has not reached its desired state.
    async fn report_failures(&mut self, failures: &[RolloutFailure], began: u64) {
        for failure in failures {
            if self.failures.contains(failure) {
                continue;
            }
            self.failures.push(failure.clone());
            read_machine_names(self.client).await;
            let RolloutFailure { unit, reason, .. } = failure;
            let Some(&(planned, progress)) = self.units.get(unit.as_str()) else {
                output::eprint(&format!(
                    "Unit {unit} has failed during the update; see \"fleetctl why {unit}\""
                ));
                continue;
            };
            if is_update(planned) && progress != Progress::Failed {
                let machines = self.client.machines().await.unwrap_or_default();
                let line = super::rollout::failed(
                    &service_of(unit),
                    failure,
                    &MachineAddresses::new(machines),
                );
                output::eprint(&line);
                last_lines::print(self.client, failure, began).await;
                continue;
            }
            let status = statuses(self.client, [unit.as_str()].into_iter())
                .await
                .remove(unit);
            let cause = match status {
                Some(status) if status.waits_for_machine() => {
                    FailureCause::Pending(Reason::Reported(status.pending_reason))
                }
                _ => FailureCause::Failed(Reason::Reported(reason.clone())),
            };
            let unit = unit.clone();
            failure::report(self.client, goal(planned), &[Failure { unit, cause }]);
            last_lines::print(self.client, failure, began).await;
        }
    }

    /// Names the units that a failure has kept from their turn.
    fn report_not_reached(&self) {
        let skipped = self.names_with(&[Progress::NotReached]).into_iter();
        let is_removal = |name: &&str| {
            let (unit, _) = self.units[name];
            unit.action.known().is_some_and(Action::is_removal)
        };
        let (not_removed, not_changed): (Vec<&str>, Vec<&str>) = skipped.partition(is_removal);
        for (units, verb) in [(not_changed, "changed"), (not_removed, "removed")] {
            if !units.is_empty() && !self.failures.is_empty() {
                let units = names(&units);
                output::eprint(&format!("Not {verb}, because other units failed: {units}"));
            }
        }
    }

    /// The names of the stand-ins for which unfinished updates may be waiting.
    fn possible_stand_ins(&self) -> BTreeSet<UnitName> {
        let waiting = self.units.values().filter(|(unit, progress)| {
            is_update(unit) && matches!(progress, Progress::Waiting | Progress::InProgress)
        });
        let names = waiting.filter_map(|(unit, _)| UnitName::parse(&unit.name).ok());
        names
            .flat_map(|name| [stand_in::name(&name), stand_in::double(&name)])
            .flatten()
            .collect()
    }

    /// The latest stage that has begun.
    fn latest_stage(&self) -> u64 {
        let begun = self
            .units
            .values()
            .filter(|(_, progress)| BEGUN.contains(progress));
        begun.map(|(unit, _)| unit.stage).max().unwrap_or_default()
    }

    fn names_with(&self, selected: &[Progress]) -> Vec<&'a str> {
        let units = self.units.iter();
        let units = units.filter(|(_, (_, progress))| selected.contains(progress));
        units.map(|(name, _)| *name).collect()
    }

    fn print_once(&mut self, line: String, print: fn(&str)) {
        if !self.printed.contains(&line) {
            print(&line);
            self.printed.insert(line);
        }
    }
}

/// Whether a running unit gets another file in a rollout.
fn is_update(unit: &DeploymentUnit) -> bool {
    use Action::{Change, Reload, Restart};
    matches!(unit.action.known(), Some(Change | Reload | Restart))
        && unit.desired_state == DesiredState::Launched
}

/// Whether a unit is loaded or started by the deployment.
fn needs_machine(unit: &DeploymentUnit) -> bool {
    unit.action.known().is_some_and(Action::is_change) && goal(unit) != Goal::Submitted
}

fn goal(unit: &DeploymentUnit) -> Goal {
    unit.desired_state.known().unwrap_or_default().into()
}

fn triggered(unit: &DeploymentUnit) -> String {
    let kind = if unit.global { "global unit" } else { "unit" };
    format!("Triggered {kind} {} {}", unit.name, goal(unit).command())
}
