//! Decides what changes in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use fleet::v2::UnitSummary;
use fleet::{DesiredState, requirements};
use unitfile::{UnitFile, UnitName};

use crate::DesiredUnit;
use crate::instances::instance_number;
use crate::{DirectoryError, UnitDirectory};

/// The difference between a directory and the cluster.
#[derive(Debug, Default)]
pub struct Plan {
    /// What happens to each unit that does not stay as it is, ordered by name.
    pub units: Vec<PlannedUnit>,
    /// The number of units that stay as they are.
    pub unchanged: usize,
}

/// A unit with what happens to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedUnit {
    /// The name of the unit.
    pub name: UnitName,
    /// The unit as the cluster has it; `None` if it is new.
    pub current: Option<UnitSummary>,
    /// What happens to it.
    pub change: Change,
}

/// What happens to a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// It is created or changed.
    Put(PutChange),
    /// It is destroyed: its template has fewer instances, as `Instances=` says.
    RemoveSurplus(u32),
    /// It is destroyed: the directory does not have it any more.
    Prune,
    /// Nothing: the directory does not have it any more, and `--prune` was not given.
    Keep,
}

/// A unit to create or to change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutChange {
    /// The unit file, unless the cluster has it.
    pub file: Option<UnitFile>,
    /// The desired state.
    pub state: DesiredState,
    /// Whether the unit is down although it should run, and is started again.
    pub is_retry: bool,
    /// Whether the unit is to belong to the set.
    pub in_set: bool,
    /// The timer, socket or path unit that starts it.
    pub started_by: Option<UnitName>,
}

/// How to treat units that are not as the directory has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanOptions<'a> {
    /// The name of the set.
    pub set: &'a str,
    /// Whether the operator has given the name of the set.
    pub is_set_given: bool,
    /// Whether to remove units of the set that the directory does not have any more.
    pub prune: bool,
    /// Whether to take over units of other sets.
    pub take_over: bool,
    /// Unit files of the cluster by hash. A unit keeps one that means the same as its new one.
    pub stored_files: &'a BTreeMap<String, UnitFile>,
}

/// Why a directory cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// A unit belongs to another set.
    #[error(
        "{unit} belongs to the set {other:?}, not to {set:?}: remove it from one of the directories, \
         or move it to {set:?} with --take-over"
    )]
    OtherSet {
        /// The unit.
        unit: UnitName,
        /// The set that it belongs to.
        other: String,
        /// The set that is applied.
        set: String,
    },
    /// The set has units, and the directory has none of them.
    #[error(
        "the set {set:?} has other units, such as {example}; choose another name with --set, or \
         confirm this one with --set {set:?}"
    )]
    ForeignSet {
        /// The set.
        set: String,
        /// One of its units.
        example: String,
    },
    /// The file of an instance and its drop-ins cannot be merged.
    #[error(transparent)]
    File(#[from] DirectoryError),
}

/// Plans what changes. `existing` are all units of the cluster.
///
/// # Errors
/// Everything that keeps the directory from being applied.
pub fn plan(
    directory: &UnitDirectory,
    desired: &BTreeMap<UnitName, DesiredUnit>,
    existing: Vec<UnitSummary>,
    options: PlanOptions<'_>,
) -> Result<Plan, Vec<PlanError>> {
    let mut planner = Planner {
        existing: existing.iter().map(|unit| unit.name.clone()).collect(),
        directory,
        desired,
        options,
        plan: Plan::default(),
        errors: Vec::new(),
    };
    planner.check_set(&existing);
    let mut remaining: BTreeSet<&UnitName> = desired.keys().collect();
    for unit in existing {
        // the cluster has no unit with an invalid name
        let Ok(name) = UnitName::parse(&unit.name) else {
            continue;
        };
        let change = match desired.get(&name) {
            Some(desired_unit) => {
                remaining.remove(&name);
                planner.change_desired(desired_unit, &unit)
            }
            None => planner.change_other(&name, &unit),
        };
        planner.add(name, Some(unit), change);
    }
    for name in remaining {
        let unit = &desired[name];
        let change = PutChange {
            file: Some(unit.file.clone()),
            state: unit.state,
            is_retry: false,
            in_set: true,
            started_by: unit.started_by.clone(),
        };
        planner.add(name.clone(), None, Some(Change::Put(change)));
    }
    let Planner {
        mut plan, errors, ..
    } = planner;
    plan.units.sort_by(|a, b| a.name.cmp(&b.name));
    if errors.is_empty() {
        Ok(plan)
    } else {
        Err(errors)
    }
}

struct Planner<'a> {
    /// The names of the units that the cluster has.
    existing: BTreeSet<String>,
    directory: &'a UnitDirectory,
    desired: &'a BTreeMap<UnitName, DesiredUnit>,
    options: PlanOptions<'a>,
    plan: Plan,
    errors: Vec<PlanError>,
}

impl Planner<'_> {
    /// Refuses a set that belongs to another directory: two directories may have the same name. The
    /// operator can confirm the name.
    fn check_set(&mut self, existing: &[UnitSummary]) {
        let set = self.options.set;
        let mut members = existing.iter().filter(|unit| unit.set == set).peekable();
        let example = members.peek().map(|unit| unit.name.clone());
        let is_familiar = members.any(|unit| self.desired.contains_key(unit.name.as_str()));
        if let Some(example) = example
            && !is_familiar
            && !self.options.is_set_given
        {
            let set = set.to_owned();
            self.errors.push(PlanError::ForeignSet { set, example });
        }
    }

    /// The change of a unit that the directory and the cluster have.
    fn change_desired(&mut self, unit: &DesiredUnit, current: &UnitSummary) -> Option<Change> {
        let set = self.options.set;
        if !current.set.is_empty() && current.set != set && !self.options.take_over {
            self.errors.push(PlanError::OtherSet {
                unit: unit.name.clone(),
                other: current.set.clone(),
                set: set.to_owned(),
            });
            return None;
        }
        let current_state: DesiredState = current.desired_state.known().unwrap_or_default();
        let has_file = self.has_file(current, &unit.file);
        let state = match unit.state {
            // it was started by hand; once it has finished, it is left to the unit that starts it
            DesiredState::Loaded
                if current.running && (has_file || self.may_restart_activated(unit)) =>
            {
                current_state.max(DesiredState::Loaded)
            }
            state => state,
        };
        let is_down = current.down || current.failed || current.is_pending();
        let is_retry =
            has_file && is_down && state == DesiredState::Launched && state == current_state;
        if has_file && state == current_state && current.set == set && !is_retry {
            return None;
        }
        Some(Change::Put(PutChange {
            file: (!has_file).then(|| unit.file.clone()),
            state,
            is_retry,
            in_set: true,
            started_by: unit.started_by.clone(),
        }))
    }

    /// Whether a running unit that another one starts may be restarted with its new file. A job must
    /// not run before its time, nor a service that has only now become one that another unit starts.
    fn may_restart_activated(&self, unit: &DesiredUnit) -> bool {
        let mut activating = unit.started_by.iter();
        !unit.kind().is_job()
            && activating.any(|activating| self.existing.contains(activating.as_str()))
    }

    /// The change of a unit that the directory does not describe by name.
    fn change_other(&mut self, name: &UnitName, current: &UnitSummary) -> Option<Change> {
        let is_member = current.set == self.options.set;
        if !is_member && !current.set.is_empty() {
            return None;
        }
        let template = name.template().and_then(|name| self.desired.get(&name));
        let count = template.and_then(|template| requirements::instances(&template.file));
        match (template, instance_number(name), count) {
            (Some(_), Some(_), Some(count)) if is_member => Some(Change::RemoveSurplus(count)),
            (Some(_), number, _) if !is_member || number.is_some() => {
                self.change_instance(name, current)
            }
            _ if !is_member => None,
            _ if self.options.prune => Some(Change::Prune),
            _ => Some(Change::Keep),
        }
    }

    /// The change of an instance that was started by hand or by `scale`: it gets the file of its
    /// template, and keeps its desired state and its set.
    fn change_instance(&mut self, name: &UnitName, current: &UnitSummary) -> Option<Change> {
        let file = match self.directory.unit_file(name) {
            Ok(file) => file?,
            Err(error) => {
                self.errors.push(error.into());
                return None;
            }
        };
        let is_changed = !self.has_file(current, &file);
        is_changed.then(|| {
            Change::Put(PutChange {
                file: Some(file),
                state: current.desired_state.known().unwrap_or_default(),
                is_retry: false,
                in_set: false,
                started_by: None,
            })
        })
    }

    fn add(&mut self, name: UnitName, current: Option<UnitSummary>, change: Option<Change>) {
        match change {
            Some(change) => self.plan.units.push(PlannedUnit {
                name,
                current,
                change,
            }),
            None if self.desired.contains_key(&name) => self.plan.unchanged += 1,
            None => {}
        }
    }

    /// Whether the cluster has this file for a unit, or one that means the same. A unit that is about
    /// to get another file in a rollout is submitted again.
    fn has_file(&self, unit: &UnitSummary, file: &UnitFile) -> bool {
        let stored = self.options.stored_files.get(&unit.hash);
        unit.next_hash.is_empty()
            && (unit.hash == file.hash().to_string()
                || stored.is_some_and(|stored| stored.means_the_same(file)))
    }
}
