//! Tells the script of an open page when to load its view again.

use std::time::Duration;

use axum::Extension;
use axum::extract::Query;
use serde::Deserialize;

use crate::Visit;

/// Time between two answers while the cluster's store does not respond.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parameters {
    /// The previous answer.
    after: String,
}

/// Marks a request with which the script updates a view. The script follows journals separately.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Update {
    #[serde(rename = "update")]
    pub(crate) is_update: bool,
}

/// Waits a few seconds for a change, and returns a text that differs from the previous one if there was
/// any. No view is rendered for a cluster at rest.
pub(crate) async fn changes(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<Parameters>,
) -> String {
    let known = parameters
        .after
        .split_once('-')
        .and_then(|(revision, _)| revision.parse().ok());
    let Ok(revision) = visit.client.revision(known).await else {
        tokio::time::sleep(OUTAGE_PAUSE).await;
        return format!("unavailable-{}", visit.now);
    };
    // votes and diagnoses change without a new revision
    let status = visit.client.recent_diagnosis().await.unwrap_or_default();
    let online = status
        .members
        .iter()
        .filter(|member| member.online == Some(true));
    format!(
        "{revision}-{}-{}-{}",
        online.count(),
        diagnosis::status::tolerated_failures(&status).unwrap_or(0),
        status.problems.len()
    )
}
