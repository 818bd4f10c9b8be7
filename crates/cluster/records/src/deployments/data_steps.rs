//! The steps of deployments that the holders of volumes carry out.
//!
//! Before a deployment changes units, it may back their volumes up or restore them. The *holder*,
//! the machine with the valid data, does that. The steps and their outcomes are in the record of
//! the *set*, the units that `fleetctl apply` manages from one directory. At most one step of a set
//! is *due* at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{Error, RangeWatch};
use etcd_client::KeyValue;
use model::deployment::{DataStep, DataTask, SetRecord};

use crate::Registry;

/// A step that a deployment waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueStep {
    set: String,
    deployment: Arc<str>,
    index: usize,
    /// What to do.
    pub task: DataTask,
}

impl DueStep {
    fn of(set: &str, record: &SetRecord) -> Option<DueStep> {
        let deployment = record.latest()?;
        let (index, step) = deployment.due_step()?;
        Some(DueStep {
            set: set.to_owned(),
            deployment: Arc::clone(&deployment.id),
            index,
            task: step.task.clone(),
        })
    }

    fn is_due_in(&self, record: &SetRecord) -> bool {
        DueStep::of(&self.set, record).as_ref() == Some(self)
    }
}

/// The due steps of all sets, as of the last [`changed`](StepWatch::changed).
pub struct StepWatch {
    registry: Registry,
    sets: RangeWatch,
    /// By the key of the set's record.
    steps: BTreeMap<Vec<u8>, DueStep>,
}

impl StepWatch {
    /// Returns the steps.
    pub fn steps(&self) -> impl Iterator<Item = &DueStep> {
        self.steps.values()
    }

    /// Waits for a change of a set. Cancel safe.
    pub async fn changed(&mut self) {
        let keyspace = &self.registry.keyspace;
        let due = |record: &KeyValue| {
            let set = keyspace.id::<SetRecord>(record.key())?;
            let step = DueStep::of(&set, &keyspace.decode::<SetRecord>(record)?.value)?;
            Some((record.key().to_vec(), step))
        };
        let update = self.sets.next().await;
        if update.is_complete {
            self.steps.clear();
        }
        for change in &update.changes {
            self.steps.remove(change.record.key());
            self.steps.extend(change.written().and_then(due));
        }
    }
}

impl Registry {
    /// Watches the steps that deployments wait for.
    pub fn watch_steps(&self) -> StepWatch {
        StepWatch {
            registry: self.clone(),
            sets: RangeWatch::small(self.etcd.clone(), self.keyspace.range::<SetRecord>()),
            steps: BTreeMap::new(),
        }
    }

    /// Reads whether a deployment still waits for a step. A watch may be behind.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn is_due(&self, step: &DueStep) -> Result<bool, Error> {
        Ok(step.is_due_in(&self.read_set(&step.set).await?))
    }

    /// Records what has become of a step, unless its deployment no longer waits for it.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn record_step(&self, due: &DueStep, ended: &DataStep) -> Result<(), Error> {
        let change = |record: &mut SetRecord| {
            if due.is_due_in(record) {
                // the latest deployment comes first
                record.deployments[0].steps[due.index].clone_from(ended);
            }
        };
        self.change_set(&due.set, change).await
    }
}
