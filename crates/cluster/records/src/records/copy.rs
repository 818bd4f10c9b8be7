//! `copy/<manifest>/<machine>`: what a machine has of the files of a version.

use model::MachineId;
use model::content::{CopyRecord, Digest};

use super::Record;

/// Written by the machine, on its lease: the copies of a lost machine do not count.
impl Record for CopyRecord {
    const PREFIX: &'static str = "copy/";
    type Id = (Digest, MachineId);
}
