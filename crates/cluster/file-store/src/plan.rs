//! What a machine publishes, fetches and deletes, and which machines it asks for contents.
//!
//! Every machine evaluates the same rules on the same records, so they agree without talking to
//! each other. This module has no clock and no I/O.
//!
//! A *manifest* lists the shipped files of a unit, and a *content* is the bytes of one file. A
//! machine that has a manifest and all its contents has a *copy*, and is a *holder*. A manifest is
//! *named* while a unit file refers to it. It is *needed* while it is named, or reserved for an
//! upload on any machine.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::MachineId;
use model::content::{Copies, CopyRecord, Digest, SMALL_CLUSTER};

use crate::Holding;

/// How long a manifest is kept at least after it was last needed. The unit file that names it may
/// be on its way: unit files and copies arrive through different watches.
pub const GRACE: Duration = Duration::from_secs(60);

/// How long an unneeded manifest is kept without [`Local::was_named`], unless its space is needed.
/// An upload may be resumed, and lost records may be restored.
pub const ABANDONED: Duration = Duration::from_secs(24 * 3600);

/// A machine does not publish its copy beside this many others. Every machine receives every
/// record, and a global unit gives each of them a copy.
const MAX_PUBLISHED: usize = 8;

/// Only this many machines, the first by ID, take a copy for a zone that has none. The others then
/// need not watch all machines of a large cluster.
pub const ZONE_CANDIDATES: usize = 32;

/// What this machine knows about a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Local {
    /// What is on the disk; `None` if nothing is.
    pub holding: Option<Holding>,
    /// Whether a client of this machine is about to name the manifest in a unit file.
    pub reserved: bool,
    /// Why the last fetch has failed.
    pub problem: Option<String>,
    /// The time since the manifest was last needed, or since fleetd started.
    pub idle: Duration,
    /// Whether this fleetd has seen a unit file name the manifest, and the records were not
    /// restored lately. If no unit file names it any more, an operator has then given it up on
    /// purpose.
    pub was_named: bool,
}

/// What a machine decides on.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// This machine.
    pub machine: &'a MachineId,
    /// `store_voters=` of fleet.conf, which is also the number of copies in a large cluster.
    pub voters: usize,
    /// The records.
    pub copies: &'a Copies,
    /// The manifests that this machine knows.
    pub local: &'a BTreeMap<Digest, Local>,
    /// Whether an upload or a fetch waits for space.
    pub needs_space: bool,
}

/// What a machine does.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// All records that the machine should have.
    pub publish: BTreeMap<Digest, CopyRecord>,
    /// The manifests to get from other machines.
    pub fetch: BTreeSet<Digest>,
    /// The manifests to give up.
    pub delete: BTreeSet<Digest>,
    /// Whether the contents that no manifest lists may be deleted.
    pub sweep: bool,
}

impl Situation<'_> {
    /// Decides what this machine does.
    pub fn plan(&self) -> Plan {
        let ranking = self.ranking();
        let known = self.copies.records.keys().chain(self.local.keys());
        let mut plan = Plan {
            sweep: true,
            ..Plan::default()
        };
        for manifest in BTreeSet::from_iter(known) {
            let local = self.local.get(manifest).cloned().unwrap_or_default();
            if !local.reserved && !self.copies.is_needed(manifest) {
                if local.holding.is_some() && self.has_expired(&local) {
                    plan.delete.insert(*manifest);
                }
                continue;
            }
            let complete = local.holding == Some(Holding::Complete);
            // without any complete copy, the damaged ones may add up to one
            let repairs = local.holding.is_some() && self.is_missing_elsewhere(manifest);
            let fetches = !complete && (repairs || self.is_chosen(manifest, &ranking));
            if fetches {
                plan.fetch.insert(*manifest);
            }
            // Without the manifest, its contents look unused. Keep them for the fetch, unless their
            // space is needed.
            if fetches && local.holding == Some(Holding::NoManifest) && !self.needs_space {
                plan.sweep = false;
            }
            let record = CopyRecord {
                complete: complete && self.publishes_copy(manifest),
                reserved: local.reserved,
                problem: local.problem.filter(|_| fetches),
            };
            if record != CopyRecord::default() {
                plan.publish.insert(*manifest, record);
            }
        }
        plan
    }

    /// Whether a unit file names a manifest of which no other machine has a copy.
    fn is_missing_elsewhere(&self, manifest: &Digest) -> bool {
        let mut holders = self.copies.holders(manifest);
        self.copies.named.contains(manifest) && holders.all(|holder| holder == self.machine)
    }

    /// Whether a manifest that is no longer needed has been idle for long enough to be deleted.
    fn has_expired(&self, local: &Local) -> bool {
        let is_given_up = local.was_named || self.needs_space;
        local.idle >= if is_given_up { GRACE } else { ABANDONED }
    }

    /// The machines in the order in which they take missing copies. Those with the most copies come
    /// first: they have most contents of a new version already, and a new machine moves nothing.
    fn ranking(&self) -> Vec<&MachineId> {
        let mut held: BTreeMap<&MachineId, usize> = BTreeMap::new();
        for manifest in &self.copies.named {
            for machine in self.copies.holders(manifest) {
                *held.entry(machine).or_default() += 1;
            }
        }
        let mut machines = Vec::from_iter(&self.copies.machines);
        machines.sort_by_key(|machine| Reverse(held.get(machine)));
        machines
    }

    /// Whether this machine takes one of the missing copies. Zones without a copy are served first,
    /// and the rest follows the ranking.
    ///
    /// A machine whose fetch has failed still counts itself, but the others skip it. If one copy is
    /// missing and the ranking is m1, m2, then m1 fetches it. After m1 has failed, both try.
    fn is_chosen(&self, manifest: &Digest, ranking: &[&MachineId]) -> bool {
        let is_other = |machine: &&MachineId| *machine != self.machine;
        let mut records = self.copies.of(manifest);
        let has_source = records.any(|(machine, record)| record.complete && is_other(&machine));
        if !has_source {
            return false;
        }
        let holders: BTreeSet<_> = self.copies.holders(manifest).filter(is_other).collect();
        let failed: BTreeSet<_> = self
            .copies
            .problems(manifest)
            .map(|(machine, _)| machine)
            .collect();
        let missing = self.copies.desired(self.voters);
        let missing = missing.saturating_sub(holders.len());
        let is_candidate = |machine: &&MachineId| {
            let is_skipped = is_other(machine) && failed.contains(machine);
            !holders.contains(machine) && !is_skipped
        };
        let mut eligible = Vec::from_iter(ranking.iter().copied().filter(is_candidate));
        let mut chosen = self.take_for_zones(&holders, &mut eligible);
        let missing = missing.saturating_sub(chosen.len());
        chosen.extend(eligible.into_iter().take(missing));
        chosen.contains(&self.machine)
    }

    /// Removes and returns the first of the `candidates` in each zone without a copy, until as many
    /// zones are covered as there are voters. Only the first `ZONE_CANDIDATES` machines qualify.
    fn take_for_zones<'m>(
        &self,
        holders: &BTreeSet<&MachineId>,
        candidates: &mut Vec<&'m MachineId>,
    ) -> Vec<&'m MachineId> {
        let Copies {
            zones, machines, ..
        } = self.copies;
        let mut covered =
            BTreeSet::from_iter(holders.iter().filter_map(|holder| zones.get(*holder)));
        let first_excluded = machines.iter().nth(ZONE_CANDIDATES);
        let adds_zone = |machine: &mut &MachineId| {
            covered.len() < self.voters
                && first_excluded.is_none_or(|excluded| *machine < excluded)
                && zones.get(*machine).is_some_and(|zone| covered.insert(zone))
        };
        candidates.extract_if(.., adds_zone).collect()
    }

    fn publishes_copy(&self, manifest: &Digest) -> bool {
        let holders = Vec::from_iter(self.copies.holders(manifest));
        holders.len() < MAX_PUBLISHED || holders.contains(&self.machine)
    }
}

/// Returns how many machines, in the order of their IDs, must watch for missing copies even if they
/// have no files yet.
///
/// Machines without files are chosen in that order, so only the first few can get a turn. The
/// number leaves a reserve for machines that go down or whose fetches have failed.
pub fn candidates(copies: &Copies, voters: usize) -> usize {
    let records = copies.records.values().map(BTreeMap::len);
    2 * voters.max(SMALL_CLUSTER) + records.max().unwrap_or(0)
}

/// Whether a manifest has fewer complete copies than a large cluster maintains.
pub fn lacks_copies(copies: &Copies, voters: usize) -> bool {
    let mut manifests = copies.records.values();
    manifests.any(|records| records.values().filter(|record| record.complete).count() < voters)
}

/// The machines to ask for a manifest and its contents, in order. Each machine has its own order,
/// which spreads the load. Machines with incomplete copies come last: two damaged copies may add
/// up to a whole one.
pub fn sources(copies: &Copies, manifest: &Digest, machine: &MachineId) -> Vec<MachineId> {
    let has_any = |record: &CopyRecord| record.complete || record.problem.is_some();
    let records = copies.of(manifest);
    let mut sources =
        Vec::from_iter(records.filter(|(holder, record)| *holder != machine && has_any(record)));
    sources.sort_by_cached_key(|(source, record)| {
        let order = Digest::of(format!("{manifest}{machine}{source}").as_bytes());
        (!record.complete, order)
    });
    sources
        .into_iter()
        .map(|(holder, _)| holder.clone())
        .collect()
}

/// The machines to ask before a client sends contents: together with this machine, they have every
/// version that the cluster keeps. Empty if this machine has all of them.
pub fn sources_for_upload(copies: &Copies, machine: &MachineId) -> Vec<MachineId> {
    let mut asked = vec![machine];
    for manifest in copies.records.keys() {
        if !copies
            .holders(manifest)
            .any(|holder| asked.contains(&holder))
        {
            asked.extend(copies.holders(manifest).next());
        }
    }
    asked.into_iter().skip(1).cloned().collect()
}
