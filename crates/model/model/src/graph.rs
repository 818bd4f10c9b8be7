//! Directed graphs.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{UnitFile, UnitName};

use crate::glob;
use crate::requirements::ties;

/// A directed graph whose nodes are numbers.
#[derive(Debug, Clone)]
pub struct Graph {
    /// For each node, the nodes to which its edges lead.
    pub edges: Vec<Vec<usize>>,
}

impl Graph {
    /// A graph without edges.
    pub fn new(nodes: usize) -> Self {
        Graph {
            edges: vec![Vec::new(); nodes],
        }
    }

    /// The graph of the [`ties`] between versions of units, each with its node. `find` returns the node
    /// for the name of a unit.
    pub fn of_ties(
        nodes: usize,
        versions: &[(usize, &UnitName, &UnitFile)],
        find: impl Fn(&str) -> Option<usize>,
    ) -> Self {
        let mut graph = Graph::new(nodes);
        let mut patterns: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
        for &(node, unit, file) in versions {
            for tie in ties(unit, file) {
                if tie.is_pattern() {
                    patterns.entry(tie.name).or_default().insert(node);
                } else if let Some(other) = find(&tie.name) {
                    graph.add(node, other);
                }
            }
        }
        for (pattern, nodes) in patterns {
            let matches = versions
                .iter()
                .filter(|(_, unit, _)| glob::matches(&pattern, unit.as_str()));
            for (other, ..) in matches {
                nodes.iter().for_each(|node| graph.add(*node, *other));
            }
        }
        graph
    }

    /// For each node, a number that it shares with all nodes to which edges in any direction connect it.
    pub fn islands(&self) -> Vec<usize> {
        let mut undirected = Graph::new(self.edges.len());
        for (from, edges) in self.edges.iter().enumerate() {
            edges.iter().for_each(|to| undirected.join(from, *to));
        }
        component_indices(&undirected.components(), self.edges.len())
    }

    /// Adds an edge.
    pub fn add(&mut self, from: usize, to: usize) {
        if from != to && self.edges[from].last() != Some(&to) {
            self.edges[from].push(to);
        }
    }

    /// Puts two nodes into the same component.
    pub fn join(&mut self, first: usize, second: usize) {
        self.add(first, second);
        self.add(second, first);
    }

    /// The strongly connected components, by Kosaraju's algorithm. Each comes after those to which
    /// its edges lead.
    pub fn components(&self) -> Vec<Vec<usize>> {
        let mut reversed = Graph::new(self.edges.len());
        for (from, edges) in self.edges.iter().enumerate() {
            edges.iter().for_each(|to| reversed.add(*to, from));
        }
        let mut visited = vec![false; self.edges.len()];
        let nodes = (0..self.edges.len()).rev();
        let finished: Vec<usize> = nodes
            .flat_map(|node| reversed.post_order(node, &mut visited))
            .collect();
        visited.fill(false);
        let nodes = finished.into_iter().rev();
        nodes
            .map(|node| self.post_order(node, &mut visited))
            .filter(|component| !component.is_empty())
            .collect()
    }

    /// The unvisited nodes that `start` reaches, each after those that it reaches. Chains can be too
    /// long for recursion.
    fn post_order(&self, start: usize, visited: &mut [bool]) -> Vec<usize> {
        let (mut order, mut path) = (Vec::new(), Vec::new());
        if !std::mem::replace(&mut visited[start], true) {
            path.push((start, self.edges[start].iter()));
        }
        while let Some((node, edges)) = path.last_mut() {
            if let Some(&next) = edges.find(|next| !visited[**next]) {
                visited[next] = true;
                path.push((next, self.edges[next].iter()));
            } else {
                order.push(*node);
                path.pop();
            }
        }
        order
    }
}

/// For each of `nodes` nodes, the index of its component.
pub fn component_indices(components: &[Vec<usize>], nodes: usize) -> Vec<usize> {
    let mut indices = vec![0; nodes];
    for (index, component) in components.iter().enumerate() {
        component.iter().for_each(|node| indices[*node] = index);
    }
    indices
}

/// The `first` nodes, and all nodes to which `next` leads from them.
pub fn reachable<N: Ord + Copy, I: IntoIterator<Item = N>>(
    first: impl IntoIterator<Item = N>,
    next: impl Fn(N) -> I,
) -> BTreeSet<N> {
    let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(first));
    while let Some(node) = open.pop() {
        if found.insert(node) {
            open.extend(next(node));
        }
    }
    found
}
