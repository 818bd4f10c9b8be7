//! `metadata/<machine>/<key>`: metadata that was set through the API and overrides the machine's
//! own.

use model::{Cluster, MachineId, RecordChange};
use serde::{Deserialize, Serialize};

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the API.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// An empty value hides the machine's own.
    pub(crate) value: String,
}

impl Record for Metadata {
    const PREFIX: &'static str = "metadata/";
    type Id = (MachineId, String);

    fn change((machine, key): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        let value = record.map(|record| record.value.value);
        Ok(Some(RecordChange::Metadata(machine, key, value)))
    }

    fn last_known((machine, key): Self::Id, cluster: &Cluster) -> Option<RecordChange> {
        let value = cluster.metadata_overrides.get(&machine)?.get(&key)?.clone();
        Some(RecordChange::Metadata(machine, key, Some(value)))
    }
}
