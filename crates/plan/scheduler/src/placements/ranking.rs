//! Machines in order of load, for each selector that units have.
//!
//! Without it every unit would have to look at every machine.
//!
//! A *selector* is what a unit requires and prefers of a machine's metadata. The machines that meet
//! its requirements are its *pool*, which is divided into groups that it prefers equally. With
//! `MachineMetadata=disk=ssd` and `Spread=zone`, the pool has the machines with an SSD, in one
//! group for each zone.

use std::collections::BTreeMap;

use model::MachineId;
use model::requirements::MachineSelector;

use crate::snapshot::{MachineKey, Metadata, SelectorKey, Snapshot};

/// The machines that meet each selector.
#[derive(Default)]
pub(super) struct Ranking {
    /// By selector.
    pools: Vec<Pool>,
    /// By machine; `None` for machines that are not offered to units.
    machines: Vec<Option<RankedMachine>>,
}

/// The machines that meet one selector.
#[derive(Default)]
struct Pool {
    groups: Vec<RankedGroup>,
    /// The index in `groups` for each combination of traits.
    positions: BTreeMap<MachineTraits, usize>,
}

/// Machines that a selector's preferences cannot tell apart.
pub(crate) struct RankedGroup {
    pub(crate) traits: MachineTraits,
    /// The least loaded first.
    pub(crate) machines: BTreeMap<LoadRank, MachineKey>,
}

/// What a selector's preferences see of a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MachineTraits {
    /// The weights of `Avoid=` that apply, less those of `Prefer=`.
    pub(crate) penalty: i32,
    /// The machine's values of the keys in `Spread=`; empty for a missing key.
    pub(crate) spread_values: Vec<String>,
}

impl MachineTraits {
    pub(crate) fn new(selector: &MachineSelector, metadata: &Metadata) -> Self {
        MachineTraits {
            penalty: selector.preference_cost(metadata),
            spread_values: selector.spread_values(metadata),
        }
    }
}

/// Orders machines by load, then by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoadRank {
    load: u32,
    /// The start of the id, which nearly always decides and needs no pointer to be followed.
    id_start: u128,
    id: MachineId,
}

impl LoadRank {
    pub(crate) fn new(load: u32, id: &MachineId) -> Self {
        let mut start = [0; 16];
        let text = id.as_str().as_bytes();
        let length = text.len().min(start.len());
        start[..length].copy_from_slice(&text[..length]);
        LoadRank {
            load,
            id_start: u128::from_be_bytes(start),
            id: id.clone(),
        }
    }

    fn with_load(&self, load: u32) -> Self {
        LoadRank {
            load,
            ..self.clone()
        }
    }
}

struct RankedMachine {
    rank: LoadRank,
    /// The pools that the machine is in, each with the position of its group.
    groups: Vec<(SelectorKey, usize)>,
}

impl Ranking {
    pub(super) fn groups(&self, selector: SelectorKey) -> impl Iterator<Item = &RankedGroup> {
        self.pools
            .get(selector)
            .into_iter()
            .flat_map(|pool| &pool.groups)
    }

    pub(super) fn add_selector(&mut self, snapshot: &Snapshot, selector: SelectorKey) {
        *super::entry(&mut self.pools, selector) = Pool::default();
        let machines = self.machines.iter_mut().enumerate();
        for (machine, ranked) in machines {
            let Some(ranked) = ranked else {
                continue;
            };
            let Some(member) = &snapshot.machines[machine].member else {
                continue;
            };
            let pool = &mut self.pools[selector];
            let criteria = &snapshot.selectors[selector];
            if let Some(group) = pool.insert(criteria, &member.metadata, &ranked.rank, machine) {
                ranked.groups.push((selector, group));
            }
        }
    }

    pub(super) fn remove_selector(&mut self, selector: SelectorKey) {
        let pool = std::mem::take(&mut self.pools[selector]);
        for machine in pool.groups.iter().flat_map(|group| group.machines.values()) {
            if let Some(ranked) = &mut self.machines[*machine] {
                ranked.groups.retain(|&(other, _)| other != selector);
            }
        }
    }

    /// Adds a member to the pool of every selector that it meets.
    pub(super) fn add_machine(&mut self, snapshot: &Snapshot, machine: MachineKey, load: u32) {
        let Some(member) = &snapshot.machines[machine].member else {
            return;
        };
        let rank = LoadRank::new(load, &snapshot.machines[machine].id);
        let mut groups = Vec::new();
        for (key, selector) in snapshot.selectors.iter() {
            let pool = super::entry(&mut self.pools, key);
            let group = pool.insert(selector, &member.metadata, &rank, machine);
            groups.extend(group.map(|group| (key, group)));
        }
        *super::entry(&mut self.machines, machine) = Some(RankedMachine { rank, groups });
    }

    pub(super) fn remove_machine(&mut self, machine: MachineKey) {
        let Some(ranked) = self.machines.get_mut(machine).and_then(Option::take) else {
            return;
        };
        for (selector, group) in ranked.groups {
            self.pools[selector].groups[group]
                .machines
                .remove(&ranked.rank);
        }
    }

    /// Moves a machine to the place that its load gives it.
    pub(super) fn update(&mut self, machine: MachineKey, load: u32) {
        let Some(Some(ranked)) = self.machines.get_mut(machine) else {
            return;
        };
        let rank = ranked.rank.with_load(load);
        for &(selector, group) in &ranked.groups {
            let machines = &mut self.pools[selector].groups[group].machines;
            machines.remove(&ranked.rank);
            machines.insert(rank.clone(), machine);
        }
        ranked.rank = rank;
    }
}

impl Pool {
    /// Adds a machine, and returns the position of its group; none if it does not meet the
    /// selector.
    fn insert(
        &mut self,
        selector: &MachineSelector,
        metadata: &Metadata,
        rank: &LoadRank,
        machine: MachineKey,
    ) -> Option<usize> {
        if !selector.matches(metadata) {
            return None;
        }
        let traits = MachineTraits::new(selector, metadata);
        let next = self.groups.len();
        let position = *self.positions.entry(traits.clone()).or_insert(next);
        if position == next {
            self.groups.push(RankedGroup {
                traits,
                machines: BTreeMap::new(),
            });
        }
        self.groups[position].machines.insert(rank.clone(), machine);
        Some(position)
    }
}
