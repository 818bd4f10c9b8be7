//! `fencing/<machine>`: a lost machine is being switched off, and must not register.

use model::MachineId;
use serde::{Deserialize, Serialize};

use super::Record;

/// Written by the machine that runs `fence_command`, on a lease of its own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fencing {
    pub(crate) by: MachineId,
}

impl Record for Fencing {
    const PREFIX: &'static str = "fencing/";
    type Id = MachineId;
}
