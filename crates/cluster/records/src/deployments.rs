//! Writing deployments: the API records them, the leader carries them out.
//!
//! A deployment can be much larger than a transaction. Its content, unit files and credential values
//! are written first, and have no effect. One transaction then adds it to the record of its set.
//!
//! A *set* is the units that `fleetctl apply` manages from one directory. The *content* of a
//! deployment lists its units, their order and its credentials.

mod advance;
mod data_steps;

use std::collections::BTreeSet;
use std::sync::Arc;

use deployment_plan::{Effect, Plan};
use etcd_access::Error;
use etcd_client::{DeleteOptions, Txn, TxnOp};
use model::Cluster;
use model::deployment::{Content, Deployment, Refused, SetRecord};
use model::limits::batches;
use unitfile::Hash;

use crate::records::{self, File};
use crate::{CredentialValue, MAX_TXN_OPS, Registry, compare};

pub use data_steps::{DueStep, StepWatch};

const RECORDING: &str = "recording a deployment";

/// Maximum size of the values in a transaction, apart from a single larger one. etcd refuses requests
/// of more than 1.5 MiB.
const MAX_TXN_BYTES: usize = 1 << 20;

impl Registry {
    /// Records the deployment of a plan that was made for `cluster`, with the new `values` of its
    /// credentials. Returns the number of the deployment that serves the request, or `None` if
    /// another one was recorded meanwhile: the plan must be made again, with another id.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The deployment may have been recorded.
    #[boxed::future]
    pub async fn record_deployment(
        &self,
        plan: &Plan,
        cluster: &Cluster,
        values: &[CredentialValue],
    ) -> Result<Option<u64>, Error> {
        if let Effect::Join(number) | Effect::Unchanged(number) = plan.effect {
            let accept = |record: &mut SetRecord| {
                record.refused = None;
                record.variables.clone_from(&plan.variables);
            };
            self.change_set(&plan.set, accept).await?;
            return Ok(Some(number));
        }
        let mut deployment = plan.deployment.clone();
        // write the content first, so that the unit files and values that it names are not deleted
        // as unused
        deployment.parts = self.put_content(plan, cluster).await?;
        self.credential_records().put_values(values).await?;
        if self.add_deployment(plan, &deployment).await? {
            return Ok(Some(deployment.number));
        }
        let discard = Txn::new().and_then([self.delete_content(&deployment.id)]);
        self.etcd.txn(RECORDING, discard).await?;
        Ok(None)
    }

    /// Notes that the latest request for a set was refused. Does nothing if the set has no record.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn record_refusal(&self, set: &str, refused: Refused) -> Result<(), Error> {
        let refuse = |record: &mut SetRecord| record.refused = Some(refused.clone());
        self.change_set(set, refuse).await
    }

    /// Lets a deployment continue beyond its canaries. Does nothing unless it is in progress.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn promote_deployment(&self, set: &str, number: u64) -> Result<(), Error> {
        let promote = |record: &mut SetRecord| {
            let latest = record.deployments.first_mut();
            if let Some(latest) = latest
                .filter(|deployment| deployment.number == number && deployment.phase.is_active())
            {
                latest.promote();
            }
        };
        self.change_set(set, promote).await
    }

    /// Deletes the record of a set with its deployments. Returns false if it has changed.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn delete_set(&self, set: &str, record: &SetRecord) -> Result<bool, Error> {
        let key = self.keyspace.key::<SetRecord>(&set.to_owned());
        let mut deletions = vec![TxnOp::delete(key.clone(), None)];
        deletions.extend(
            record
                .deployments
                .iter()
                .map(|deployment| self.delete_content(&deployment.id)),
        );
        let txn = Txn::new()
            .when([compare::written_at(key, record.revision)])
            .and_then(deletions);
        let is_deleted = self.etcd.txn("deleting a set", txn).await?.succeeded();
        // a set that is already gone counts as deleted: the answer to an earlier attempt may have
        // been lost
        Ok(is_deleted || self.read_set(set).await?.deployments.is_empty())
    }

    /// Changes the record of a set, unless the set has no deployments.
    ///
    /// `change` must be idempotent: the loop ends only when it reads a record that `change` leaves
    /// as it is.
    async fn change_set(&self, set: &str, change: impl Fn(&mut SetRecord)) -> Result<(), Error> {
        loop {
            let stored = self.read_set(set).await?;
            let mut record = stored.clone();
            change(&mut record);
            if record.deployments.is_empty() || record == stored {
                return Ok(());
            }
            let key = self.keyspace.key::<SetRecord>(&set.to_owned());
            let txn = Txn::new()
                .when([compare::written_at(key, record.revision)])
                .and_then([self.keyspace.put(&set.to_owned(), &record)]);
            self.etcd.txn(RECORDING, txn).await?;
        }
    }

    /// Writes the parts of a content, and then its unit files. Returns the number of parts.
    async fn put_content(&self, plan: &Plan, cluster: &Cluster) -> Result<u32, Error> {
        let keyspace = &self.keyspace;
        let mut records = Vec::new();
        let mut parts = 0;
        for part in plan.content.split() {
            let key = keyspace.key::<Content>(&(plan.deployment.id.to_string(), parts));
            records.push((key, records::encode(&part)));
            parts += 1;
        }
        // Write even the unit files that exist, because the leader may be about to delete them as
        // unused. Only the files of the set's latest deployment are safe to skip: they stay while
        // it is the latest, and if it is replaced first, this deployment is not recorded.
        let latest = cluster.sets.get(&plan.set).and_then(SetRecord::latest);
        let latest = latest.and_then(|latest| cluster.deployment_content(latest));
        let kept: BTreeSet<Hash> = latest.iter().flat_map(Content::unit_files).collect();
        for (hash, file) in &plan.files {
            let is_safe_to_skip = kept.contains(hash) && cluster.files.contains_key(hash);
            if !is_safe_to_skip {
                let value = records::encode(&File::from(&**file));
                records.push((keyspace.key::<File>(hash), value));
            }
        }
        for batch in batches(&records, MAX_TXN_OPS, MAX_TXN_BYTES, |(_, value)| {
            value.len()
        }) {
            let puts = batch.iter().cloned();
            let puts: Vec<TxnOp> = puts
                .map(|(key, value)| TxnOp::put(key, value, None))
                .collect();
            self.etcd.txn(RECORDING, Txn::new().and_then(puts)).await?;
        }
        Ok(parts)
    }

    /// Adds a deployment to the record of its set. Returns false if its number is taken, or if the
    /// leader has deleted its content as abandoned.
    async fn add_deployment(&self, plan: &Plan, deployment: &Deployment) -> Result<bool, Error> {
        let (keyspace, set) = (&self.keyspace, &*plan.set);
        let first_part = keyspace.key::<Content>(&(deployment.id.to_string(), 0));
        loop {
            let mut record = self.read_set(set).await?;
            // succeed if the deployment is already recorded: the answer to an earlier attempt may
            // have been lost
            if record
                .deployments
                .iter()
                .any(|stored| stored.id == deployment.id)
            {
                return Ok(true);
            }
            if record.latest().map_or(0, |latest| latest.number) != deployment.number - 1 {
                return Ok(false);
            }
            record.variables.clone_from(&plan.variables);
            let dropped = record.push(deployment.clone());
            let mut writes = vec![keyspace.put(&set.to_owned(), &record)];
            writes.extend(dropped.map(|dropped| self.delete_content(&dropped.id)));
            let key = keyspace.key::<SetRecord>(&set.to_owned());
            let txn = Txn::new()
                .when([
                    compare::written_at(key, record.revision),
                    compare::exists(first_part.clone()),
                ])
                .and_then(writes);
            if self.etcd.txn(RECORDING, txn).await?.succeeded() {
                return Ok(true);
            }
            let part = self.etcd.get(RECORDING, first_part.clone()).await?;
            if part.kvs().is_empty() {
                return Ok(false);
            }
        }
    }

    /// Reads the record of a set. A missing or malformed one has no deployments.
    async fn read_set(&self, set: &str) -> Result<SetRecord, Error> {
        let key = self.keyspace.key::<SetRecord>(&set.to_owned());
        let response = self.etcd.get("reading a set", key).await?;
        let Some(record) = response.kvs().first() else {
            return Ok(SetRecord::default());
        };
        let stored = self.keyspace.decode::<SetRecord>(record);
        Ok(SetRecord {
            revision: record.mod_revision(),
            ..stored.map(|decoded| decoded.value).unwrap_or_default()
        })
    }

    fn delete_content(&self, id: &Arc<str>) -> TxnOp {
        let range = self.keyspace.parts_of(id);
        TxnOp::delete(
            range.start,
            Some(DeleteOptions::new().with_range(range.end)),
        )
    }
}
