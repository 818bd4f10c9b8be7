//! The simulated network: one link between each machine and the store.

mod connection;
mod link;

pub(crate) use link::{Link, LinkState};
