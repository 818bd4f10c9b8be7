//! Reads the status of units from systemd.
//!
//! An *ending* says why a started unit is inactive again, for example because it has finished or
//! was skipped. The status alone does not show that, and systemd soon forgets it.
//!
//! `self.machine` is the planner. Details cost further requests, so its `needs_*` methods say for
//! which units to read them. To *adopt* is to continue with what the agent before a restart of
//! fleetd has left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use agent_plan::{Observation, Reading, UnitEvent};
use futures_util::future::join_all;
use model::Ending;
use model::address::address_of_service;
use systemd::{ChangedUnits, JobResult, JournalBusy, RunEnd, Status, SystemdError};
use tokio::time::Instant;
use unitfile::UnitName;

use super::Driver;
use crate::failure::with_causes;
use crate::templates::template_status;

/// Shortest time between two status checks. Changes in between are checked together.
const STATUS_INTERVAL: Duration = Duration::from_millis(15);
/// Pause after systemd did not answer.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type Statuses = BTreeMap<UnitName, Status>;
type Endings = BTreeMap<UnitName, Ending>;

impl Driver {
    /// Reads the status of the units that an earlier agent has left, and follows the starts that
    /// are still in progress.
    pub(super) async fn read_adopted_units(&mut self) {
        let names = Vec::from_iter(self.machine.versions().map(|(name, _)| name.clone()));
        let mut status = self.read_status(&names).await;
        let running = self.adopt_runs(&status).await;
        self.reopen_failed_starts(&mut status).await;
        let starting = status
            .iter()
            .filter(|(name, status)| status.starting && self.machine.should_run(name));
        for version in
            Vec::from_iter(starting.filter_map(|(name, _)| self.machine.version(name).cloned()))
        {
            let jobs = self.start_stop();
            self.spawn(async move { jobs.adopt_start(&version).await });
        }
        let timed = status.clone();
        self.observe_status(status, &timed).await;
        self.read_start_results(&running).await;
        self.read_restarts(running).await;
        self.read_dependencies().await;
    }

    /// Lets a unit count as starting if the journal shows that its start job has failed. systemd leaves such
    /// a unit inactive, as if it had been stopped, and the job is then adopted like one that still runs.
    async fn reopen_failed_starts(&self, statuses: &mut Statuses) {
        let ended = statuses
            .iter_mut()
            .filter(|(name, status)| self.machine.needs_ending(name, status));
        let checks = ended.map(|(name, status)| async move {
            let since = self.agent.files.marked_at(name);
            let result = self.agent.systemd.logged_start(name, since).await;
            status.starting |= matches!(result, Ok(Some(JobResult::Failed(_))));
        });
        join_all(checks).await;
    }

    /// Asks systemd to remember how the running launched units end. systemd does that only for the
    /// connection that has asked, so a new connection must ask again. Returns all units that are
    /// up.
    async fn adopt_runs(&self, status: &Statuses) -> Vec<UnitName> {
        let running = status.iter().filter(|(_, status)| status.is_up());
        let running = Vec::from_iter(running.map(|(name, _)| name.clone()));
        let mut launched = running.clone();
        launched.retain(|name| self.machine.should_run(name));
        self.agent.systemd.remember(&launched).await;
        running
    }

    /// Tells the planner about the units that systemd has signaled. `changed.all` means that any
    /// unit may have changed, because signals were lost.
    pub(super) async fn read_changed_units(&mut self, changed: ChangedUnits) {
        let mut names = self.address_users(&changed.names);
        if changed.all {
            self.observe(Observation::Reloaded);
            names.extend(self.machine.versions().map(|(name, _)| name.clone()));
        }
        let has_files = |name: &&UnitName| self.machine.version(name).is_some();
        names.extend(changed.names.iter().filter(has_files).cloned());
        if !names.is_empty() {
            let names = Vec::from_iter(names);
            let status = self.read_status(&names).await;
            if changed.all {
                self.adopt_runs(&status).await;
            }
            let with_taken_ports = self.with_taken_ports(&status).await;
            let mut timed = status.clone();
            timed.retain(|name, status| {
                changed.names.contains(name) && self.machine.needs_state_time(name, status)
            });
            self.observe_status(status, &timed).await;
            self.read_start_results(&names).await;
            self.read_restarts(names).await;
            for name in with_taken_ports {
                self.observe(Observation::Unit(name, UnitEvent::PortTaken));
            }
            self.next_status_check = Instant::now() + STATUS_INTERVAL;
        }
        self.read_dependencies().await;
    }

    /// Returns the units that use the address services among `changed`.
    ///
    /// A unit that `systemctl`, a timer or a socket starts does not change while it waits for the
    /// address. Only the service of the address does.
    fn address_users(&self, changed: &BTreeSet<UnitName>) -> BTreeSet<UnitName> {
        let changed: BTreeSet<IpAddr> = changed.iter().filter_map(address_of_service).collect();
        if changed.is_empty() {
            return BTreeSet::new();
        }
        let users = self.machine.versions().filter(|(_, version)| {
            let mut addresses = version.spec.requirements.addresses.iter();
            addresses.any(|address| changed.contains(&address.ip()))
        });
        users.map(|(name, _)| name.clone()).collect()
    }

    /// Passes statuses to the planner, together with the endings. For the units in `timed`, it adds
    /// since when they have had their state.
    async fn observe_status(&mut self, mut status: Statuses, timed: &Statuses) {
        let systemd = self.agent.systemd();
        let versions = status.keys().filter_map(|name| self.machine.version(name));
        // record the runs before the endings are read, because reading lets systemd forget the runs
        self.agent
            .runs
            .observe(systemd, &Vec::from_iter(versions.cloned()))
            .await;
        let mut endings_before_reset = self.reset_failed_stops(&mut status).await;
        let mut times = read_details(timed.is_empty(), systemd.state_times(timed)).await;
        let ended = status
            .iter()
            .filter(|(name, status)| self.machine.needs_ending(name, status));
        let ended: Vec<UnitName> = ended.map(|(name, _)| name.clone()).collect();
        let (mut endings, unread) = self.read_endings(&ended).await;
        endings.extend(
            ended
                .iter()
                .filter_map(|name| endings_before_reset.remove_entry(name)),
        );
        // Without its ending, a skipped job would count as finished. Hide the new status from the
        // planner, and mark the unit as changed so that it is read again.
        for name in unread.into_iter().filter(|it| !endings.contains_key(it)) {
            status.remove(&name);
            systemd.changes().push(name);
        }
        for (name, status) in status {
            let ending = endings.remove(&name);
            // note the ending in a file, because systemd may have forgotten it when the next agent
            // asks
            if let Some(ending) = &ending
                && let Err(error) = self.agent.files.mark_ended(&name, ending)
            {
                tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
            }
            let since = times.remove(&name).map(os::time::since_epoch);
            let reading = Reading {
                status,
                since,
                ending,
            };
            self.observe(Observation::Unit(name, UnitEvent::Read(reading)));
        }
    }

    /// Returns the endings, and the units for which systemd or the journal has not answered.
    ///
    /// To systemd, a job that has run and was forgotten looks like a job that never ran: both are
    /// [`RunEnd::Unseen`]. The journal since the unit's launch mark tells them apart.
    async fn read_endings(&self, names: &[UnitName]) -> (Endings, Vec<UnitName>) {
        if names.is_empty() {
            return Default::default();
        }
        let (systemd, files) = (self.agent.systemd(), &self.agent.files);
        let since = BTreeMap::from_iter(names.iter().map(|it| (it.clone(), files.marked_at(it))));
        let ends = match systemd.endings(&since).await {
            Err(SystemdError::Unreachable { .. }) => return (Endings::new(), names.to_vec()),
            ends => ends.unwrap_or_default(),
        };
        let (mut endings, mut unread) = (Endings::new(), Vec::new());
        for (name, end) in ends {
            let was_journal_busy = !unread.is_empty();
            let ending = match end {
                RunEnd::Seen(ending) => ending,
                // do not ask a busy journal again, because each question would delay the agent
                RunEnd::Unseen { .. } if was_journal_busy => {
                    unread.push(name);
                    continue;
                }
                RunEnd::Unseen {
                    if_started,
                    otherwise,
                } => match systemd.logged_start(&name, since[&name]).await {
                    Ok(Some(JobResult::Done)) => if_started,
                    Ok(Some(JobResult::Skipped)) => Ending::Skipped("a condition".to_owned()),
                    Ok(_) => otherwise,
                    Err(JournalBusy) => {
                        unread.push(name);
                        continue;
                    }
                },
            };
            endings.insert(name, ending);
        }
        (endings, unread)
    }

    /// Resets the services that have failed only because a dependency was stopped. Updates their
    /// status, and returns their endings, which systemd forgets with the failure.
    async fn reset_failed_stops(&self, statuses: &mut Statuses) -> Endings {
        let mut endings = BTreeMap::new();
        for (name, status) in statuses.iter() {
            let Some(dependency) = self.cause_of_failed_stop(name, status).await else {
                continue;
            };
            tracing::info!(unit = %name, %dependency, "unit did not stop cleanly with its dependency");
            if let Err(error) = self.agent.systemd.reset_failed(name).await {
                tracing::warn!(unit = %name, error = %with_causes(&error), "cannot reset unit");
            }
            endings.insert(name.clone(), Ending::DependencyStopped(dependency));
        }
        let names = Vec::from_iter(endings.keys().cloned());
        statuses.extend(self.read_status(&names).await);
        endings
    }

    /// The planner knows the stops that fleetd has made. Only systemd knows those of an administrator.
    async fn cause_of_failed_stop(&self, name: &UnitName, status: &Status) -> Option<UnitName> {
        if let Some(dependency) = self.machine.cause_of_failed_stop(name, status) {
            return Some(dependency.clone());
        }
        if !self.machine.needs_failed_stop_cause(name, status) {
            return None;
        }
        let dependency = self.agent.systemd.failed_stop_cause(name).await;
        // the service of an address stops after each end of its unit
        dependency.filter(|dependency| address_of_service(dependency).is_none())
    }

    /// Returns the units that wait for their restart while another program has one of their ports.
    async fn with_taken_ports(&self, status: &Statuses) -> Vec<UnitName> {
        let waiting = |all: &Statuses| {
            let waiting = all
                .iter()
                .filter(|(_, status)| status.active_state() == model::ActiveState::Restarting);
            Vec::from_iter(waiting.map(|(name, _)| name.clone()))
        };
        let mut names = waiting(status);
        names.retain(|name| self.agent.files.has_port_in_use(name));
        // read the status again: a unit that has restarted meanwhile has the port itself
        waiting(&self.read_status(&names).await)
    }

    async fn read_start_results(&mut self, names: &[UnitName]) {
        for name in names {
            if self.machine.needs_start_result(name) && self.agent.systemd.has_crashed(name).await {
                self.observe(Observation::Unit(
                    name.clone(),
                    UnitEvent::CrashedWhileStarting,
                ));
            }
        }
    }

    async fn read_restarts(&mut self, mut names: Vec<UnitName>) {
        names.retain(|name| self.machine.needs_restarts(name));
        let restarts = read_details(names.is_empty(), self.agent.systemd.restarts(&names)).await;
        for (name, count) in restarts {
            self.observe(Observation::Unit(name, UnitEvent::Restarts(count)));
        }
    }

    async fn read_dependencies(&mut self) {
        let awaited = Vec::from_iter(self.machine.awaited_dependencies());
        for (name, status) in self.read_status(&awaited).await {
            self.observe(Observation::Dependency(name, status));
        }
    }

    /// Returns the status of units. Waits until systemd answers, and omits units that it refuses to
    /// report.
    async fn read_status(&self, names: &[UnitName]) -> Statuses {
        let (templates, units): (Vec<UnitName>, Vec<UnitName>) =
            names.iter().cloned().partition(UnitName::is_template);
        let mut status = self.read_unit_status(&units).await;
        status.extend(templates.into_iter().map(|name| (name, template_status())));
        status
    }

    async fn read_unit_status(&self, names: &[UnitName]) -> Statuses {
        if names.is_empty() {
            return Statuses::new();
        }
        loop {
            match self.agent.systemd.status(names).await {
                Ok(status) => return status,
                Err(error) if !error.is_transient() => return self.read_each_status(names).await,
                Err(error) => {
                    tracing::warn!(error = %with_causes(&error), "cannot read unit status; retrying");
                    self.agent.liveness.waits_for_systemd();
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn read_each_status(&self, names: &[UnitName]) -> Statuses {
        let mut all_status = Statuses::new();
        for name in names {
            match self.agent.systemd.status(std::slice::from_ref(name)).await {
                Ok(status) => all_status.extend(status),
                Err(error) => {
                    tracing::warn!(unit = %name, error = %with_causes(&error), "cannot read unit status");
                }
            }
        }
        all_status
    }
}

/// Reads details of units, unless there are no units. All units count as changed when systemd answers
/// again, so a failure only delays the details.
async fn read_details<T>(
    is_empty: bool,
    read: impl Future<Output = Result<BTreeMap<UnitName, T>, SystemdError>>,
) -> BTreeMap<UnitName, T> {
    if is_empty {
        return BTreeMap::new();
    }
    read.await.unwrap_or_else(|error| {
        tracing::debug!(error = %with_causes(&error), "cannot read details of units");
        BTreeMap::new()
    })
}
