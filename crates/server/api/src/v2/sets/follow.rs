//! The progress of a deployment as a stream: a line for each change, until the deployment has ended.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2;
use axum::body::Bytes;
use axum::response::Response;
use model::Cluster;
use model::deployment::{Content, Deployment, Progress};
use tokio::time::{Instant, sleep_until};

use crate::mirror::MirrorHandle;
use crate::v2::stream::{LineSource, streaming_response};
use crate::{Api, json};

/// The pause between two looks at a deployment, for each of its units. Each look takes all units, and
/// the records change several times for each.
const PAUSE_PER_UNIT: Duration = Duration::from_micros(20);

/// Streams the progress of a deployment that the records have.
pub(super) fn stream(api: &Api, set: String, deployment: &Deployment) -> Response {
    let watch = DeploymentWatch {
        mirror: api.mirror.get(),
        set: set.into(),
        number: deployment.number,
        sent: None,
        next_look: Instant::now(),
    };
    streaming_response(watch, api.closing.clone())
}

struct DeploymentWatch {
    mirror: MirrorHandle,
    set: Arc<str>,
    number: u64,
    sent: Option<Look>,
    next_look: Instant,
}

/// A deployment at one time.
struct Look {
    header: v2::Deployment,
    content: Arc<Content>,
    /// For each unit of the content.
    progress: Vec<Progress>,
}

/// Why the records do not have a deployment.
enum Absence {
    /// The mirror is behind.
    NotYet,
    NotAnyMore,
}

impl LineSource for DeploymentWatch {
    async fn next_lines(&mut self) -> Option<Bytes> {
        if self.sent.as_ref().is_some_and(|it| it.header.has_ended()) {
            return None;
        }
        loop {
            sleep_until(self.next_look).await;
            let (set, number) = (Arc::clone(&self.set), self.number);
            let content = self.sent.as_ref().map(|it| Arc::clone(&it.content));
            let query = self
                .mirror
                .query(move |snapshot| Look::new(snapshot.cluster(), &set, number, content));
            match query.await.ok()? {
                Ok(look) => {
                    let units = u32::try_from(look.progress.len()).unwrap_or(u32::MAX);
                    self.next_look = Instant::now() + PAUSE_PER_UNIT * units;
                    let line = look.changes_since(self.sent.as_ref());
                    self.sent = Some(look);
                    if let Some(line) = line {
                        return Some(json::encode_lines([line].iter()).into());
                    }
                }
                Err(Absence::NotYet) if self.sent.is_none() => {}
                Err(_) => return None,
            }
            self.mirror.changed().await.ok()?;
        }
    }
}

impl Look {
    fn new(
        cluster: &Cluster,
        set: &str,
        number: u64,
        content: Option<Arc<Content>>,
    ) -> Result<Self, Absence> {
        let record = cluster.sets.get(set).ok_or(Absence::NotYet)?;
        let absence = match record.latest() {
            Some(latest) if latest.number > number => Absence::NotAnyMore,
            _ => Absence::NotYet,
        };
        let deployment = record.get(number).ok_or(absence)?;
        // the leader ends a deployment whose content is lost
        let read = || Arc::new(cluster.deployment_content(deployment).unwrap_or_default());
        let content = content.unwrap_or_else(read);
        let progress = |unit| unit_directory::progress(cluster, deployment, unit);
        Ok(Look {
            header: v2::Deployment::new(set, deployment),
            progress: content.units.iter().map(progress).collect(),
            content,
        })
    }

    /// The deployment with the units whose progress has changed. `None` if nothing has.
    fn changes_since(&self, earlier: Option<&Look>) -> Option<v2::Deployment> {
        let before = |index: usize| earlier.and_then(|it| it.progress.get(index).copied());
        let units = self.content.units.iter().zip(&self.progress).enumerate();
        let changed = units
            .filter(|(index, (_, now))| before(*index).unwrap_or(Progress::Unchanged) != **now)
            .map(|(_, (unit, now))| v2::DeploymentUnit {
                name: unit.name.to_string(),
                progress: (*now).into(),
                ..v2::DeploymentUnit::default()
            });
        let line = v2::Deployment {
            units: changed.collect(),
            ..self.header.clone()
        };
        earlier.is_none_or(|it| it.header != line).then_some(line)
    }
}
