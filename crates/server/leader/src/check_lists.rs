//! When the leader rewrites the lists of what the machines check. The crate `diagnosis` has their contents.
//!
//! All machines share one list with the needs of the units, such as programs and users. Each
//! machine also has a list of its own, mainly with the ports that it tries.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Cluster;
use model::condition::{Checker, Checks};

/// How long a need stays listed without a unit. A unit that is submitted again then waits for no check.
const KEEP_UNUSED: Duration = Duration::from_secs(600);

/// The lists of single machines depend on all units, so changes within this time share one update.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_UNIT: Duration = Duration::from_micros(200);

/// How long units with a new need wait for the machines to check it. A machine that answers later may get
/// such a unit, which then fails and moves on.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);

/// The lists to write, and with `None` those to delete.
pub(crate) type Changes = BTreeMap<Checker, Option<Checks>>;

#[derive(Default)]
pub(crate) struct CheckLists {
    /// When the shared list last had only needs that were in use.
    exact_at: Duration,
    /// The revision from which the lists of single machines were made, and their earliest next update.
    revision: i64,
    next_update: Duration,
}

impl CheckLists {
    /// The change to the list for all machines, which is due before new units are placed.
    pub(crate) fn shared(&mut self, cluster: &Cluster, now: Duration) -> Changes {
        let (wanted, present) = (
            diagnosis::shared_checks(cluster),
            cluster.checks.get(&Checker::All),
        );
        if Some(&wanted) == present {
            self.exact_at = now;
            return Changes::new();
        }
        let is_covered =
            present.is_some_and(|present| wanted.subjects.is_subset(&present.subjects));
        if is_covered && now < self.exact_at + KEEP_UNUSED {
            return Changes::new();
        }
        Changes::from([(Checker::All, Some(wanted))])
    }

    /// The changes to the lists of single machines, if an update is due.
    pub(crate) fn individual(&mut self, cluster: &Cluster, now: Duration) -> Changes {
        if self.due(cluster).is_none_or(|due| now < due) {
            return Changes::new();
        }
        let units = u32::try_from(cluster.units.len()).unwrap_or(u32::MAX);
        self.next_update = now + MIN_INTERVAL + INTERVAL_PER_UNIT * units;
        let present = cluster
            .checks
            .keys()
            .filter(|checker| **checker != Checker::All);
        let mut changes = Changes::from_iter(present.map(|checker| (checker.clone(), None)));
        let wanted = diagnosis::machine_checks(cluster, &|_| true).into_iter();
        changes.extend(wanted.map(|(id, checks)| (Checker::Machine(id), Some(checks))));
        changes.retain(|checker, wanted| cluster.checks.get(checker) != wanted.as_ref());
        // advance the revision only without changes; otherwise the next update finds out whether
        // the changes were written
        if changes.is_empty() {
            self.revision = cluster.revision;
        }
        changes
    }

    /// When [`individual`](Self::individual) has work; never while no record changes.
    pub(crate) fn due(&self, cluster: &Cluster) -> Option<Duration> {
        (cluster.revision != self.revision && !cluster.checks.is_empty())
            .then_some(self.next_update)
    }
}

/// Whether a machine has yet to check a need of a unit.
pub(crate) fn are_results_missing(cluster: &Cluster) -> bool {
    let mut machines = cluster.machines.keys();
    machines.any(|id| {
        cluster
            .needs
            .keys()
            .any(|subject| cluster.is_checking(id, subject))
    })
}
