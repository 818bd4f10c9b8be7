//! The metrics of sets and their deployments.

use std::sync::Arc;

use model::deployment::{Deployment, SetRecord};
use model::{Cluster, Phase};

use super::Page;

/// The latest deployments of all sets.
pub(super) struct SetMetrics(Vec<Row>);

struct Row {
    set: Arc<str>,
    is_deploying: bool,
    /// The latest deployment that has ended without being replaced by another.
    last: Option<Outcome>,
}

#[derive(Clone, Copy)]
struct Outcome {
    phase: Phase,
    /// Seconds since the Unix epoch.
    ended: u64,
}

impl SetMetrics {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let has_outcome = |deployment: &&Deployment| {
            !deployment.phase.is_active() && deployment.phase != Phase::Replaced
        };
        let row = |(set, record): (&Arc<str>, &SetRecord)| {
            let last = record.deployments.iter().find(has_outcome);
            Row {
                set: Arc::clone(set),
                is_deploying: record.active().is_some(),
                last: last.map(|deployment| Outcome {
                    phase: deployment.phase,
                    ended: deployment.ended,
                }),
            }
        };
        SetMetrics(cluster.sets.iter().map(row).collect())
    }

    pub(super) fn write(&self, page: &Page) {
        let gauges = |name, help, value: fn(&Row) -> Option<f64>| {
            let rows = self
                .0
                .iter()
                .filter_map(|row| Some(([&*row.set], value(row)?)));
            page.gauges(name, help, &["set"], rows);
        };
        gauges(
            "fleet_set_deploying",
            "1 while a deployment of a set is in progress",
            |row| Some(row.is_deploying.into()),
        );
        gauges(
            "fleet_set_last_deployment_failed",
            "1 if the last deployment of a set that has ended did not succeed",
            |row| row.last.map(|last| (last.phase != Phase::Succeeded).into()),
        );
        gauges(
            "fleet_set_last_deployment_timestamp_seconds",
            "Unix time at which the last deployment of a set ended",
            |row| row.last.map(|last| last.ended as f64),
        );
    }
}
