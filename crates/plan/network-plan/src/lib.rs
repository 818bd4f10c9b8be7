//! Decides what one machine has in the cluster's [network](model::network).
//!
//! | file | decides |
//! |---|---|
//! | `mesh` | the input; whether a route collides with it, and whether the records have lost it |
//! | `paths` | which members answer through the network |
//! | `tunnels` | WireGuard's peers: their addresses, endpoints and relays |
//! | `host` | whose a socket is, and which bridges are for containers |
//! | `owners` | which ports have kept their owners while fleetd is down |
//! | `filter` | the table of nftables |
//!
//! The crate has no clock, no randomness and no I/O.

mod filter;
mod host;
mod mesh;
mod owners;
mod paths;
mod tunnels;

pub use filter::filter;
pub use host::{Bridge, Host, Listener, Owner, Protocol};
pub use mesh::{Holders, Mesh, Remote};
pub use owners::PortOwners;
pub use paths::{PathState, Paths};
pub use tunnels::{Tunnel, TunnelChange, Tunnels, tunnel_changes};
