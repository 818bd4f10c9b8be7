//! Which units may evict one another through `Replaces=`.
//!
//! Placing a unit may evict others: those that it replaces, and those whose `MachineOf=` follows an
//! evicted unit. Units that could evict one another in a circle would never come to rest, so they do
//! not replace one another at all. The circles are the strongly connected components of a graph of
//! units and patterns, in which each pattern stands once for all the units that it matches.
//!
//! For example, `a` has `Replaces=b`, `c` has `MachineOf=b` and `Replaces=a`. The edges a → b → c →
//! a form a circle, so neither `Replaces=` has an effect.

use std::collections::{BTreeMap, BTreeSet};

use model::graph::{Graph, component_indices, reachable};

use super::{PatternKey, Snapshot, UnitKey};

/// The component of each unit that takes part in replacing.
pub(super) type Components = BTreeMap<UnitKey, usize>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Unit(UnitKey),
    /// All units that the pattern matches.
    Matching(PatternKey),
    /// All units with the pattern in `MachineOf=`.
    Followers(PatternKey),
    /// All units with the pattern in `Replaces=`.
    Replacers(PatternKey),
}

impl Snapshot {
    /// Whether placing `winner` evicts `loser` from the same machine.
    pub(crate) fn replaces(&self, winner: UnitKey, loser: UnitKey) -> bool {
        let component = |unit: UnitKey| self.replacement_components.get(&unit);
        winner != loser
            && self.names_in_replaces(winner, loser)
            && component(winner) != component(loser)
    }

    fn names_in_replaces(&self, winner: UnitKey, loser: UnitKey) -> bool {
        let (winner, loser) = (&self.units[winner].spec, &self.units[loser].spec);
        match (winner, loser) {
            (Some(winner), Some(loser)) => {
                let mut patterns = winner.replaces.iter();
                patterns.any(|pattern| loser.matched_by.contains(pattern))
            }
            _ => false,
        }
    }

    /// The strongly connected components of all units that replacing units may evict.
    pub(super) fn find_replacement_components(&self) -> Components {
        let replacers = self.replacing_units.iter().copied().map(Node::Unit);
        let nodes = Vec::from_iter(reachable(replacers, |node| self.may_evict(node)));
        let edges = nodes.iter().map(|&node| {
            let evicted = self.may_evict(node).into_iter();
            evicted.flat_map(|key| nodes.binary_search(&key)).collect()
        });
        let graph = Graph {
            edges: edges.collect(),
        };
        let components = component_indices(&graph.components(), nodes.len());
        std::iter::zip(nodes, components)
            .filter_map(|(node, component)| match node {
                Node::Unit(unit) => Some((unit, component)),
                _ => None,
            })
            .collect()
    }

    /// Units whose replacing may change with `unit`, because a chain of evictions leads through it.
    pub(crate) fn related_by_replacement(&self, unit: UnitKey) -> BTreeSet<UnitKey> {
        if self.replacing_units.is_empty() {
            return BTreeSet::new();
        }
        let mut related = self.reachable(unit, |node| self.may_evict(node));
        related.extend(self.reachable(unit, |node| self.may_be_evicted_by(node)));
        related.retain(|&unit| self.takes_part_in_replacing(unit));
        related
    }

    /// The edges from a node. A unit leads to the units that it replaces, and to its own followers,
    /// which must leave when it is evicted. A pattern leads to the units that it stands for.
    fn may_evict(&self, node: Node) -> Vec<Node> {
        let Node::Unit(unit) = node else {
            return self.units_of(node);
        };
        let Some(spec) = &self.units[unit].spec else {
            return Vec::new();
        };
        let replaced = spec.replaces.iter().map(|&pattern| Node::Matching(pattern));
        let followers = spec
            .matched_by
            .iter()
            .filter(|&&pattern| !self.patterns[pattern].followers.is_empty())
            .map(|&pattern| Node::Followers(pattern));
        replaced.chain(followers).collect()
    }

    /// The reverse of [`may_evict`](Self::may_evict).
    fn may_be_evicted_by(&self, node: Node) -> Vec<Node> {
        let Node::Unit(unit) = node else {
            return self.units_of(node);
        };
        let Some(spec) = &self.units[unit].spec else {
            return Vec::new();
        };
        let followed = spec
            .peers
            .iter()
            .flatten()
            .map(|&pattern| Node::Matching(pattern));
        let replacers = spec
            .matched_by
            .iter()
            .filter(|&&pattern| !self.patterns[pattern].replacers.is_empty())
            .map(|&pattern| Node::Replacers(pattern));
        followed.chain(replacers).collect()
    }

    fn units_of(&self, node: Node) -> Vec<Node> {
        let units: Vec<UnitKey> = match node {
            Node::Unit(unit) => vec![unit],
            Node::Matching(pattern) => self.units_matching(pattern).collect(),
            Node::Followers(pattern) => self.patterns[pattern].followers.iter().copied().collect(),
            Node::Replacers(pattern) => self.patterns[pattern].replacers.iter().copied().collect(),
        };
        units.into_iter().map(Node::Unit).collect()
    }

    fn reachable(
        &self,
        start: UnitKey,
        successors: impl Fn(Node) -> Vec<Node>,
    ) -> BTreeSet<UnitKey> {
        reachable(successors(Node::Unit(start)), successors)
            .into_iter()
            .filter_map(|node| match node {
                Node::Unit(unit) => Some(unit),
                _ => None,
            })
            .collect()
    }

    fn takes_part_in_replacing(&self, unit: UnitKey) -> bool {
        self.units[unit].spec.as_ref().is_some_and(|spec| {
            let mut matched_by = spec.matched_by.iter();
            !spec.replaces.is_empty()
                || matched_by.any(|&pattern| !self.patterns[pattern].replacers.is_empty())
        })
    }
}
