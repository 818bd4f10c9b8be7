//! Sets up the machine on which fleetctl runs as a member of a cluster. It needs root.
//!
//! `init` and `join` install what a package would have brought, save the machine's identity, and
//! start fleetd.

pub(crate) mod address_notes;
mod fleet_conf;

pub(crate) mod installation;
mod join;
mod probe;
mod this_machine;

pub(crate) use fleet_conf::FleetConf;
pub(crate) use join::join;
pub(crate) use this_machine::{LocalPaths, ThisMachine, own_addresses};
