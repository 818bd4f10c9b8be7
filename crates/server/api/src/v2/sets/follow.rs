//! The progress of a deployment as a stream: a line for each change, until the deployment has ended.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use api_types::v2;
use model::Progress;

use crate::Api;
use crate::response::{Encoded, Lines};
use crate::v2::stream::follow;

/// Streams a deployment that the records have at `revision`. Each line has the units whose progress has
/// changed.
pub(super) fn stream(
    api: &Arc<Api>,
    set: String,
    number: u64,
    revision: i64,
) -> Lines<v2::Deployment> {
    let (mut content, mut header, mut progress) = (None, None, Vec::new());
    let mut known = None;
    follow(api, revision, move |snapshot| {
        let cluster = snapshot.cluster();
        let Some(deployment) = cluster
            .sets
            .get(&*set)
            .and_then(|record| record.get(number))
        else {
            return Break(Encoded::default());
        };
        // skip the work unless the set or a rollout has changed: unit states change far more often
        let revision = cluster.sets[&*set].revision;
        let previous = known.replace((revision, cluster.rollouts.clone()));
        if previous
            .is_some_and(|(seen, rollouts)| seen == revision && rollouts.is_same(&cluster.rollouts))
        {
            return Continue(Encoded::default());
        }
        // treat lost content as empty: the leader ends such a deployment, and with it this stream
        let content = content
            .get_or_insert_with(|| cluster.deployment_content(deployment).unwrap_or_default());
        progress.resize(content.units.len(), Progress::Unchanged);
        let mut line = v2::Deployment::new(&set, deployment);
        let sent = header.replace(line.clone());
        for (unit, known) in content.units.iter().zip(&mut progress) {
            let now = cluster.unit_progress(deployment, unit);
            if std::mem::replace(known, now) != now {
                line.units.push(v2::DeploymentUnit {
                    name: unit.name.to_string(),
                    progress: now.into(),
                    ..v2::DeploymentUnit::default()
                });
            }
        }
        let text = Encoded::of(
            [&line]
                .into_iter()
                .filter(|line| sent.as_ref() != Some(*line)),
        );
        if line.has_ended() {
            Break(text)
        } else {
            Continue(text)
        }
    })
}
