//! The jobs that follow from dependencies: those of a transaction, and those after a unit has
//! changed by itself.

use std::collections::BTreeSet;

use systemd::SystemdError;
use unitfile::UnitName;

use super::Manager;
use super::jobs::JobType;
use crate::definition::Dependency::{self, After, BindsTo, PartOf, Requires, Requisite, Wants};
use crate::disk::LoadState;
use crate::unit::State;
use crate::{no_such_unit, refused};

/// A unit stops and restarts with the units on which it has such a dependency.
pub(crate) const STOPS_WITH: [Dependency; 4] = [Requires, Requisite, BindsTo, PartOf];

type Transaction = BTreeSet<(UnitName, JobType)>;

impl Manager {
    /// Queues a job, and the jobs that it needs. Each replaces a conflicting one.
    pub(crate) fn enqueue(&mut self, name: &UnitName, job: JobType) -> Result<(), SystemdError> {
        let anchor = (name.clone(), job);
        let mut possible = Transaction::new();
        self.add_to_transaction(&anchor, &mut possible)?;
        // a job that would change nothing is dropped, and so are the jobs that only it needs
        let (mut needed, mut open) = (Transaction::from([anchor.clone()]), vec![anchor]);
        while let Some(next) = open.pop() {
            for (other, _) in self.pulled_in(&next) {
                let has_effect = |it: &(UnitName, JobType)| it.0 == other.0 && self.has_effect(it);
                if possible.contains(&other)
                    && possible.iter().any(has_effect)
                    && needed.insert(other.clone())
                {
                    open.push(other);
                }
            }
        }
        for (name, job) in needed {
            self.install_job(&name, job);
        }
        Ok(())
    }

    /// Adds a job and, recursively, the jobs that it pulls in. Fails if a required job other than a
    /// stop is for a unit that cannot be loaded.
    fn add_to_transaction(
        &mut self,
        job: &(UnitName, JobType),
        transaction: &mut Transaction,
    ) -> Result<(), SystemdError> {
        let (name, job_type) = job;
        if *job_type != JobType::Stop {
            self.check_loaded(name)?;
        }
        if transaction.insert(job.clone()) {
            for (other, is_required) in self.pulled_in(job) {
                let added = self.add_to_transaction(&other, transaction);
                if is_required {
                    added?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn check_loaded(&mut self, name: &UnitName) -> Result<(), SystemdError> {
        match self.look_up(name) {
            LoadState::Loaded => Ok(()),
            LoadState::NotFound => Err(no_such_unit(name)),
            LoadState::BadSetting => Err(refused(
                "BadUnitSetting",
                format!("Unit {name} has a bad unit file setting."),
            )),
        }
    }

    /// Returns the jobs that a job asks for, and whether it is refused without them.
    fn pulled_in(&self, (name, job): &(UnitName, JobType)) -> Vec<((UnitName, JobType), bool)> {
        let mut jobs = Vec::new();
        let mut add = |units: Vec<UnitName>, job, is_required| {
            jobs.extend(units.into_iter().map(|unit| ((unit, job), is_required)));
        };
        if matches!(job, JobType::Start | JobType::Restart) {
            let named = |kinds: &[Dependency]| self.dependencies(name, kinds);
            add(named(&[Requires, BindsTo]), JobType::Start, true);
            add(named(&[Wants]), JobType::Start, false);
            add(named(&[Requisite]), JobType::VerifyActive, true);
        }
        if matches!(job, JobType::Stop | JobType::Restart) {
            let mut dependents = self.dependents(name, &STOPS_WITH);
            dependents
                .retain(|it| *job == JobType::Stop || self.state(it).is_active_or_activating());
            add(dependents, *job, true);
        }
        jobs
    }

    fn has_effect(&self, (name, job): &(UnitName, JobType)) -> bool {
        let is_redundant = match job {
            JobType::Start | JobType::VerifyActive => self.state(name).is_active(),
            JobType::Stop => self.state(name).is_down(),
            JobType::Restart => false,
        };
        !is_redundant || self.jobs.conflicts(name, *job)
    }

    /// Starts or stops the units that go with one whose state has changed without a job.
    pub(crate) fn propagate_unexpected_change(&mut self, name: &UnitName, old: State, new: State) {
        let (mut units, job) = if old.is_down() && new.is_active_or_activating() {
            let mut needed = self.dependencies(name, &[Requires, BindsTo, Wants]);
            let earlier = self.dependencies(name, &[After]);
            needed.retain(|unit| !earlier.contains(unit));
            (needed, JobType::Start)
        } else if old.is_active_or_activating() && !new.is_active_or_activating() {
            (self.dependents(name, &[BindsTo]), JobType::Stop)
        } else {
            return;
        };
        // stop only the units that are up, and start only the others
        units.retain(|unit| self.state(unit).is_active_or_activating() == (job == JobType::Stop));
        for unit in units {
            // systemd only logs it
            let _ = self.enqueue(&unit, job);
        }
    }

    /// Stops the active units that are bound to one that is down (`BindsTo=`), or that no other one
    /// needs (`StopWhenUnneeded=`). Returns whether there are any.
    pub(crate) fn stop_unsupported_units(&mut self) -> bool {
        let is_idle = |name: &UnitName| self.state(name).is_down() && !self.jobs.has(name);
        let mut unsupported = Vec::new();
        for (name, unit) in &self.units {
            let definition = &unit.loaded.definition;
            let mut dependencies = definition.dependencies.iter();
            let is_unbound = dependencies.any(|(kind, other)| *kind == BindsTo && is_idle(other));
            let users = || self.dependents(name, &[Requires, Requisite, BindsTo, Wants]);
            let is_unneeded = definition.stop_when_unneeded && users().iter().all(is_idle);
            if (is_unbound || is_unneeded) && unit.state.is_active() && !self.jobs.has(name) {
                unsupported.push(name.clone());
            }
        }
        for name in &unsupported {
            // a stop is never refused
            let _ = self.enqueue(name, JobType::Stop);
        }
        !unsupported.is_empty()
    }
}
