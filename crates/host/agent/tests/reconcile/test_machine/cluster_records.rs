//! Reads and damages records in the store.

use std::time::Duration;

use model::MachineId;

use super::{TIMEOUT, TestMachine, unit};

impl TestMachine {
    /// Releases the machine's claim on a unit. The agent does not notice it.
    pub(crate) async fn release_claim(&mut self, name: &str) {
        let membership = self.memberships.borrow().clone();
        membership.release(&unit(name)).await.unwrap();
    }

    /// Replaces a unit's claim with a malformed record, and returns the revision of that write.
    pub(crate) async fn corrupt_claim(&self, name: &str) -> i64 {
        let written = self.client().await.put(claim_key(name), "!", None).await;
        written.unwrap().header().unwrap().revision()
    }

    /// Deletes a unit's claim.
    pub(crate) async fn delete_claim(&self, name: &str) {
        let mut client = self.client().await;
        client.delete(claim_key(name), None).await.unwrap();
    }

    /// Waits until a unit was claimed after a revision.
    pub(crate) async fn wait_until_claimed_after(&mut self, name: &str, revision: i64) {
        while self.claim(name).is_none_or(|(_, token)| token <= revision) {
            self.mirror.changed().await;
        }
    }

    /// Overwrites the record of a unit's state, with the machine's lease or without a lease.
    pub(crate) async fn overwrite_state(&self, name: &str, value: &str, on_lease: bool) {
        let lease = self.memberships.borrow().lease * i64::from(on_lease);
        let options = etcd_client::PutOptions::new().with_lease(lease);
        let mut client = self.client().await;
        let put = client.put(state_key(name), value, Some(options));
        put.await.unwrap();
    }

    /// Deletes a unit file from the registry.
    pub(crate) async fn delete_stored_file(&self, hash: unitfile::Hash) {
        let mut client = self.client().await;
        let deleted = client.delete(format!("/fleet/file/{hash}"), None).await;
        assert_eq!(deleted.unwrap().deleted(), 1);
    }

    /// Deletes the record of a unit's state.
    pub(crate) async fn delete_state(&self, name: &str) {
        let mut client = self.client().await;
        client.delete(state_key(name), None).await.unwrap();
    }

    /// Returns the record of a unit's state and its lease.
    pub(crate) async fn state_record(&self, name: &str) -> Option<(String, i64)> {
        let found = self.client().await.get(state_key(name), None).await;
        let found = found.unwrap();
        let record = found.kvs().first()?;
        Some((record.value_str().unwrap().to_owned(), record.lease()))
    }

    /// Waits until a unit's state has this record and lease.
    pub(crate) async fn wait_for_state_record(&self, name: &str, expected: Option<(String, i64)>) {
        let waiting = async {
            while self.state_record(name).await != expected {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let written = tokio::time::timeout(TIMEOUT, waiting).await;
        written.unwrap_or_else(|_| panic!("the state of {name} was not written again"));
    }

    /// Returns the current revision of the store, which grows with each write.
    pub(crate) async fn revision(&self) -> i64 {
        let answer = self.client().await.get("x", None).await.unwrap();
        answer.header().unwrap().revision()
    }

    async fn client(&self) -> etcd_client::Client {
        let channel = records::Channel::Tonic(self.store.channel());
        etcd_client::Client::from_channel(channel, None)
            .await
            .unwrap()
    }

    /// Returns the machine that has claimed a unit, and the fencing token.
    pub(crate) fn claim(&self, name: &str) -> Option<(MachineId, i64)> {
        let claim = self.mirror.cluster().claims.get(&unit(name))?;
        Some((claim.machine.clone(), claim.revision))
    }

    /// Waits until no machine has claimed a unit.
    pub(crate) async fn wait_until_unclaimed(&mut self, name: &str) {
        while self.claim(name).is_some() {
            self.mirror.changed().await;
        }
    }
}

fn claim_key(name: &str) -> String {
    format!("/fleet/claim/{name}")
}

fn state_key(name: &str) -> String {
    format!("/fleet/state/{name}/m1")
}
