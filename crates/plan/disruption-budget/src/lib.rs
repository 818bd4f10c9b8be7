//! Decides whether a planned stop may happen now.
//!
//! Updates, restarts, rollbacks, renames, moves, evictions, drains and reboots all ask
//! [`DisruptionBudget::may_stop`]. It reads the records of all operations, so an instance that one
//! of them is about to stop does not count as ready for another. The leader writes each plan before
//! it makes the next one.
//!
//! The budget never lets the last ready instance of a service stop while another one could become
//! ready. `MinReady=` asks for more. A machine that shuts down and a unit that an operator stops do
//! not ask the budget.
//!
//! | file | question |
//! |---|---|
//! | `cause` | What stops a unit, and has the operator overridden the budget? |
//! | `dependencies` | Which other units does systemd stop with it? |
//! | `instances` | Which instances does a service have, and can the service count on them? |
//! | `jobs` | Which job must end before its machine reboots? |
//! | `wait` | What does a stop wait for, and for how long? |
//! | `turns`, `timers` | Which stops has this plan admitted, and which have waited long enough? |
//!
//! The crate is pure: no clock, no randomness, no I/O. Its tests are the scenarios named
//! `last-ready*.txt` of `scheduler` and `operations`.

mod cause;
mod dependencies;
mod instances;
mod jobs;
mod timers;
mod turns;
mod wait;

use std::collections::BTreeSet;

use model::{Cluster, MachineId, Readiness, Rollout};
use unitfile::UnitName;

pub use cause::Cause;
use instances::{Instance, Instances, Planned, Stops};
pub use timers::Timers;
pub use turns::Turns;
pub use wait::Wait;

/// The records on which stops are decided.
#[derive(Clone, Copy)]
pub struct DisruptionBudget<'a> {
    cluster: &'a Cluster,
    planned: Planned<'a>,
    admitted: Option<&'a Stops>,
}

impl<'a> DisruptionBudget<'a> {
    /// The budget for the records as they are.
    pub fn new(cluster: &'a Cluster) -> Self {
        DisruptionBudget::with_plan(cluster, &|_| None)
    }

    /// The budget for a plan in the making. `planned` returns the readiness that a unit has after
    /// the plan, if the plan changes it.
    pub fn with_plan(cluster: &'a Cluster, planned: Planned<'a>) -> Self {
        DisruptionBudget {
            cluster,
            planned,
            admitted: None,
        }
    }

    /// Decides whether these units of a machine may stop now, all at the same time and together
    /// with the units that depend on them.
    ///
    /// # Errors
    /// What the stop waits for.
    pub fn may_stop(
        self,
        machine: &MachineId,
        units: &[&UnitName],
        cause: Cause<'_>,
    ) -> Result<(), Wait> {
        if !cause.is_forced(self.cluster, machine, units) {
            self.check_services(machine, units, cause)?;
        }
        match cause {
            Cause::Reboot { waited } => jobs::let_jobs_end(self.cluster, machine, waited),
            // the machine itself lets a job end before it replaces or removes the unit
            _ => Ok(()),
        }
    }

    /// Checks that each service which loses a ready instance keeps enough others. If web@1 and
    /// web@2 stop together, neither counts as the remaining instance for the other.
    fn check_services(
        self,
        machine: &MachineId,
        units: &[&UnitName],
        cause: Cause<'_>,
    ) -> Result<(), Wait> {
        let instances = Instances {
            cluster: self.cluster,
            planned: self.planned,
            admitted: self.admitted,
            cause,
        };
        let stopping = dependencies::with_dependents(self.cluster, machine, units);
        let mut checked_services = BTreeSet::new();
        for &unit in &stopping {
            if !instances.is_lost_by_stop(unit, machine) {
                continue;
            }
            // `MoveOrder=start-first` does not replace a unit that only stops as a dependent
            let is_replaced_first = instances.starts_first(unit) && units.contains(&unit);
            if is_replaced_first {
                continue;
            }
            let is_first_of_service = checked_services.insert(Rollout::service(unit));
            if !is_first_of_service {
                continue;
            }
            let remaining = instances
                .beside(unit)
                .filter(|other| other.machine != Some(machine) || !stopping.contains(&other.unit));
            match self.min_ready(unit) {
                Some(min) => keep_min_ready(unit, remaining, min)?,
                None => keep_one_ready(unit, remaining, instances)?,
            }
        }
        Ok(())
    }

    fn min_ready(self, unit: &UnitName) -> Option<usize> {
        let requirements = self.cluster.units.get(unit)?.requirements.as_ref()?;
        requirements.min_ready?.try_into().ok()
    }
}

/// Holds the stop of a ready unit until `min` other instances are ready, whether or not they can be.
fn keep_min_ready<'a>(
    unit: &UnitName,
    others: impl Iterator<Item = Instance<'a>>,
    min: usize,
) -> Result<(), Wait> {
    let (mut ready, mut starting) = (0, 0);
    for other in others {
        ready += usize::from(other.readiness == Readiness::Ready);
        starting += usize::from(other.readiness == Readiness::Starting);
        if ready >= min {
            return Ok(());
        }
    }
    Err(Wait::TooFewReady {
        unit: unit.clone(),
        min,
        ready,
        starting,
    })
}

/// Holds the stop of a ready unit if no other instance is ready, and one could become ready.
fn keep_one_ready<'a>(
    unit: &UnitName,
    others: impl Iterator<Item = Instance<'a>>,
    instances: Instances<'_>,
) -> Result<(), Wait> {
    // the instance that is most worth waiting for: a starting one ranks above one that is down
    let mut best = None;
    for other in others {
        if other.readiness == Readiness::Ready {
            return Ok(());
        }
        best = best.max(Some((
            other.readiness,
            instances.time_to_start(&other),
            other.unit,
        )));
    }
    let last = unit.clone();
    match best {
        Some((Readiness::Starting, limit, other)) => {
            Err(Wait::InstanceStarting { last, other, limit })
        }
        Some((Readiness::Down, _, other)) => Err(Wait::InstanceDown { last, other }),
        _ => Ok(()),
    }
}
