//! Adds an address to a machine while a unit with `Address=` runs there.
//!
//! systemd runs one `fleet-address@.service` for each address, from before the unit starts until after
//! it has stopped. The service executes [`hold`]. It has an address only while fleetd grants that, in a
//! [file](AddressFiles) that fleetd renews together with the machine's lease.
//!
//! The service removes the address before the lease ends. The kernel also deletes an address whose
//! lifetime is over, so no process has to run for the machine to lose the address in time: neither
//! fleetd, nor this one, nor systemd. [`model::address`] describes when another machine may have it.
//!
//! | module | |
//! |---|---|
//! | `files` | what fleetd and the service tell each other |
//! | `hold` | the service |
//! | `plan` | in which form the machine has an address, and which changes lead there |
//! | `announcements` | when the service announces and defends the address |
//! | `neighbours`, `arp`, `ndp`, `mac` | find other users of an address, and announce it |
//! | `interfaces` | the machine's interfaces, with its own addresses and those of units |
//! | `network_watch` | tells fleetd for which addresses the machine has lost the network |
//! | `netlink` | reads and changes addresses and routes |
//! | `grant_watch`, `alarm` | wait for a grant or a time |

mod alarm;
mod announcements;
mod arp;
mod files;
mod grant_watch;
mod hold;
mod interfaces;
mod mac;
mod ndp;
mod neighbours;
pub mod netlink;
mod network_watch;
mod plan;

pub use files::{AddressFiles, Grant, Report};
pub use hold::hold;
pub use interfaces::Interfaces;
pub use network_watch::NetworkWatch;
