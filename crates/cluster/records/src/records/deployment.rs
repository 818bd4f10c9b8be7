//! `deployment/<id>/<index>`: a part of the content of a deployment.

use std::sync::Arc;

use model::RecordChange;
use model::deployment::Content;

use super::{DecodedChange, Record, Stored};

/// Written by the API before the record of the set names the deployment; immutable. Deleted when the
/// set no longer names it.
impl Record for Content {
    const PREFIX: &'static str = "deployment/";
    type Id = (String, u32);

    fn change((id, index): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        let part = record.map(|record| Arc::new(record.value));
        Ok(Some(RecordChange::DeploymentPart((id.into(), index), part)))
    }
}
