//! What the cluster has said about an application.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{
    Deployment, DomainStatus, FrontStatus, Load, MachineUnitState, Problem, Timer, UnitRun,
    UnitStatus, Volume, VolumeState,
};
use model::Readiness;
use unitfile::UnitName;

use crate::catalog::{Catalog, Entry};
use crate::names::Target;

/// The lists of the API that serve all applications.
#[derive(Debug, Clone, Default)]
pub struct Lists {
    /// The units and the sets.
    pub catalog: Catalog,
    /// The status of each unit, by name.
    pub statuses: BTreeMap<String, UnitStatus>,
    /// The problems that the machines have found.
    pub problems: Vec<Problem>,
    /// The front and its domains.
    pub front: FrontStatus,
    /// The volumes.
    pub volumes: Vec<Volume>,
    /// The disks of the machines.
    pub load: Load,
    /// The last run of each job.
    pub runs: Vec<UnitRun>,
    /// The next times of the timers.
    pub timers: Vec<Timer>,
    /// Why a list is missing or incomplete, one sentence each.
    pub gaps: Vec<String>,
    /// The present time, in seconds since the Unix epoch.
    pub now: u64,
}

/// All that is known about one application.
#[derive(Debug, Clone)]
pub struct Facts<'a> {
    /// The lists of the cluster.
    pub lists: &'a Lists,
    /// The application, or the part of it that was asked about.
    pub target: Target,
    /// Its domains, with what a visitor gets.
    pub domains: Vec<DomainStatus>,
    /// The latest deployment of its set.
    pub deployment: Option<Deployment>,
    /// The last deployment that has succeeded, with its units. It says which units should run.
    pub last_success: Option<Deployment>,
    /// What the [suspects](Self::suspects) have logged lately, from old to new.
    pub logs: BTreeMap<UnitName, Vec<String>>,
    /// Why a fact is missing, one sentence each.
    pub gaps: Vec<String>,
}

impl<'a> Facts<'a> {
    /// Begins with what the lists say.
    pub fn new(lists: &'a Lists, target: Target) -> Self {
        let is_own = |domain: &&DomainStatus| {
            let mut units = target.units.iter();
            units.any(|unit| domain.units.contains_key(unit.name.as_str()))
        };
        let domains = lists.front.domains.iter().filter(is_own).cloned().collect();
        Facts {
            lists,
            target,
            domains,
            deployment: None,
            last_success: None,
            logs: BTreeMap::new(),
            gaps: Vec::new(),
        }
    }

    /// The set to which the units belong; empty if there is none.
    pub fn set(&self) -> &str {
        let of_units = self.target.units.first().map(|unit| unit.set.as_str());
        self.target.set().or(of_units).unwrap_or_default()
    }

    /// The services whose logs may explain a fault: those that are down or answer with errors, and the
    /// services that they need.
    pub fn suspects(&self) -> BTreeSet<&UnitName> {
        let is_down = |unit: &&Entry| {
            let mut states = self.states(unit).iter();
            unit.is_service() && states.any(|it| it.activity().readiness() == Readiness::Down)
        };
        let down = self.units().into_iter().filter(is_down);
        let failing = self.domains.iter().filter(|it| crate::causes::may_fail(it));
        let backends = failing.flat_map(|domain| self.backends(domain));
        self.with_needed(down.map(|unit| &unit.service).chain(backends))
    }

    /// Adds the services that these services need. Jobs are left out, because they have ended.
    pub(crate) fn with_needed<'b>(
        &'b self,
        services: impl IntoIterator<Item = &'b UnitName>,
    ) -> BTreeSet<&'b UnitName> {
        let catalog = &self.lists.catalog;
        let mut all = BTreeSet::from_iter(services);
        let mut needed = catalog.needed_by(all.iter().copied());
        needed.retain(|service| catalog.copies(service).any(|unit| !unit.kind.is_job()));
        all.extend(needed);
        all
    }

    /// The units of the application and those that they need, without templates.
    pub(crate) fn units(&self) -> Vec<&Entry> {
        let services = self.with_needed(self.target.services());
        let units = self.lists.catalog.units();
        units
            .filter(|unit| !unit.name.is_template() && services.contains(&unit.service))
            .collect()
    }

    /// The services behind a domain.
    pub(crate) fn backends(&self, domain: &DomainStatus) -> BTreeSet<&UnitName> {
        let units = self.target.units.iter();
        let serving = units.filter(|unit| domain.units.contains_key(unit.name.as_str()));
        serving.map(|unit| &unit.service).collect()
    }

    pub(crate) fn status(&self, unit: &Entry) -> Option<&UnitStatus> {
        self.lists.statuses.get(unit.name.as_str())
    }

    /// The states of a unit on the machines that should have it.
    pub(crate) fn states(&self, unit: &Entry) -> &[MachineUnitState] {
        let Some(status) = self.status(unit) else {
            return &[];
        };
        if status.global {
            return &status.states;
        }
        let mut states = status.states.iter();
        let own = states.find(|state| state.machine_id == status.machine_id);
        own.map(std::slice::from_ref).unwrap_or_default()
    }

    pub(crate) fn last_run(&self, unit: &Entry) -> Option<&UnitRun> {
        let mut runs = self.lists.runs.iter();
        runs.find(|run| run.unit == unit.name.as_str())
    }

    /// The volumes that the units use.
    pub(crate) fn volumes(&self) -> Vec<&Volume> {
        let names = BTreeSet::from_iter(self.units().into_iter().map(|it| it.name.as_str()));
        let volumes = self.lists.volumes.iter();
        volumes
            .filter(|volume| volume.state == VolumeState::InUse)
            .filter(|volume| volume.units.iter().any(|unit| names.contains(&**unit)))
            .collect()
    }

    /// The problems that name one of the units.
    pub(crate) fn problems(&self) -> Vec<&Problem> {
        let names = BTreeSet::from_iter(self.units().into_iter().map(|it| it.name.as_str()));
        let problems = self.lists.problems.iter();
        problems
            .filter(|problem| problem.units.iter().any(|unit| names.contains(&**unit)))
            .collect()
    }

    /// Whether a deployment is changing the units.
    pub(crate) fn is_deploying(&self) -> bool {
        self.deployment.as_ref().is_some_and(|it| !it.has_ended())
    }
}
