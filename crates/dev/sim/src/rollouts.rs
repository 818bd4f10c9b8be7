//! A service whose versions are rolled out while faults are injected. Some versions fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::rollout::{TargetId, TargetUpdate};
use model::{Cluster, DesiredState, Phase, Progress, Rollout, UnitRecord};
use records::{Error, Precondition, Registry, UnitWrite};
use testkit::Rng;
use unitfile::{Hash, UnitFile, UnitName};

use crate::trace::Trace;

const SERVICE: &str = "rolling@.service";
const INSTANCES: u64 = 4;
/// Versions 1 to 3 run, the last one fails.
const VERSIONS: u64 = 4;
/// How often a new version is requested, for each step of the simulation.
const PERCENT: u64 = 3;

/// Requests rollouts. Its random numbers do not influence the rest of the simulation.
#[derive(Debug)]
pub(crate) struct Releases {
    rng: Rng,
    requests: u64,
}

impl Releases {
    pub(crate) fn new(rng: &Rng) -> Self {
        let rng = rng.clone().fork();
        Releases { rng, requests: 0 }
    }

    /// Requests a new version of the service through one of the `apis`, with a low probability.
    pub(crate) async fn maybe_request(&mut self, apis: &[&Registry], trace: &Trace) {
        if !self.rng.percent(PERCENT) {
            return;
        }
        self.requests += 1;
        let (id, version) = (self.requests, self.rng.range(1..=VERSIONS));
        let Some(registry) = self.rng.choose(apis) else {
            return;
        };
        let response = request(registry, id, version, self.rng.range(1..=2)).await;
        trace.log(format_args!(
            "release {id}, version {version}: {response:?}"
        ));
    }
}

/// Creates the missing instances, and requests a rollout to all others. Returns whether it was
/// accepted.
async fn request(
    registry: &Registry,
    id: u64,
    version: u64,
    parallelism: u64,
) -> Result<bool, Error> {
    let service = name(SERVICE);
    let names: Vec<UnitName> = (1..=INSTANCES)
        .map(|instance| name(&SERVICE.replace("@", &format!("@{instance}"))))
        .collect();
    let rollouts = registry.rollouts(BTreeSet::from([service.clone()])).await?;
    let snapshot = registry.unit_snapshot(&names).await?;
    let first_file = unit_file(1);
    let missing = names
        .iter()
        .filter(|unit| !snapshot.cluster.units.contains_key(*unit));
    let creations: Vec<UnitWrite<'_>> = missing
        .map(|unit| UnitWrite {
            name: unit.clone(),
            record: UnitRecord::new(first_file.hash(), DesiredState::Launched),
            file: Some(&first_file),
            precondition: Precondition::Absent,
            machine: None,
        })
        .collect();
    if !creations.is_empty() {
        registry.put_units(&creations).await?;
        return Ok(false);
    }
    let file = unit_file(version);
    let hash = file.hash();
    let target = |unit: &model::Unit| {
        let id = TargetId {
            unit: unit.name.clone(),
            machine: None,
        };
        (id, TargetUpdate::new(unit.hash, hash))
    };
    let previous = rollouts.get(&service).cloned().unwrap_or_default();
    let mut rollout = Rollout {
        id: id.to_string().into(),
        author: "".into(),
        time: id,
        parallelism: u32::try_from(parallelism).unwrap_or(1),
        settle_time: Duration::from_secs(3),
        phase: Phase::Requested,
        failure: None,
        order: None,
        turn: 0,
        pause: None,
        is_out_of_service: false,
        targets: snapshot.cluster.units.values().map(target).collect(),
        revision: 0,
        unknown_fields: model::UnknownFields::default(),
    };
    if let Some(previous) = &previous.rollout {
        rollout.continue_from(previous);
        // updates that are under way continue, and would look like an excess of the new rollout
        rollout.parallelism = rollout.parallelism.max(updates_in_progress(&rollout));
    }
    let files = BTreeMap::from([(hash, &file)]);
    registry
        .put_rollout(&service, previous.revision, &rollout, &files)
        .await
}

/// Finds a rollout that has not ended, or instances with different versions.
pub(crate) fn find_difference(cluster: &Cluster) -> Option<String> {
    let rollout = cluster.rollouts.get(SERVICE)?;
    if rollout.is_active() {
        return Some(format!("a rollout has not ended: {rollout:?}"));
    }
    let instances = cluster
        .units
        .values()
        .filter(|unit| Rollout::service(&unit.name).as_str() == SERVICE);
    let versions: BTreeSet<Hash> = instances.map(|unit| unit.hash).collect();
    (versions.len() > 1).then(|| format!("{SERVICE} has several versions after {rollout:?}"))
}

/// Finds a rollout that changes more units at a time than it may.
pub(crate) fn find_excess(cluster: &Cluster) -> Option<String> {
    let rollout = cluster.rollouts.get(SERVICE)?;
    let is_excess = updates_in_progress(rollout) > rollout.parallelism;
    is_excess.then(|| format!("too many units are updated at a time: {rollout:?}"))
}

fn updates_in_progress(rollout: &Rollout) -> u32 {
    let in_progress = [Progress::InProgress, Progress::RollingBack];
    let targets = rollout.targets.values();
    targets
        .map(|it| u32::from(in_progress.contains(&it.state)))
        .sum()
}

fn unit_file(version: u64) -> UnitFile {
    let command = match version {
        VERSIONS => "/bin/false",
        _ => "/bin/sleep infinity",
    };
    let text = format!("[Unit]\nX-Version={version}\n[Service]\nExecStart={command}\n");
    UnitFile::parse(text.as_bytes()).unwrap_or_default()
}

#[expect(clippy::expect_used, reason = "the names are constant")]
fn name(text: &str) -> UnitName {
    UnitName::parse(text).expect("a valid unit name")
}
