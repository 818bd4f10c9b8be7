//! Decides what one machine has in the cluster's [network](model::network).
//!
//! | file | decides |
//! |---|---|
//! | `mesh` | the input, and whether a route of the machine collides with it |
//! | `paths` | which members answer through the network |
//! | `tunnels` | WireGuard's peers: their addresses, endpoints and relays |
//! | `filter` | the table of nftables |
//!
//! The crate has no clock, no randomness and no I/O.

mod filter;
mod mesh;
mod paths;
mod tunnels;

pub use filter::{TABLE, filter};
pub use mesh::{Holders, Mesh, Remote};
pub use paths::{PathState, Paths};
pub use tunnels::{Tunnel, TunnelChange, Tunnels, tunnel_changes};
