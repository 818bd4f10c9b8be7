//! Serves the names of [`model::names`] on one machine.
//!
//! fleetd only writes the zone to a file. Processes of their own answer from it, on sockets that
//! belong to systemd, so queries depend neither on fleetd nor on a leader.
//!
//! ```text
//! systemd-resolved, other resolvers ─▶ fleet-names.socket     the zone; refuses other names
//! services that mention the names   ─▶ fleet-resolver.socket  the zone; forwards other names
//! ```
//!
//! A resolv.conf cannot name a port, and a socket on port 53 keeps other DNS servers from listening on
//! all addresses. The second socket therefore exists only on machines whose services need it.
//!
//! | module | runs in | |
//! |---|---|---|
//! | `units` | fleetd | installs the sockets and services |
//! | `publish` | fleetd | writes the zone after each change of the records, once the machine uses the names |
//! | `mounts` | fleetd | keeps the resolv.conf of services in step with the machine's |
//! | `server` | the services | receives queries over UDP and TCP |
//! | `reply` | the services | turns a query into its reply |
//! | `forward` | the services | asks the machine's name servers |
//! | `files`, `resolv_conf` | both | what they tell each other |

mod files;
mod forward;
mod mounts;
mod publish;
mod reply;
pub mod resolv_conf;
mod server;
mod stream;
mod units;

use std::net::{IpAddr, SocketAddr};

pub use files::NameFiles;
pub use forward::forward;
pub use mounts::follow_resolv_conf;
pub use publish::{publish_zone, wait_until_used};
pub use reply::{Query, Role, Transport};
pub use server::serve;
pub use units::NameUnits;

const LOOPBACK: IpAddr = IpAddr::V4(model::names::ADDRESS);

/// Where every machine answers for the zone.
pub const SERVER_ADDRESS: SocketAddr = SocketAddr::new(LOOPBACK, 7453);

/// Where services send all their queries.
pub const RESOLVER_ADDRESS: SocketAddr = SocketAddr::new(LOOPBACK, 53);
