//! The machines of a snapshot.
//!
//! A *subject* is something that a machine checks. One kind is a *need*: a program, file, user or
//! group that a unit expects there. A *protocol* is a number that stands for the features of a
//! release.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use model::address::Networks;
use model::condition::Subject;
use model::{Cordon, MachineId, Resources};
use slab::Slab;

use super::{MachineKey, UnitKey};

/// Every machine that is a member or that records still mention.
#[derive(Default)]
pub(crate) struct Machines {
    machines: Slab<Machine>,
    by_id: BTreeMap<MachineId, MachineKey>,
}

/// One machine.
pub(crate) struct Machine {
    pub(crate) id: MachineId,
    /// `None` if the machine is lost.
    pub(crate) member: Option<Member>,
    /// Units that the records assign to the machine, or that it has without an assignment.
    pub(crate) recorded_units: BTreeSet<UnitKey>,
    /// Units whose unit files the machine cannot write.
    pub(crate) unwritable_units: BTreeSet<UnitKey>,
    /// The needs of units that the machine has found.
    pub(crate) present: BTreeSet<Subject>,
    /// The needs that the machine lacks, each with the time until which the machine had it.
    pub(crate) missing: BTreeMap<Subject, u64>,
    /// The subjects that say on which ports its units listen.
    pub(crate) listeners: Vec<Subject>,
    /// Where other machines try its ports.
    pub(crate) address: Option<IpAddr>,
    /// How many units have a report of the machine.
    pub(super) reports: usize,
}

/// A machine's metadata as the scheduler sees it: its own, overlaid by what the API set.
pub(crate) type Metadata = BTreeMap<String, String>;

/// What a machine whose lease is alive says about itself, and what operators say about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) leaving: bool,
    /// Whether its fleetd is down, while its lease is kept.
    pub(crate) restarting: bool,
    pub(crate) is_witness: bool,
    pub(crate) cordon: Option<Cordon>,
    pub(crate) metadata: Metadata,
    pub(crate) capacity: Resources,
    /// The machine's release of fleetd, if this one cannot work with it.
    pub(crate) incompatible_release: Option<String>,
    pub(crate) networks: Networks,
    pub(crate) disconnected_networks: Networks,
    pub(crate) podman: Option<model::quadlet::PodmanVersion>,
    /// Addresses of its units for which the machine has lost the interface or its carrier.
    pub(crate) unusable_addresses: BTreeSet<IpAddr>,
    /// Why the cluster's network does not work on it.
    pub(crate) network_problem: Option<String>,
}

impl Machine {
    pub(crate) fn is_member(&self) -> bool {
        self.member.is_some()
    }

    pub(crate) fn is_witness(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_witness)
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.leaving)
    }

    /// Whether the machine is no member, and no unit's records or states mention it.
    pub(crate) fn is_unrecorded(&self) -> bool {
        self.member.is_none()
            && self.recorded_units.is_empty()
            && self.unwritable_units.is_empty()
            && self.reports == 0
    }

    pub(crate) fn cordon(&self) -> Option<&Cordon> {
        self.member.as_ref()?.cordon.as_ref()
    }
}

impl Machines {
    pub(crate) fn find(&self, id: &MachineId) -> Option<MachineKey> {
        self.by_id.get(id).copied()
    }

    pub(crate) fn contains(&self, machine: MachineKey) -> bool {
        self.machines.contains(machine)
    }

    /// Machines whose lease is alive, in order of id.
    pub(crate) fn members(&self) -> impl Iterator<Item = MachineKey> + '_ {
        let machines = self.by_id.values().copied();
        machines.filter(|&machine| self[machine].is_member())
    }

    /// Members whose id starts with `prefix`.
    pub(crate) fn members_with_prefix<'s>(
        &'s self,
        prefix: &'s str,
    ) -> impl Iterator<Item = MachineKey> + 's {
        let from_prefix = (Bound::Included(prefix), Bound::Unbounded);
        self.by_id
            .range::<str, _>(from_prefix)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
            .map(|(_, &machine)| machine)
            .filter(|&machine| self[machine].is_member())
    }

    /// These machines in order of id.
    pub(crate) fn sorted_by_id(
        &self,
        machines: impl IntoIterator<Item = MachineKey>,
    ) -> Vec<MachineKey> {
        let mut sorted: Vec<MachineKey> = machines.into_iter().collect();
        sorted.sort_by(|&a, &b| self[a].id.cmp(&self[b].id));
        sorted
    }

    /// The key of an id, which is added if it is new.
    pub(crate) fn find_or_add(&mut self, id: &MachineId) -> MachineKey {
        if let Some(&machine) = self.by_id.get(id) {
            return machine;
        }
        let machine = self.machines.insert(Machine {
            id: id.clone(),
            member: None,
            recorded_units: BTreeSet::new(),
            unwritable_units: BTreeSet::new(),
            present: BTreeSet::new(),
            missing: BTreeMap::new(),
            listeners: Vec::new(),
            address: None,
            reports: 0,
        });
        self.by_id.insert(id.clone(), machine);
        machine
    }

    pub(super) fn remove(&mut self, machine: MachineKey) {
        let removed = self.machines.remove(machine);
        self.by_id.remove(&removed.id);
    }

    pub(super) fn get_mut(&mut self, machine: MachineKey) -> &mut Machine {
        &mut self.machines[machine]
    }
}

impl std::ops::Index<MachineKey> for Machines {
    type Output = Machine;

    fn index(&self, machine: MachineKey) -> &Machine {
        &self.machines[machine]
    }
}
