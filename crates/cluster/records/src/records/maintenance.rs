//! `reboot` and `displaced/<machine>`: machines that go down and come back.

use model::maintenance::{Displaced, Reboot};
use model::{MachineId, RecordChange};

use super::{DecodedChange, Record, Stored};

/// Written by the API, and by the leader, which records the progress and the outcome.
impl Record for Reboot {
    const PREFIX: &'static str = "reboot";
    type Id = ();

    fn change((): (), record: Option<Stored<Self>>) -> DecodedChange {
        let reboot = record.map(|record| Reboot {
            revision: record.mod_revision,
            ..record.value
        });
        Ok(Some(RecordChange::Reboot(reboot.map(Box::new))))
    }
}

/// Written and deleted by the leader.
impl Record for Displaced {
    const PREFIX: &'static str = "displaced/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let displaced = record.map(|record| record.value);
        Ok(Some(RecordChange::Displaced(machine, displaced)))
    }
}
