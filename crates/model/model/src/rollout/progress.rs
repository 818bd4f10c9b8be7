//! A step of a large rollout is stored as the targets that it changes.
//!
//! Writing all targets at each step would cost the square of their number.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{RolloutStep, TargetId, TargetUpdate, list};
use crate::Cluster;

/// A rollout with up to this many targets is always written as a whole.
const SMALL_ROLLOUT: usize = 8;

/// The record `rollout/<service>/<revision>`: what a step has changed in the rollout of that revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutProgress {
    /// The targets that are new, or have another state or version.
    #[serde(with = "list", skip_serializing_if = "BTreeMap::is_empty")]
    pub changed: BTreeMap<TargetId, TargetUpdate>,
    /// The targets that the rollout does not have any more.
    #[serde(with = "list", skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<TargetId, TargetUpdate>,
    /// The revision of the record.
    #[serde(skip)]
    pub revision: i64,
}

impl RolloutStep {
    /// Returns the targets that the step changes. `None` if the whole rollout is to be written: it is
    /// small, or more than its targets change.
    pub fn progress(&self, cluster: &Cluster) -> Option<RolloutProgress> {
        let (previous, next) = (cluster.rollouts.get(&self.service)?, self.rollout.as_ref()?);
        let is_possible = next.targets.len() > SMALL_ROLLOUT
            && previous.revision == self.revision
            && (previous.phase, &previous.failure) == (next.phase, &next.failure)
            && (previous.pause, previous.is_out_of_service) == (next.pause, next.is_out_of_service);
        if !is_possible {
            return None;
        }
        let owned = |(id, target): (&TargetId, &TargetUpdate)| (id.clone(), target.clone());
        let changed = next.targets.iter();
        let changed = changed.filter(|(id, target)| previous.targets.get(id) != Some(target));
        let removed = previous.targets.iter();
        let removed = removed.filter(|(id, _)| !next.targets.contains_key(id));
        Some(RolloutProgress {
            changed: changed.map(owned).collect(),
            removed: removed.map(owned).collect(),
            revision: 0,
        })
    }
}
