//! The cluster as the scheduler reads it: indexed, and read-only while a plan is made.
//!
//! Units, machines, patterns of unit names and machine selectors have keys, which are small numbers.
//! Only the [`cache`](crate::cache) updates a snapshot, between plans.

mod departures;
mod machine_set;
mod machines;
mod patterns;
mod replacement;
mod reports;
mod selectors;
mod spec;
mod units;
mod unusable_port;
mod update;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use model::MachineId;
use unitfile::{Hash, UnitName};

pub(crate) use unusable_port::UnusablePort;

pub(crate) use departures::{Departure, Departures};
pub use departures::{Retention, retention};
pub(crate) use machine_set::MachineSet;
pub(crate) use machines::{Machines, Member, Metadata};
pub(crate) use patterns::{Patterns, UnitPattern};
pub(crate) use selectors::Selectors;
pub(crate) use spec::SpecChange;
pub(crate) use units::{Spec, Unit, Units, WorkingCopy};
pub(crate) use update::UnitChange;

/// The key of a unit name in [`Snapshot::units`].
pub(crate) type UnitKey = usize;
/// The key of a machine in [`Snapshot::machines`].
pub(crate) type MachineKey = usize;
/// The key of a pattern in [`Snapshot::patterns`].
pub(crate) type PatternKey = usize;
/// The key of a machine selector in [`Snapshot::selectors`].
pub(crate) type SelectorKey = usize;

/// Everything that planning reads.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) units: Units,
    pub(crate) machines: Machines,
    pub(crate) patterns: Patterns,
    pub(crate) selectors: Selectors,
    pub(crate) departures: Departures,
    pub(crate) volumes: volumes::VolumeIndex,
    /// Units that run on every feasible machine.
    pub(crate) global_units: BTreeSet<UnitKey>,
    /// Units that failed on their target as often as `RescheduleAfter=` allows.
    pub(crate) failing_units: BTreeSet<UnitKey>,
    /// Services that have failed on their target, and that need a port, program, file or user which
    /// another machine might have.
    pub(crate) failed_services: BTreeSet<UnitKey>,
    /// Units whose `Condition...=` is not met on their target, and that may try another machine.
    pub(crate) skipped_units: BTreeSet<UnitKey>,
    /// Units with conditions that have run on their target, which `ran/<unit>` does not say yet.
    pub(crate) first_runs: BTreeSet<UnitKey>,
    /// The ports that units could not use after a move.
    pub(crate) unusable_ports: Vec<UnusablePort>,
    /// Units that have left machines which did not run them.
    pub(crate) units_with_failed_attempts: BTreeSet<UnitKey>,
    /// Units that machines have although no record assigns them there or orders their removal.
    pub(crate) unassigned_units: BTreeSet<UnitKey>,
    /// The machines that operators want units on (`fleetctl move`).
    pub(crate) move_requests: BTreeMap<UnitKey, MachineId>,
    /// The versions of global units that machines run during a rollout.
    pub(crate) rollout_versions: BTreeMap<UnitKey, BTreeMap<MachineId, Hash>>,
    /// The orders that single machines have for global units during a rollout.
    pub(crate) rollout_orders: BTreeMap<UnitKey, BTreeMap<MachineId, model::Order>>,
    /// Members that have not renewed their lease lately.
    pub(crate) unresponsive_machines: BTreeSet<MachineId>,
    /// Machines that were lost several times within minutes.
    pub(crate) unstable_machines: BTreeSet<MachineId>,
    /// Machines whose drain has succeeded. They may be thrown away, so no unit returns to them.
    pub(crate) drained_machines: BTreeSet<MachineId>,
    /// For each machine, the unit names that it refuses because it has a unit of its own with that
    /// name, each with the origin of that unit.
    pub(crate) own_units: BTreeMap<MachineKey, BTreeMap<UnitName, String>>,
    /// Machines that cannot write the unit file of some unit.
    pub(crate) machines_with_unwritable_units: BTreeSet<MachineKey>,
    /// Units with `Replaces=`.
    replacing_units: BTreeSet<UnitKey>,
    /// The sets of units that could evict one another in a circle through `Replaces=`.
    replacement_components: replacement::Components,
    /// Whether `replacement_components` must be computed again before units are placed.
    pub(crate) replacement_is_stale: bool,
}

impl Snapshot {
    /// The units that should run and that a pattern matches, in order of name.
    pub(crate) fn units_matching(&self, pattern: PatternKey) -> impl Iterator<Item = UnitKey> + '_ {
        self.units.matching(&self.patterns[pattern].pattern)
    }

    /// Why a unit stays assigned to a lost or leaving machine. `None` if it moves.
    pub(crate) fn retention(&self, unit: UnitKey, machine: MachineKey) -> Option<Retention> {
        let departure = self.departures.get(&self.machines[machine].id)?;
        let spec = self.units[unit].spec.as_ref()?;
        departure.retention(spec.requirements.as_deref(), self.departures.now)
    }

    /// Whether a machine was lost several times lately, or its fleetd is down. It gets only the
    /// units that no stable machine may run.
    pub(crate) fn is_unstable(&self, machine: MachineKey) -> bool {
        let machine = &self.machines[machine];
        self.unstable_machines.contains(&machine.id)
            || machine
                .member
                .as_ref()
                .is_some_and(|member| member.restarting)
    }

    pub(crate) fn is_drained(&self, machine: MachineKey) -> bool {
        self.drained_machines.contains(&self.machines[machine].id)
    }

    /// Units whose `MachineOf=all:` concerns a unit.
    pub(crate) fn followers_of_all(&self, unit: UnitKey) -> Vec<UnitKey> {
        let spec = self.units[unit].spec.as_ref();
        let matched_by = spec.map_or(&[][..], |spec| &spec.matched_by);
        let mut affected = Vec::new();
        for &pattern in matched_by {
            for &follower in &self.patterns[pattern].followers {
                let mut peers = self.units[follower].peers();
                if peers.any(|(key, peer)| peer.all && key == Some(pattern)) {
                    affected.push(follower);
                }
            }
        }
        affected
    }

    /// Whether `follower` names `unit` in its `MachineOf=`.
    pub(crate) fn follows(&self, follower: UnitKey, unit: UnitKey) -> bool {
        let mut patterns = self.units[follower]
            .peers()
            .filter_map(|(pattern, _)| pattern);
        follower != unit && patterns.any(|pattern| self.units[unit].is_matched_by(pattern))
    }
}
