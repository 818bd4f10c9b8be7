//! The certificates that members accept, and a watch that keeps them up to date.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{Error, KeyChange, Range, RangeWatch};
use etcd_client::{GetOptions, KeyValue};
use model::MachineId;
use serde::{Deserialize, Serialize};

use super::{
    CaReplacementRecord, IdentityRecords, MemberRecord, NETWORK, NETWORK_CHANGED, REPLACEMENT,
    UserRecord, decode,
};

/// The members and the users of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessList {
    /// The revision at which the list was read or has changed. Later lists have higher ones.
    #[serde(default)]
    pub revision: i64,
    /// The members by machine ID.
    pub members: BTreeMap<MachineId, MemberRecord>,
    /// The users by name.
    pub users: BTreeMap<String, UserRecord>,
    /// The latest replacement of the CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_replacement: Option<CaReplacementRecord>,
    /// The cluster's network, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<model::network::Network>,
    /// When an administrator has last changed or disabled it, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_changed: Option<u64>,
}

/// Follows the access list.
pub struct AccessListWatch {
    list: AccessList,
    watch: RangeWatch,
    prefix: Arc<str>,
}

impl IdentityRecords {
    /// Reads the members and the users.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn read_access_list(&self) -> Result<AccessList, Error> {
        let range = self.access_list_range();
        let response = self.etcd.range("reading users", &range, GetOptions::new());
        let mut list = AccessList::default();
        let response = response.await?;
        list.revision = response.header().map_or(0, |header| header.revision());
        for record in response.kvs() {
            list.apply(&self.prefix, record, false);
        }
        Ok(list)
    }

    /// Watches the members and the users. The first [`changed`](AccessListWatch::changed) returns
    /// all of them.
    pub fn watch_access_list(&self) -> AccessListWatch {
        AccessListWatch {
            list: AccessList::default(),
            watch: RangeWatch::small(self.etcd.clone(), self.access_list_range()),
            prefix: self.prefix.clone(),
        }
    }

    /// The range of all keys from `member/` to the last user. The network, the CA's replacement and
    /// the join tokens sort between them. The CA, with its private key, is outside.
    pub(super) fn access_list_range(&self) -> Range {
        Range {
            start: format!("{}member/", self.prefix).into(),
            end: Range::prefix(&self.user_key("")).end,
        }
    }
}

impl AccessListWatch {
    /// The list after the latest change.
    pub fn list(&self) -> &AccessList {
        &self.list
    }

    /// Waits for a change, through any outage, and returns the new list. Cancel safe.
    pub async fn changed(&mut self) -> &AccessList {
        let update = self.watch.next().await;
        if update.is_complete {
            self.list = AccessList::default();
        }
        if update.is_complete || !update.changes.is_empty() {
            self.list.revision = update.revision;
        }
        for KeyChange { record, deleted } in &update.changes {
            self.list.apply(&self.prefix, record, *deleted);
        }
        &self.list
    }
}

impl AccessList {
    /// How many replacements of the CA have finished.
    pub fn ca_generation(&self) -> u32 {
        self.ca_replacement.as_ref().map_or(0, |replacement| {
            let is_unfinished = replacement.phase != model::ca_replacement::Phase::Finished;
            replacement.generation.saturating_sub(is_unfinished.into())
        })
    }

    /// Whether certificates of a CA with this generation are accepted.
    pub fn accepts_authority(&self, generation: u32) -> bool {
        let replacement = self.ca_replacement.as_ref();
        replacement.is_none_or(|replacement| generation >= replacement.earliest_generation())
    }

    /// Whether the certificate of a user is accepted, at a time in seconds since the Unix epoch.
    pub fn admits(&self, user: &UserRecord, now: u64) -> bool {
        user.expiry().is_none_or(|expires| now < expires)
            && self.accepts_authority(user.ca_generation)
    }

    /// Applies a written or deleted record. A malformed one counts as deleted.
    fn apply(&mut self, prefix: &str, record: &KeyValue, deleted: bool) {
        let key = record.key_str().unwrap_or_default();
        let written = (!deleted).then_some(record);
        match key.strip_prefix(prefix).and_then(|key| key.split_once('/')) {
            Some(("member", id)) => {
                if let Ok(id) = MachineId::parse(id) {
                    set(&mut self.members, id, written.and_then(decode));
                }
            }
            Some(("user", name)) => set(&mut self.users, name.to_owned(), written.and_then(decode)),
            None if key.strip_prefix(prefix) == Some(REPLACEMENT) => {
                self.ca_replacement = written.and_then(decode);
            }
            None if key.strip_prefix(prefix) == Some(NETWORK) => {
                self.network = written.and_then(decode);
            }
            None if key.strip_prefix(prefix) == Some(NETWORK_CHANGED) => {
                self.network_changed = written.and_then(decode);
            }
            _ => {}
        }
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => drop(map.insert(key, value)),
        None => drop(map.remove(&key)),
    }
}
