//! The order in which to write many starts and stops.
//!
//! A transaction holds about 60 units, so a machine may act on the first part of a batch before it knows
//! the second. systemd orders only the jobs that it has. If `app` has `After=db`, the start of `db` must
//! therefore be written no later than that of `app`, and the stop of `app` no later than that of `db`.

use std::collections::BTreeMap;

use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::DesiredState;
use crate::graph::Graph;

/// A write that gives a unit a desired state.
pub struct Transition<'a> {
    /// The unit.
    pub unit: &'a UnitName,
    /// Its file, if that is known.
    pub file: Option<&'a UnitFile>,
    /// Its next state.
    pub desired: DesiredState,
}

/// Returns the units that an option such as `After=` names. As in systemd, a template stands for its
/// instance with the name of `unit`: in `app@1.service`, `db@.service` means `db@1.service`.
pub fn named_units(unit: &UnitName, file: &UnitFile, section: &str, option: &str) -> Vec<UnitName> {
    let instance = if unit.template().is_some() {
        "@%i."
    } else {
        "@%p."
    };
    let words = file.values(section, option).flat_map(str::split_whitespace);
    let names = words.map(|word| expand_specifiers(&word.replace("@.", instance), unit));
    Vec::from_iter(names.filter_map(|name| UnitName::parse(&name).ok()))
}

impl Transition<'_> {
    fn named(&self, section: &str, option: &str) -> impl Iterator<Item = UnitName> {
        let named = |file| named_units(self.unit, file, section, option);
        self.file.map(named).into_iter().flatten()
    }
}

/// Returns a key for each transition, by which a stable sort puts them in order. It is 0 for a unit that
/// comes after no other.
///
/// If `app` has `After=db`, `db` has the rank 0. `app` has 1 if it starts, and -1 if it stops.
/// Units in a cycle have the same depth.
pub fn ranks(transitions: &[Transition<'_>]) -> Vec<isize> {
    let graph = predecessors(transitions);
    let mut depths = vec![0; transitions.len()];
    // each component comes after its predecessors, so their depths are already known
    for component in graph.components() {
        let earlier = component.iter().flat_map(|&node| &graph.edges[node]);
        let depth = earlier.map(|&node| depths[node] + 1).max().unwrap_or(0);
        component.iter().for_each(|&node| depths[node] = depth);
    }
    let rank = |(transition, depth): (&Transition<'_>, isize)| match transition.desired {
        DesiredState::Launched => depth,
        _ => -depth,
    };
    transitions.iter().zip(depths).map(rank).collect()
}

/// Sorts items by their [`ranks`].
pub fn sorted<T>(items: Vec<T>, ranks: Vec<isize>) -> Vec<T> {
    let mut ranked = Vec::from_iter(ranks.into_iter().zip(items));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}

/// The edges lead from each unit to those that start before it.
fn predecessors(transitions: &[Transition<'_>]) -> Graph {
    let mut nodes = BTreeMap::new();
    for (node, transition) in transitions.iter().enumerate() {
        nodes.extend(
            transition
                .named("Install", "Alias")
                .map(|alias| (alias, node)),
        );
        nodes.insert(transition.unit.clone(), node);
    }
    let mut graph = Graph::new(transitions.len());
    for (node, transition) in transitions.iter().enumerate() {
        let named = |option| {
            transition
                .named("Unit", option)
                .filter_map(|name| nodes.get(&name).copied())
        };
        named("After").for_each(|earlier| graph.add(node, earlier));
        named("Before").for_each(|later| graph.add(later, node));
    }
    graph
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_unit_is_written_after_those_that_it_waits_for() {
        let units = [
            ("app@1.service", "After=db@.service network.target"),
            ("db@1.service", ""),
            ("other.service", "[Install]\nAlias=first.service"),
            (
                "prepare.service",
                "Before=db@1.service\nAfter=first.service",
            ),
        ]
        .map(|(name, line)| {
            let file = UnitFile::parse(format!("[Unit]\n{line}\n").as_bytes());
            (UnitName::parse(name).unwrap(), file.unwrap())
        });
        let ranks_for = |desired| {
            ranks(&units.each_ref().map(|(unit, file)| Transition {
                unit,
                file: Some(file),
                desired,
            }))
        };
        assert_eq!(ranks_for(DesiredState::Launched), [3, 2, 0, 1]);
        assert_eq!(ranks_for(DesiredState::Loaded), [-3, -2, 0, -1]);
    }
}
