//! How much better one feasible machine is than another.
//!
//! A *need* is a program, file, user or group that a unit expects on its machine. A unit's
//! *followers* name it in `MachineOf=`, and its *siblings* are the instances of its template.

use crate::feasible::View;
use crate::placements::{LoadRank, MachineTraits};
use crate::snapshot::{MachineKey, PatternKey, UnitKey};

/// The rank of a machine for a unit; the lowest wins. The fields are compared in order, so each
/// only breaks the ties of those above it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score {
    /// A machine on which something would fail comes last.
    pub(crate) failures: Failures,
    /// A machine on which another unit has an equal `Port=` comes after those with a free port.
    pub(crate) is_port_taken: bool,
    /// A machine that was lost several times within minutes comes after the stable ones.
    pub(crate) is_unstable: bool,
    /// What the unit's preferences say against the machine: `Prefer=`, `Avoid=`, `Spread=`,
    /// `AvoidUnits=`.
    pub(crate) penalty: i64,
    /// The number of the unit's siblings on the machine.
    pub(crate) siblings: u32,
    /// Among equals the least loaded machine wins, then the first by id.
    pub(crate) rank: LoadRank,
}

/// What would fail on a machine, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Failures {
    /// The machine lacks a need of the unit.
    pub(crate) unit: bool,
    /// A port of the unit is unusable there, or the machine lacks a need of a follower.
    pub(crate) port_or_follower: bool,
}

impl Failures {
    pub(crate) const NONE: Failures = Failures {
        unit: false,
        port_or_follower: false,
    };
}

impl View<'_> {
    pub(crate) fn score(self, unit: UnitKey, machine: MachineKey) -> Score {
        let id = &self.snapshot.machines[machine].id;
        Score {
            failures: self.snapshot.failures_on(unit, machine),
            is_port_taken: self.is_port_taken(unit, machine),
            is_unstable: self.snapshot.is_unstable(machine),
            penalty: self.penalty(unit, machine),
            siblings: self.siblings_on(unit, machine),
            rank: LoadRank::new(self.placements.load(machine), id),
        }
    }

    /// How many other instances of the unit's template a machine has.
    pub(crate) fn siblings_on(self, unit: UnitKey, machine: MachineKey) -> u32 {
        let entry = &self.snapshot.units[unit];
        let siblings = entry.spec.as_ref().and_then(|spec| spec.siblings);
        siblings.map_or(0, |siblings| {
            let all = self.placements.matches(siblings, machine).matching;
            all.saturating_sub(self.placements.is_on(unit, machine).into())
        })
    }

    /// The penalty of a machine that the unit is on already, which does not count the unit itself.
    pub(crate) fn penalty_in_place(self, unit: UnitKey, machine: MachineKey) -> i64 {
        self.penalty(unit, machine) - self.own_share_of_penalty(unit)
    }

    pub(crate) fn penalty(self, unit: UnitKey, machine: MachineKey) -> i64 {
        let requirements = self.snapshot.units[unit].requirements();
        let member = self.snapshot.machines[machine].member.as_ref();
        let traits = requirements.zip(member).map(|(requirements, member)| {
            MachineTraits::new(&requirements.selector, &member.metadata)
        });
        traits.map_or(0, |traits| self.traits_penalty(unit, &traits))
            + self.avoided_units_penalty(unit, machine)
    }

    /// The penalty of a machine from `Prefer=`, `Avoid=` and `Spread=`. Each key of `Spread=` adds
    /// its weight for every instance on a machine with the same value: with two instances in zone
    /// a, each machine of that zone gets twice the weight of `zone`.
    pub(crate) fn traits_penalty(self, unit: UnitKey, traits: &MachineTraits) -> i64 {
        let unit = &self.snapshot.units[unit];
        let siblings = unit.spec.as_ref().and_then(|spec| spec.siblings);
        let spread = siblings
            .zip(unit.requirements())
            .map(|(siblings, requirements)| {
                let keys = requirements.selector.spread.iter();
                keys.zip(&traits.spread_values)
                    .map(|((weight, key), value)| {
                        i64::from(*weight) * self.count_instances(siblings, key, value)
                    })
                    .sum::<i64>()
            });
        i64::from(traits.penalty) + spread.unwrap_or(0)
    }

    /// How many units of a pattern are on machines with this metadata.
    fn count_instances(self, siblings: PatternKey, key: &str, value: &str) -> i64 {
        let has_value = |machine: MachineKey| {
            let member = self.snapshot.machines[machine].member.as_ref();
            member
                .is_some_and(|member| member.metadata.get(key).map_or("", String::as_str) == value)
        };
        self.placements
            .machines_matching(siblings)
            .filter(|&(machine, _)| has_value(machine))
            .map(|(_, count)| i64::from(count))
            .sum()
    }

    pub(crate) fn avoided_units_penalty(self, unit: UnitKey, machine: MachineKey) -> i64 {
        let spec = self.snapshot.units[unit].spec.as_ref();
        let avoided = spec.map_or(&[][..], |spec| &spec.avoided_units);
        avoided
            .iter()
            .map(|&(weight, pattern)| {
                let matches = self.placements.matches(pattern, machine);
                i64::from(weight) * i64::from(matches.matching)
            })
            .sum()
    }

    /// What a placed unit adds to its own penalty, by being an instance of its template or a unit
    /// that it avoids.
    fn own_share_of_penalty(self, unit: UnitKey) -> i64 {
        let unit = &self.snapshot.units[unit];
        let Some((spec, requirements)) = unit.spec.as_ref().zip(unit.requirements()) else {
            return 0;
        };
        let is_own = |pattern: PatternKey| spec.matched_by.contains(&pattern);
        let spread: i32 = if spec.siblings.is_some_and(is_own) {
            requirements
                .selector
                .spread
                .iter()
                .map(|(weight, _)| *weight)
                .sum()
        } else {
            0
        };
        let avoided: i32 = spec
            .avoided_units
            .iter()
            .filter(|&&(_, pattern)| is_own(pattern))
            .map(|&(weight, _)| weight)
            .sum();
        i64::from(spread + avoided)
    }
}
