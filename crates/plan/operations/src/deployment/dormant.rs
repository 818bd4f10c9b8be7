//! Spares a plan the groups that only wait for their units, so that its work follows the change.
//!
//! A deployment of 2,000 services has as many groups, and each unit reports several states. A group is
//! *dormant* if its check has found nothing but units that are not settled yet. It is checked again
//! when a record of one of its units changes, or when one of its timers reaches its limit.

use std::collections::{BTreeMap, BTreeSet};

use model::deployment::{Deployment, GroupState};
use model::{Cluster, Ending};
use unitfile::UnitName;

use super::layout::Layout;
use crate::observe::{Observer, Suspended};

/// The dormant groups of one deployment, each with its timers.
#[derive(Debug, Default)]
pub(super) struct Dormant(BTreeMap<usize, Suspended>);

/// The units and services whose records differ between two plans; none if any check may be affected.
pub(super) fn changed_names<'a>(
    previous: &'a Cluster,
    cluster: &'a Cluster,
) -> Option<BTreeSet<&'a UnitName>> {
    let mut files = cluster.files.changed_keys(&previous.files).into_iter();
    let has_lost_file = files.any(|hash| !cluster.files.contains_key(hash));
    if has_lost_file || !cluster.machines.is_same(&previous.machines) {
        return None;
    }
    let mut names = cluster.units.changed_keys(&previous.units);
    names.extend(cluster.unit_states.changed_keys(&previous.unit_states));
    names.extend(cluster.targets.changed_keys(&previous.targets));
    names.extend(cluster.ran_on.changed_keys(&previous.ran_on));
    names.extend(cluster.rollouts.changed_keys(&previous.rollouts));
    Some(names)
}

impl Dormant {
    /// Wakes the groups that need a check in this plan.
    pub(super) fn wake(
        &mut self,
        observer: &mut Observer<'_>,
        (deployment, layout): (&Deployment, &Layout),
        changed: Option<&BTreeSet<&UnitName>>,
    ) {
        let groups = changed.map(|names| {
            BTreeSet::from_iter(names.iter().filter_map(|name| layout.group_of(name)))
        });
        let now = observer.now();
        let is_due = |(group, timers): &(&usize, &Suspended)| {
            groups.as_ref().is_none_or(|groups| groups.contains(group))
                || deployment.groups.get(**group) != Some(&GroupState::Checking)
                || timers.next_limit().is_some_and(|limit| limit <= now)
        };
        let due = Vec::from_iter(self.0.iter().filter(is_due).map(|(group, _)| *group));
        for timers in due.iter().filter_map(|group| self.0.remove(group)) {
            observer.resume(timers);
        }
    }

    /// Wakes all groups. A deployment that replaces this one continues their timers.
    pub(super) fn wake_all(self, observer: &mut Observer<'_>) {
        self.0
            .into_values()
            .for_each(|timers| observer.resume(timers));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, group: usize) -> bool {
        self.0.contains_key(&group)
    }

    pub(super) fn insert(&mut self, group: usize, timers: Suspended) {
        self.0.insert(group, timers);
    }

    /// When the first group is due, if no record changes.
    pub(super) fn next_limit(&self) -> Option<std::time::Duration> {
        self.0.values().filter_map(Suspended::next_limit).min()
    }
}

/// Whether [`changed_names`] has all that the verdict about a unit depends on, unless the observer
/// asks the scheduler or the fronts.
pub(super) fn is_judged_alone(cluster: &Cluster, name: &UnitName) -> bool {
    let mut states = cluster.unit_states.get(name).into_iter().flatten();
    let is_local = |unit: &model::Unit| !unit.may_be_global();
    cluster.units.get(name).is_some_and(is_local)
        && !states.any(|(_, state)| matches!(state.ending, Some(Ending::DependencyStopped(_))))
}
