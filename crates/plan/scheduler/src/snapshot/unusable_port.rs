//! A port that a check has found taken or blocked.

use std::net::SocketAddr;

use model::MachineId;

/// A port of a machine that another machine has tried.
#[derive(Debug)]
pub(crate) struct UnusablePort {
    pub(crate) address: SocketAddr,
    /// Whether a program has the port. Otherwise a firewall blocks it.
    pub(crate) is_taken: bool,
    pub(crate) found_by: MachineId,
}
