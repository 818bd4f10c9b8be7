//! `epoch`: the number of the schedule's epoch.

use serde::{Deserialize, Serialize};

use super::Record;

/// Written by the leader. A new epoch begins after etcd was restored to an earlier state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Epoch {
    #[serde(deserialize_with = "model::encoding::epoch")]
    pub(crate) number: u64,
}

impl Record for Epoch {
    const PREFIX: &'static str = "epoch";
    type Id = ();
}
