//! `duplicate/<machine>`: a machine was refused because another live machine has the same
//! machine-id.

use model::MachineId;
use serde::{Deserialize, Serialize};

use super::{Machine, Record};

/// Written by the refused machine, on a lease of its own.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Duplicate(pub(crate) Machine);

impl Record for Duplicate {
    const PREFIX: &'static str = "duplicate/";
    type Id = MachineId;
}
