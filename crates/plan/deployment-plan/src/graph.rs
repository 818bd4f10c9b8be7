//! Directed graphs whose nodes are numbers.

/// A directed graph.
#[derive(Debug, Clone)]
pub(crate) struct Graph {
    /// For each node, the nodes to which its edges lead.
    pub(crate) edges: Vec<Vec<usize>>,
}

impl Graph {
    pub(crate) fn new(nodes: usize) -> Self {
        Graph {
            edges: vec![Vec::new(); nodes],
        }
    }

    pub(crate) fn add(&mut self, from: usize, to: usize) {
        if from != to && self.edges[from].last() != Some(&to) {
            self.edges[from].push(to);
        }
    }

    /// Puts two nodes into the same component.
    pub(crate) fn join(&mut self, first: usize, second: usize) {
        self.add(first, second);
        self.add(second, first);
    }

    /// The strongly connected components, by Kosaraju's algorithm. Each comes after those to which
    /// its edges lead.
    pub(crate) fn components(&self) -> Vec<Vec<usize>> {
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
pub(crate) fn component_indices(components: &[Vec<usize>], nodes: usize) -> Vec<usize> {
    let mut indices = vec![0; nodes];
    for (index, component) in components.iter().enumerate() {
        component.iter().for_each(|node| indices[*node] = index);
    }
    indices
}
