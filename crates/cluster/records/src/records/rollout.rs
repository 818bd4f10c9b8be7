//! `rollout/<service>/<revision>`: a later step of a rollout.

use model::RecordChange;
use model::rollout::RolloutProgress;
use unitfile::UnitName;

use super::{DecodeError, DecodedChange, Record, Stored, Text};

/// Written by the leader, which deletes them when it writes the whole rollout. Their keys follow that
/// of the rollout, in the order of their writes.
impl Record for RolloutProgress {
    const PREFIX: &'static str = "rollout/";
    type Id = (UnitName, BaseRevision);

    /// Decodes a step. A malformed step counts as an empty one, so that the rollout's revision
    /// advances. If it were ignored, the next step would need the same key, which is taken.
    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        Ok(serde_json::from_slice(value).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring a malformed step of a rollout");
            RolloutProgress::default()
        }))
    }

    fn change((service, _): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        Ok(record.map(|record| {
            let progress = RolloutProgress {
                revision: record.mod_revision,
                ..record.value
            };
            RecordChange::RolloutProgress(service, progress)
        }))
    }
}

/// The revision of the rollout that a step is based on. Its texts sort like the numbers.
pub(crate) struct BaseRevision(pub(crate) i64);

impl Text for BaseRevision {
    fn parse(text: &str) -> Result<Self, DecodeError> {
        Ok(BaseRevision(text.parse()?))
    }

    fn format(&self) -> String {
        format!("{:019}", self.0)
    }
}
