//! `leader`: the machine that leads.

use model::{Cluster, MachineId, RecordChange};
use serde::{Deserialize, Serialize};

use super::{DecodedChange, Record, Stored};

/// Written by the machine that wins the election, on its lease. The leader deletes it when it
/// resigns.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Leader {
    pub(crate) machine: MachineId,
}

impl Record for Leader {
    const PREFIX: &'static str = "leader";
    type Id = ();

    fn change((): (), record: Option<Stored<Self>>) -> DecodedChange {
        let machine = record.map(|record| record.value.machine);
        Ok(Some(RecordChange::Leader(machine)))
    }

    fn last_known((): (), cluster: &Cluster) -> Option<RecordChange> {
        let machine = cluster.leader.clone()?;
        Some(RecordChange::Leader(Some(machine)))
    }
}
