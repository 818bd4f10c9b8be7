//! Checks what clients saw against the guarantees of etcd. All of them are pure.

mod linearizability;
mod revisions;
mod watches;

pub(super) use linearizability::check_linearizability;
pub(super) use revisions::check_revisions;
pub(super) use watches::{WatchedChange, check_watch};
