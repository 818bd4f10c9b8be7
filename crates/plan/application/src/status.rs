//! The status of an application: its visitors, processes, deployment and data.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{
    Deployment, Disk, DomainStatus, MachineUnitState, ProblemKind, Severity, Space, Volume,
};
use model::resources::format_size;
use model::run::Run;
use model::text::{age, rough_span};
use model::{DesiredState, Kind, Readiness};
use serde::Serialize;
use unitfile::UnitName;

use crate::catalog::{Entry, short_name};
use crate::causes::{self, Cause};
use crate::facts::Facts;

/// Whether an application works, and if not, why.
#[derive(Debug, Clone, Serialize)]
pub struct Status {
    /// The set, service or domain.
    pub name: String,
    /// The set to which it belongs; empty if there is none.
    pub set: String,
    /// The verdict.
    pub state: State,
    /// What is wrong. The first cause may explain the others.
    pub causes: Vec<Cause>,
    /// The domains, with what a visitor gets.
    pub domains: Vec<DomainStatus>,
    /// The services and jobs, including those of other sets that the application needs.
    pub processes: Vec<Process>,
    /// The latest deployment.
    pub deployment: Option<Deployment>,
    /// The volumes.
    pub volumes: Vec<Data>,
    /// What is at risk or was not checked, one sentence each.
    pub notes: Vec<String>,
}

/// The verdict about an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// No check has found a fault.
    Working,
    /// No check has found a fault, but units are starting or a deployment is in progress.
    Changing,
    /// It serves its visitors, but something needs attention.
    Degraded,
    /// A service has no ready unit, or visitors get errors.
    Failing,
    /// An operator has stopped all its units, or it has none.
    Stopped,
}

/// A service with its instances, or a job.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Process {
    /// The name for people, which commands accept.
    pub name: String,
    /// The template, or the single unit.
    pub service: String,
    /// Whether it ends by itself, or runs only on demand.
    pub job: bool,
    /// How many of its units are ready.
    pub ready: usize,
    /// How many units are in each activity; `pending` and `stopped` count as activities.
    pub activities: BTreeMap<String, usize>,
    /// The machines of its units.
    #[serde(rename = "machineIDs")]
    pub machine_ids: BTreeSet<String>,
    /// The last run of a job.
    pub last_run: Option<Run>,
    /// When its timer elapses next, in milliseconds since the Unix epoch.
    pub next_run: Option<u64>,
}

/// A volume with its space.
#[derive(Debug, Clone, Serialize)]
pub struct Data {
    /// The volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// The space of its own file system, which only a replicated volume has.
    pub space: Option<Space>,
}

impl Facts<'_> {
    /// Judges the application.
    pub fn judge(&self) -> Status {
        let causes = causes::find(self);
        let data = |volume: &Volume| Data {
            volume: volume.clone(),
            space: self.space(volume),
        };
        Status {
            name: self.target.meaning.name(),
            set: self.set().to_owned(),
            state: self.state(&causes),
            causes,
            domains: self.domains.clone(),
            processes: self.processes(),
            deployment: self.deployment.clone(),
            volumes: self.volumes().into_iter().map(data).collect(),
            notes: self.notes(),
        }
    }

    fn state(&self, causes: &[Cause]) -> State {
        let is_starting = |unit: &Entry| {
            let states = self.states(unit);
            let mut activities = states.iter().map(MachineUnitState::activity);
            unit.desired == DesiredState::Launched
                && !unit.kind.is_job()
                && (states.is_empty() || activities.any(model::Activity::is_transitional))
        };
        match causes.first() {
            _ if self.is_stopped() => State::Stopped,
            Some(_) if causes.iter().any(|cause| cause.rank.is_outage()) => State::Failing,
            Some(_) => State::Degraded,
            None if self.is_deploying() || self.units().into_iter().any(is_starting) => {
                State::Changing
            }
            None => State::Working,
        }
    }

    /// Whether nothing runs or is about to. A set whose first deployment has failed is not stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        let is_idle = |unit: &Entry| {
            !unit.is_running && (unit.desired != DesiredState::Launched || unit.kind.is_job())
        };
        let has_only_jobs = self.target.copies().all(|unit| unit.kind.is_job());
        let has_no_units = self.target.copies().next().is_none();
        let has_never_run = self.deployment.is_some() && self.last_success.is_none();
        self.target.copies().all(is_idle)
            && (has_no_units || !has_only_jobs)
            && !self.is_deploying()
            && !has_never_run
    }

    /// The space of the file system that holds only this volume.
    pub(crate) fn space(&self, volume: &Volume) -> Option<Space> {
        let mut machines = self.lists.load.machines.iter();
        let holder = machines.find(|machine| machine.machine_id == volume.machine_id)?;
        // the name of an image has only the letters and digits of the volume's last part
        let last = volume.name.rsplit(['/', ':']).next()?.chars();
        let stem = String::from_iter(last.filter(char::is_ascii_alphanumeric).take(32));
        let is_similar = |disk: &&Disk| disk.volume.as_ref() == Some(&stem);
        match Vec::from_iter(holder.disks.iter().filter(is_similar))[..] {
            [only] => Some(only.current),
            ref several => Some(several.iter().find(|it| it.path == volume.name)?.current),
        }
    }

    /// The services, and then the jobs.
    fn processes(&self) -> Vec<Process> {
        let mut services = BTreeMap::<&UnitName, Vec<&Entry>>::new();
        for unit in self.units().into_iter().filter(|unit| unit.is_service()) {
            services.entry(&unit.service).or_default().push(unit);
        }
        let mut processes = Vec::from_iter(services.iter().map(|(it, all)| self.process(it, all)));
        processes.sort_by_key(|process| process.job);
        processes
    }

    fn process(&self, service: &UnitName, units: &[&Entry]) -> Process {
        let catalog = &self.lists.catalog;
        let mut activities = BTreeMap::new();
        for activity in units.iter().flat_map(|unit| self.activities(unit)) {
            *activities.entry(activity.to_owned()).or_default() += 1;
        }
        let states = || units.iter().flat_map(|unit| self.states(unit));
        let is_own_timer = |name: &str| {
            let timer = UnitName::parse(name).ok();
            let timer = timer.and_then(|name| catalog.units.get(&name));
            let started = timer.and_then(|timer| timer.kind.activated_unit());
            units.iter().any(|unit| Some(&unit.name) == started)
        };
        let timers = self.lists.timers.iter().filter(|it| is_own_timer(&it.unit));
        let runs = units.iter().filter_map(|unit| self.last_run(unit));
        let is_job = |unit: &&Entry| {
            matches!(unit.kind, Kind::Job { .. })
                || (unit.desired != DesiredState::Launched && catalog.has_trigger(&unit.name))
        };
        Process {
            name: short_name(service).to_owned(),
            service: service.to_string(),
            job: units.iter().all(is_job),
            ready: states().filter(|state| state.is_ready()).count(),
            activities,
            machine_ids: states().map(|state| state.machine_id.clone()).collect(),
            last_run: runs.map(|it| it.run.clone()).max_by_key(|run| run.started),
            next_run: timers.map(|timer| timer.next).min(),
        }
    }

    /// What a unit does on each of its machines.
    fn activities(&self, unit: &Entry) -> Vec<&'static str> {
        let name = |state: &MachineUnitState| match state.activity() {
            it if it.readiness() == Readiness::Idle && unit.desired != DesiredState::Launched => {
                "stopped"
            }
            activity => activity.as_str(),
        };
        match self.states(unit) {
            [] if unit.desired == DesiredState::Inactive => vec!["stopped"],
            [] => vec!["pending"],
            states => states.iter().map(name).collect(),
        }
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = [&self.gaps[..], &self.lists.gaps[..]].concat();
        if self.deployment.as_ref().is_some_and(Deployment::is_paused) {
            let set = self.set();
            notes.push(format!(
                "The deployment waits at its canaries; \"fleetctl promote {set}\" continues it."
            ));
        }
        for domain in &self.domains {
            if domain
                .visit
                .and_then(|visit| visit.status)
                .is_some_and(|it| (300..400).contains(&it))
            {
                let url = &domain.url;
                notes.push(format!("{url} redirects to an address that this cluster does not serve, and that is not checked."));
            }
        }
        for unit in self.units() {
            let mut states = self.states(unit).iter();
            if let Some(state) = states.find(|it| it.is_ready() && it.restarts > 0) {
                let (name, count, since) = (
                    short_name(&unit.name),
                    state.restarts,
                    age(state.since, self.lists.now),
                );
                let crash = (!state.crash.is_empty()).then(|| format!(": {}", state.crash));
                notes.push(format!(
                    "{name} has restarted ({count} in all), last {since}{}",
                    crash.unwrap_or_default()
                ));
            }
        }
        let risks = self.problems().into_iter().filter(|problem| {
            problem.severity <= Severity::Limit
                && matches!(problem.kind, ProblemKind::Failover | ProblemKind::Data)
                && !causes::is_cause(problem)
        });
        notes.extend(risks.map(|problem| problem.message.clone()));
        let mut problems = self.lists.problems.iter();
        if problems.any(|problem| problem.is_fault() && problem.units.is_empty()) {
            notes.push("A machine has a fault; see \"fleetctl cluster status\".".to_owned());
        }
        notes
    }
}

impl State {
    /// The name in JSON and for people.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Working => "working",
            State::Changing => "changing",
            State::Degraded => "degraded",
            State::Failing => "failing",
            State::Stopped => "stopped",
        }
    }
}

impl Status {
    /// Says what the visitors of a domain get, and what else is known of it. `now` is in seconds since
    /// the Unix epoch.
    pub fn describe_domain(domain: &DomainStatus, now: u64) -> String {
        let has_expired = domain.expires.is_some_and(|end| end <= now);
        let mut parts = vec![match domain.visit {
            _ if has_expired => "certificate error".to_owned(),
            Some(visit) => visit.to_string(),
            None if domain.units.values().any(|is_ready| *is_ready) => "not checked".to_owned(),
            None => "not served".to_owned(),
        }];
        if let Some(hour) = domain.traffic.as_ref().map(|traffic| traffic.last_hour) {
            let (failed, all) = (hour.server_errors, hour.requests);
            parts.push(format!("{failed} of {all} failed in the last hour"));
        }
        if domain.url.starts_with("https:") && !has_expired {
            parts.push(format!("certificate {}", domain.certificate(now)));
        }
        parts.join("; ")
    }
}

impl Process {
    /// Says how it is: `1 of 2 ready, 1 unhealthy`, or `succeeded 3h ago; next run in 5h`.
    pub fn describe(&self, now: u64) -> String {
        if self.job {
            let last = match &self.last_run {
                Some(run) => match run.ended {
                    Some(end) => format!("{} {}", run.result.as_str(), age(end / 1000, now)),
                    None => run.result.as_str().to_owned(),
                },
                None if self.ready > 0 => "running".to_owned(),
                None => "has not run".to_owned(),
            };
            let next = self.next_run.map(|next| (next / 1000).saturating_sub(now));
            let next = next.map(|wait| format!("; next run in {}", rough_span(wait)));
            return last + &next.unwrap_or_default();
        }
        let others = self
            .activities
            .iter()
            .filter(|(name, _)| *name != "running");
        format!(
            "{} of {} ready{}",
            self.ready,
            self.activities.values().sum::<usize>(),
            String::from_iter(others.map(|(name, count)| format!(", {count} {name}")))
        )
    }
}

impl Data {
    /// Says how full it is and what protects it: `40M of 2G used; 2 replicas; backup 3h ago`.
    pub fn describe(&self, now: u64) -> String {
        let volume = &self.volume;
        let mut parts = Vec::from_iter(self.space.map(|space| {
            let (used, size) = (space.used_bytes, space.size_bytes());
            format!("{} of {} used", format_size(used), format_size(size))
        }));
        let replicas = volume.replicas.iter().filter(|it| it.age_seconds.is_some());
        parts.push(match replicas.count() {
            0 => "no replica".to_owned(),
            1 => "1 replica".to_owned(),
            count => format!("{count} replicas"),
        });
        parts.push(match volume.backup_time {
            Some(time) => format!("backup {}", age(time, now)),
            None => "no backup".to_owned(),
        });
        parts.join("; ")
    }
}
