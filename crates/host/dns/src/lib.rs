//! Serves the names of [`model::names`] on one machine.
//!
//! fleetd only writes the zone to a file. Processes of their own answer from it, on sockets that
//! belong to systemd, so queries depend neither on fleetd nor on a leader.
//!
//! Each row shows the clients, the socket that they ask, and what it answers:
//!
//! ```text
//! systemd-resolved, other resolvers ─▶ fleet-names.socket        the zone; refuses other names
//! units that use the names          ─▶ fleet-names-relay.socket  their view of the zone; relays others
//! units that name 127.0.0.153       ─▶ fleet-resolver.socket     the zone; forwards other names
//! ```
//!
//! A unit gets one address of the relay in place of each name server of the machine, and the relay
//! passes a query to that server alone. The unit's own resolver thus keeps deciding which server to
//! ask, how long to wait and when to give up. The last socket takes port 53 of the machine, so it
//! listens only for units that name it, or if the relay is out of reach.
//!
//! | module | runs in | |
//! |---|---|---|
//! | `units` | fleetd | installs the sockets and services |
//! | `publish` | fleetd | writes the file of the zone, once the machine uses the names |
//! | `table` | the leader's fleetd | derives the zone from the records, for all machines |
//! | `mounts` | fleetd | keeps the resolv.conf of services in step with the machine's |
//! | `link` | the services | connects the machine to the relay |
//! | `server`, `datagram`, `stream` | the services | receives queries over UDP and TCP |
//! | `reply` | the services | turns a query into its reply |
//! | `forward` | the services | asks the machine's name servers |
//! | `view`, `filter` | both | what the relay answers to which units |
//! | `files`, `view_files`, `resolv_conf` | both | what they tell each other |

mod datagram;
mod files;
mod filter;
mod forward;
mod link;
mod mounts;
mod publish;
mod reply;
pub mod resolv_conf;
mod server;
mod stream;
mod table;
mod units;
mod view;
mod view_files;

use std::net::{IpAddr, SocketAddr};

pub use files::NameFiles;
pub use filter::AddressFilter;
pub use forward::forward;
pub use link::{connect_relay, disconnect_relay};
pub use mounts::follow_resolv_conf;
pub use publish::{publish_zone, wait_until_used};
pub use reply::{Query, Role, Transport};
pub use server::serve;
pub use table::keep_table;
pub use units::NameUnits;
pub use view::View;
pub use view_files::UnitView;

const LOOPBACK: IpAddr = IpAddr::V4(model::names::ADDRESS);

/// Where every machine answers for the zone.
pub const SERVER_ADDRESS: SocketAddr = SocketAddr::new(LOOPBACK, model::names::PORT);

/// Where services send all their queries if they do not use the relay.
pub const RESOLVER_ADDRESS: SocketAddr = SocketAddr::new(LOOPBACK, 53);
