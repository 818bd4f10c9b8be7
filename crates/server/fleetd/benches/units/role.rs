//! The roles in the benchmark, each with its own thread.

/// A part of the cluster whose processor time and memory are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The benchmark itself.
    Bench,
    Store,
    Engine,
    Agents,
    Api,
}

impl Role {
    /// The name of the role's thread.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Bench => "bench",
            Role::Store => "store",
            Role::Engine => "engine",
            Role::Agents => "agents",
            Role::Api => "api",
        }
    }
}
