//! Sets up the machine on which fleetctl runs as a member of a cluster. It needs root.
//!
//! [`init`] and [`Join`] install what a package would have brought, save the machine's identity, and
//! start fleetd.

mod fleet_conf;
mod init;
mod installation;
mod join;
mod probe;
mod this_machine;

pub use init::init;
pub use join::{Clients, Join};
pub use this_machine::LocalPaths;
