//! `GET /fleet/v2/rollouts`: the latest rollout of each service. With `follow=1`, the response
//! continues with one line for every change.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::v2::Rollout;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use model::Cluster;
use records::RecordKind;

use super::stream::{LineSource, streaming_response};
use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::mirror::{MirrorClosed, MirrorHandle};
use crate::reach::Reach;
use crate::request::QueryParameters;

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let services: Arc<[String]> = query
        .iter()
        .filter(|(name, _)| name == "service")
        .map(|(_, service)| service.clone())
        .collect();
    let cluster = api
        .read_records(&[RecordKind::Rollouts, RecordKind::Targets])
        .await?;
    let current = select(&cluster, &services, &reach);
    if !query.is_on("follow") {
        let rollouts: Vec<Rollout> = current.into_iter().map(|(_, rollout)| rollout).collect();
        return Ok(json::response(&rollouts));
    }
    let mut watch = RolloutWatch {
        mirror: api.mirror.get(),
        reach,
        services,
        sent: BTreeMap::new(),
        unsent: String::new(),
    };
    // the mirror may be behind: a client that has just requested a rollout must not see an older one
    watch.unsent = watch.take_changed(current);
    Ok(streaming_response(watch, api.closing.clone()))
}

/// The rollouts of these services, or of all if there are none, with the revisions of their records.
fn select(cluster: &Cluster, services: &[String], reach: &Reach) -> Vec<(i64, Rollout)> {
    let is_selected = |service: &str| services.is_empty() || services.iter().any(|s| s == service);
    cluster
        .rollouts
        .iter()
        .filter(|(service, _)| is_selected(service.as_str()) && reach.contains(service.as_str()))
        .map(|(service, rollout)| {
            let machine_of = |unit: &str| cluster.targets.get(unit);
            let selected = Rollout::new(service.as_str(), rollout, machine_of);
            (rollout.revision, selected)
        })
        .collect()
}

struct RolloutWatch {
    mirror: MirrorHandle,
    reach: Reach,
    services: Arc<[String]>,
    /// What was sent last of each service, with the revision of its record.
    sent: BTreeMap<String, (i64, Rollout)>,
    /// Lines that have not been sent yet.
    unsent: String,
}

impl LineSource for RolloutWatch {
    async fn next_lines(&mut self) -> Option<Bytes> {
        let lines = if self.unsent.is_empty() {
            self.next_changes().await.ok()?
        } else {
            std::mem::take(&mut self.unsent)
        };
        Some(lines.into())
    }
}

impl RolloutWatch {
    /// Waits until a rollout differs from what was sent last. Cancel safe.
    async fn next_changes(&mut self) -> Result<String, MirrorClosed> {
        loop {
            let (services, reach) = (self.services.clone(), self.reach.clone());
            let current = self
                .mirror
                .query(move |snapshot| select(snapshot.cluster(), &services, &reach))
                .await?;
            let lines = self.take_changed(current);
            if !lines.is_empty() {
                return Ok(lines);
            }
            self.mirror.changed().await?;
        }
    }

    /// Encodes the rollouts that differ from the last ones sent, and records them as sent.
    fn take_changed(&mut self, mut rollouts: Vec<(i64, Rollout)>) -> String {
        rollouts.retain(|(revision, rollout)| {
            let sent = self.sent.get(&rollout.service);
            sent.is_none_or(|(sent_at, sent)| revision >= sent_at && rollout != sent)
        });
        let lines = json::encode_lines(rollouts.iter().map(|(_, rollout)| rollout));
        let changed = rollouts.into_iter();
        self.sent
            .extend(changed.map(|entry| (entry.1.service.clone(), entry)));
        lines
    }
}
