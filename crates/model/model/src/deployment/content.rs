//! What a deployment consists of, and the records that hold it.
//!
//! A unit is *pruned* if the deployment removes it because the directory no longer has it. A change
//! is *withdrawn* if it is rolled back after a failure.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use super::Deployment;
use crate::encoding::is_default;
use crate::{Cluster, DesiredState, SharedMap};

/// The units, groups and credentials in one record. A unit takes 1,300 bytes at most, and etcd
/// accepts requests of 1.5 MiB.
const PART_LENGTH: usize = 400;
/// How many entries of [`Group::after`] fill one record.
const PART_DEPENDENCIES: usize = 20_000;

/// The whole set as a deployment leaves it, with the changes that lead there and the way back. It is
/// immutable. Each record `deployment/<id>/<index>` has a slice of the three lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The units, ordered by name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub units: Vec<DeployedUnit>,
    /// The groups. Each comes after those that it waits for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: Vec<Group>,
    /// The credentials of the set.
    #[serde(default, skip_serializing_if = "is_default")]
    pub credentials: Vec<DeployedCredential>,
}

/// A unit of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployedUnit {
    /// The name of the unit.
    pub name: UnitName,
    /// Its version; the last one if it is removed.
    pub hash: Hash,
    /// Its desired state.
    pub state: DesiredState,
    /// What happens to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub action: Action,
    /// The index of the group that changes the unit or, if it is pruned, takes its place.
    #[serde(default, skip_serializing_if = "is_default")]
    pub group: Option<usize>,
    /// What the unit returns to; none if it is new, or is unchanged and was not down.
    #[serde(default, skip_serializing_if = "is_default")]
    pub before: Option<Before>,
    /// Whether it is an instance that was started by hand: it gets the file of its template, and stays
    /// outside the set.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outside: bool,
    /// Whether it stays launched although `state` is loaded: it was started by hand.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_running: bool,
    /// Whether a replaced deployment may have changed it already. `before` is from before that one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inherited: bool,
    /// Whether a pruned unit must leave its machine for its successor, and not only stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unloads: bool,
    /// The [`start_request`](crate::UnitRecord::start_request) that starts it again; 0 if none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_request: u64,
}

/// A unit as it was before a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Before {
    /// Its version.
    pub hash: Hash,
    /// Its desired state.
    pub state: DesiredState,
    /// Its set; empty if it had none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set: String,
    /// Whether it was launched, and did not work on any machine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub down: bool,
}

/// What a deployment does with a unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Nothing.
    #[default]
    Unchanged,
    /// It is created.
    Add,
    /// It gets another file, and is not started or restarted for that.
    Change,
    /// It is launched, and reloads with another file.
    Reload,
    /// It is launched, and restarts with another file.
    Restart,
    /// It is a job, and runs once with another file.
    Run,
    /// It is down although it is launched, and is started again.
    Retry,
    /// It is launched.
    Start,
    /// It is loaded or unloaded, and not launched any more.
    Load,
    /// It only joins the set.
    Adopt,
    /// It is destroyed: the request does not have it.
    Remove,
    /// It is destroyed: its template has fewer instances.
    RemoveSurplus,
    /// Nothing: the request does not have it, and does not ask for pruning.
    Keep,
}

/// Services that change at the same time: usually one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The indices of the groups that must have succeeded before this one begins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub after: Vec<usize>,
    /// The number of groups that change one after the other, up to and including this one.
    pub stage: u32,
    /// Groups with the same number are withdrawn together.
    pub tie: usize,
}

/// A credential of a deployment. Its value is in the identity records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployedCredential {
    /// The name of the credential.
    pub name: String,
    /// The version of its value.
    pub version: String,
    /// The size of the value in bytes.
    pub size: u64,
    /// What happens to it.
    pub action: CredentialAction,
    /// Whether the credential had no value before. The new value then becomes the latest as soon as
    /// the deployment begins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_first: bool,
}

/// What a deployment does with a credential, at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialAction {
    /// Nothing: the version is the latest one.
    Unchanged,
    /// The version becomes the latest one, unless it was withdrawn.
    Set,
    /// It is deleted, unless a unit uses it or the deployment has failed.
    Delete,
}

impl Action {
    /// Whether the unit is created or changed.
    pub fn is_change(self) -> bool {
        !matches!(self, Action::Unchanged | Action::Keep) && !self.is_removal()
    }

    /// Whether the unit is destroyed.
    pub fn is_removal(self) -> bool {
        matches!(self, Action::Remove | Action::RemoveSurplus)
    }
}

impl DeployedUnit {
    /// Creates a unit that stays as it is.
    pub fn new(name: UnitName, hash: Hash, state: DesiredState) -> Self {
        DeployedUnit {
            name,
            hash,
            state,
            action: Action::Unchanged,
            group: None,
            before: None,
            outside: false,
            keeps_running: false,
            inherited: false,
            unloads: false,
            start_request: 0,
        }
    }

    /// Whether the unit exists after the deployment.
    pub fn exists_afterwards(&self) -> bool {
        !self.action.is_removal()
    }

    /// Whether the unit is new or gets another file.
    pub fn has_new_version(&self) -> bool {
        self.action.is_change()
            && self
                .before
                .as_ref()
                .is_none_or(|before| before.hash != self.hash)
    }

    /// The desired state that its record gets.
    pub fn desired(&self) -> DesiredState {
        if self.keeps_running {
            DesiredState::Launched
        } else {
            self.state
        }
    }
}

impl Content {
    /// The unit with this name.
    pub fn unit(&self, name: &str) -> Option<&DeployedUnit> {
        let index = self
            .units
            .binary_search_by(|unit| unit.name.as_str().cmp(name));
        self.units.get(index.ok()?)
    }

    /// When a unit has its turn, from 1; 0 if it is not changed.
    pub fn stage_of(&self, unit: &DeployedUnit) -> u32 {
        let group = unit.group.and_then(|group| self.groups.get(group));
        group.map_or(0, |group| group.stage)
    }

    /// The unit files that the deployment needs, for its end or for the way back.
    pub fn unit_files(&self) -> impl Iterator<Item = Hash> + '_ {
        let before = self.units.iter().filter_map(|unit| unit.before.as_ref());
        let files = self.units.iter().map(|unit| unit.hash);
        files.chain(before.map(|before| before.hash))
    }

    /// Divides the content into at least one record. The three lists are cut independently: 900
    /// units and 10 credentials give three records, of which the first has all credentials.
    pub fn split(&self) -> Vec<Content> {
        let units = self.units.chunks(PART_LENGTH).map(|units| Content {
            units: units.to_vec(),
            ..Content::default()
        });
        let mut parts: Vec<Content> = units.collect();
        let groups =
            crate::limits::batches(&self.groups, PART_LENGTH, PART_DEPENDENCIES, |group| {
                group.after.len()
            });
        let credentials = self.credentials.chunks(PART_LENGTH);
        let length = parts.len().max(groups.len()).max(credentials.len());
        parts.resize_with(length.max(1), Content::default);
        for (part, groups) in parts.iter_mut().zip(groups) {
            part.groups = groups.to_vec();
        }
        for (part, credentials) in parts.iter_mut().zip(credentials) {
            part.credentials = credentials.to_vec();
        }
        parts
    }

    /// Whether all indices refer to existing groups, and each group waits only for earlier groups.
    /// A malformed record must not cause a panic.
    fn is_consistent(&self) -> bool {
        let mut used = self.units.iter().filter_map(|unit| unit.group);
        let mut groups = self.groups.iter().enumerate();
        used.all(|group| group < self.groups.len())
            && groups.all(|(index, group)| group.after.iter().all(|earlier| *earlier < index))
    }
}

/// The id of a deployment, and the index of one of its records.
pub type PartId = (Arc<str>, u32);

/// The records `deployment/<id>/<index>`, including those of deployments that are being recorded.
#[derive(Debug, Clone, Default)]
pub struct Parts {
    parts: SharedMap<PartId, Arc<Content>>,
    /// How often the parts name each unit file.
    files: SharedMap<Hash, usize>,
}

impl Parts {
    /// Whether a deployment needs this unit file.
    pub fn keeps_file(&self, file: &Hash) -> bool {
        self.files.contains_key(file)
    }

    /// All parts, ordered by deployment.
    pub fn iter(&self) -> impl Iterator<Item = (&PartId, &Content)> {
        self.parts.iter().map(|(id, part)| (id, &**part))
    }

    /// Adds or deletes a part. Returns the unit files that no part names any more.
    pub(crate) fn set(&mut self, id: PartId, part: Option<Arc<Content>>) -> Vec<Hash> {
        for file in part.iter().flat_map(|part| part.unit_files()) {
            *self.files.or_default(file) += 1;
        }
        let previous = self.parts.remove(&id);
        self.parts.set(id, part);
        let mut released = Vec::new();
        for file in previous.iter().flat_map(|part| part.unit_files()) {
            let others = self
                .files
                .get(&file)
                .map(|count| count - 1)
                .filter(|count| *count > 0);
            self.files.set(file, others);
            released.extend(others.is_none().then_some(file));
        }
        released
    }
}

impl Cluster {
    /// The content of a deployment; none if one of its records is missing or malformed.
    pub fn deployment_content(&self, deployment: &Deployment) -> Option<Content> {
        let mut content = Content::default();
        for index in 0..deployment.parts {
            let id = (Arc::clone(&deployment.id), index);
            let part = self.deployment_parts.parts.get(&id)?;
            content.units.extend_from_slice(&part.units);
            content.groups.extend_from_slice(&part.groups);
            content.credentials.extend_from_slice(&part.credentials);
        }
        content.is_consistent().then_some(content)
    }
}
