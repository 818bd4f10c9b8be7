//! The conditions of this machine, and the checks that the leader asks for.
//!
//! A *condition* is the result of one check: true, false or unknown. Its *subject* is what was
//! checked.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use etcd_access::{Backoff, Error, Range, RangeWatch};
use etcd_client::{GetOptions, Txn, TxnOp};
use model::condition::{Checker, Checks, Condition, Conditions, Subject};
use tokio::sync::watch;

use crate::{Leadership, MAX_TXN_OPS, Membership, Registry};

const PUBLISHING: &str = "publishing conditions";

/// What the components of this machine have checked. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct OwnConditions {
    found: watch::Sender<Conditions>,
    published: watch::Sender<Conditions>,
}

impl OwnConditions {
    /// Notes the result of a check. It is published if its status or its reason has changed.
    pub fn set(&self, subject: Subject, mut condition: Condition) {
        self.found.send_if_modified(|all| {
            let known = all.get(&subject);
            condition.since = match known {
                Some(known) if known.status == condition.status => known.since,
                _ => os::time::unix_time().as_secs(),
            };
            // A true condition that turns false at 10:00 and unknown at 11:00 was true until 10:00.
            // The time is 0 while the condition is true, and if it never was.
            condition.true_until = match known {
                _ if condition.is_true() => 0,
                Some(known) if known.is_true() => condition.since,
                Some(known) => known.true_until,
                None => 0,
            };
            let has_changed = known != Some(&condition);
            all.insert(subject, condition);
            has_changed
        });
    }

    /// Notes the result of a check that is published only while it fails.
    pub fn set_failure(&self, subject: Subject, reason: Option<String>) {
        match reason {
            Some(reason) => self.set(subject, Condition::failed(reason)),
            None => self.remove(&subject),
        }
    }

    /// Withdraws a condition that the machine no longer checks.
    pub fn remove(&self, subject: &Subject) {
        self.found
            .send_if_modified(|all| all.remove(subject).is_some());
    }

    /// Returns the latest result of a check.
    pub fn get(&self, subject: &Subject) -> Option<Condition> {
        self.found.borrow().get(subject).cloned()
    }

    /// Calls a function with the latest results.
    pub fn read<T>(&self, read: impl FnOnce(&Conditions) -> T) -> T {
        read(&self.found.borrow())
    }

    /// Returns a receiver that sees each change of the results.
    pub fn subscribe(&self) -> watch::Receiver<Conditions> {
        self.found.subscribe()
    }

    /// Waits until the records have all results.
    pub async fn flushed(&self) {
        // cannot fail: `self` has the sender
        _ = self
            .published
            .subscribe()
            .wait_for(|published| *published == *self.found.borrow())
            .await;
    }
}

/// A watch of one list of checks.
pub struct CheckWatch {
    registry: Registry,
    watch: RangeWatch,
}

impl Registry {
    /// Returns the place in which the components of this machine note their conditions.
    pub fn own_conditions(&self) -> &OwnConditions {
        &self.own_conditions
    }

    /// Watches a list of checks. The first [`changed`](CheckWatch::changed) returns the present one.
    pub fn watch_checks(&self, checker: &Checker) -> CheckWatch {
        let watch = RangeWatch::small(self.etcd.clone(), self.key_range::<Checks>(checker));
        CheckWatch {
            registry: self.clone(),
            watch,
        }
    }
}

impl CheckWatch {
    /// Waits for a change, through any outage. Returns the list, if there is one. Cancel safe.
    pub async fn changed(&mut self) -> Option<Checks> {
        loop {
            let update = self.watch.next().await;
            if update.is_complete || !update.changes.is_empty() {
                let record = update.changes.last()?.written()?;
                return Some(self.registry.keyspace.decode::<Checks>(record)?.value);
            }
        }
    }
}

impl Membership {
    /// Keeps the records in agreement with [`Registry::own_conditions`], through any outage.
    #[boxed::future]
    pub async fn publish_conditions(&self) -> Infallible {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
        loop {
            tokio::select! {
                Err(error) = self.publish_changed_conditions() => {
                    tracing::debug!(%error, "cannot publish conditions");
                    self.registry.back_off(&mut backoff).await;
                }
                // publish again after a restore, which brings earlier conditions back
                () = self.registry.required_epoch_after(self.registry.epoch()) => {}
            }
        }
    }

    async fn publish_changed_conditions(&self) -> Result<Infallible, Error> {
        let (registry, machine) = (&self.registry, &self.machine.id);
        let (own, keyspace) = (&registry.own_conditions, &registry.keyspace);
        let id = |subject: &Subject| (machine.clone(), subject.clone());
        let (mut results, mut stored) = (own.found.subscribe(), self.stored_conditions().await?);
        loop {
            let found = results.borrow_and_update().clone();
            let changed = found
                .iter()
                .filter(|(subject, condition)| stored.get(subject) != Some(condition));
            let puts = changed.map(|(subject, condition)| {
                keyspace.put_on_lease(&id(subject), condition, self.lease)
            });
            let withdrawn = stored.keys().filter(|subject| !found.contains_key(subject));
            let deletions = withdrawn.map(|subject| keyspace.delete::<Condition>(&id(subject)));
            let writes: Vec<TxnOp> = puts.chain(deletions).collect();
            for batch in writes.chunks(MAX_TXN_OPS) {
                // no comparison guards the puts: etcd refuses the lease of a membership that has
                // ended
                registry
                    .etcd
                    .txn(PUBLISHING, Txn::new().and_then(batch))
                    .await?;
            }
            own.published.send_replace(found.clone());
            stored = found;
            // cannot fail: the registry has the sender
            _ = results.changed().await;
        }
    }

    /// Reads the stored conditions of this machine. A record that is malformed or on another lease
    /// gets the default value, so that the caller rewrites or deletes it.
    async fn stored_conditions(&self) -> Result<Conditions, Error> {
        let (registry, keyspace) = (&self.registry, &self.registry.keyspace);
        let prefix =
            keyspace.key::<Condition>(&(self.machine.id.clone(), Subject::Other(String::new())));
        let response = registry
            .etcd
            .range(PUBLISHING, &Range::prefix(&prefix), GetOptions::new())
            .await?;
        let stored = response.kvs().iter().filter_map(|record| {
            let (_, subject) = keyspace.id::<Condition>(record.key())?;
            let valid = keyspace
                .decode(record)
                .filter(|_| record.lease() == self.lease);
            Some((
                subject,
                valid.map(|stored| stored.value).unwrap_or_default(),
            ))
        });
        Ok(stored.collect())
    }
}

impl Leadership {
    /// Writes lists of checks, and deletes those that are `None`. Returns the revision of the last write.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_checks(
        &self,
        lists: &BTreeMap<Checker, Option<Checks>>,
    ) -> Result<i64, Error> {
        let keyspace = &self.registry.keyspace;
        let writes = Vec::from_iter(lists.iter().map(|(checker, list)| match list {
            Some(checks) => keyspace.put(checker, checks),
            None => keyspace.delete::<Checks>(checker),
        }));
        self.write_lists("listing checks", &writes).await
    }

    /// Writes records of up to tens of kilobytes each. Returns the revision of the last write.
    pub(crate) async fn write_lists(
        &self,
        action: &'static str,
        writes: &[TxnOp],
    ) -> Result<i64, Error> {
        const LISTS_PER_TXN: usize = 16;
        let mut revision = 0;
        for batch in writes.chunks(LISTS_PER_TXN) {
            let txn = Txn::new().when([self.is_leader()]).and_then(batch);
            let response = self.registry.etcd.txn(action, txn).await?;
            let header = response.header().filter(|_| response.succeeded());
            revision = header.map_or(revision, |header| header.revision());
        }
        Ok(revision)
    }
}
