//! Connects a machine to the cluster's [network](model::network).
//!
//! fleetd may not change the machine's network, and the network must work without fleetd. So fleetd
//! writes [files](NetworkFiles), and `fleet:network.service` makes the machine match them. No packet
//! passes that service, and its end opens nothing.
//!
//! | module | |
//! |---|---|
//! | `files` | what fleetd and the service tell each other |
//! | `units` | installs and removes the service |
//! | `service` | its loop |
//! | `link` | the interface, its address and the routes |
//! | `bridges` | what is connected to the machine's bridges |
//! | `packet_filter` | collects the input of the filter |
//! | `container_rules` | restores podman's rules after a reload of the firewall |
//! | `listeners`, `sockets` | who listens on the machine |
//! | `connection` | lists, ends and probes TCP connections |
//! | `wireguard`, `nftables` | drive wg(8) and nft(8) |
//! | `echo` | the probes of the paths |

mod bridges;
mod connection;
mod container_rules;
mod echo;
mod files;
mod link;
mod listeners;
mod nftables;
mod packet_filter;
mod service;
mod sockets;
mod units;
mod wireguard;

use std::time::Duration;

pub use bridges::is_inside;
pub use connection::Connection;
pub use files::NetworkFiles;
pub use listeners::Listeners;
pub use service::serve;
pub use sockets::{FIRST_EPHEMERAL_PORT, has_queued_connections};
pub use units::{definitions, install, uninstall};

/// The time limit of wg, nft and systemctl.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
