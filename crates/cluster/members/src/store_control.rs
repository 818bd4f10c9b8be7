//! What the cluster API needs from the replicated store.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use api_types::v2::{BackupSummary, DiskState, StoreRole};
use axum::body::Body;
use futures_util::future::BoxFuture;
use model::MachineId;
use store::NewCluster;
use tokio::sync::watch;

use super::ClusterHandle;

/// The replicated store, as the cluster API shows and controls it.
///
/// The messages of the errors are sent to the client.
pub trait StoreControl: Send + Sync {
    /// Describes the store. This works without a leader.
    fn status(&self) -> StoreStatus;

    /// Whether this machine has a copy of the records.
    fn has_copy(&self) -> bool;

    /// See [`store::Store::silent_members`]. The names are machine IDs.
    fn silent_members(&self) -> watch::Receiver<Vec<String>>;

    /// Writes to this machine's disk, and waits for up to `limit`. `None` if no write was tried.
    fn test_disk(&self, limit: Duration) -> BoxFuture<'_, Option<DiskState>>;

    /// Removes a member's copy from the store. Succeeds if there is none.
    fn remove_member<'a>(&'a self, id: &'a MachineId) -> BoxFuture<'a, anyhow::Result<()>>;

    /// Returns a backup of all records, including the CA's private key.
    fn backup(&self) -> BoxFuture<'_, anyhow::Result<Body>>;

    /// Returns the age of this machine's latest automatic backup; none if there is none.
    fn backup_age(&self) -> Option<Duration>;

    /// Why this machine's latest automatic backup has failed.
    fn backup_error(&self) -> Option<String>;

    /// Reads what a backup contains, and changes nothing.
    fn inspect(&self, backup: Body) -> BoxFuture<'_, anyhow::Result<BackupSummary>>;

    /// Replaces all records with those of a backup. This machine stays a member, and a replaced CA does
    /// not return.
    fn restore<'a>(
        &'a self,
        backup: Body,
        cluster: &'a ClusterHandle,
    ) -> BoxFuture<'a, anyhow::Result<()>>;

    /// Continues with this machine's copy as a new cluster.
    fn recover(&self) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Finds a cluster that continues without this machine.
    fn find_new_cluster(&self) -> BoxFuture<'_, Option<NewCluster>>;

    /// Whether the store of another machine has a leader.
    fn has_leader_at<'a>(&'a self, id: &'a MachineId, address: &'a str) -> BoxFuture<'a, bool>;

    /// Makes fleetd start again, because the records have changed its identity.
    fn restart(&self);
}

/// The state of the replicated store, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreStatus {
    /// The member that leads. `None` if there is no leader, and so no writes.
    pub leader: Option<MachineId>,
    /// Whether there is a leader, and most voters can save writes.
    pub is_writable: bool,
    /// How long there has been no leader; zero if there is one.
    pub without_leader: Duration,
    /// The members with a copy, by machine ID.
    pub members: BTreeMap<MachineId, StoreMember>,
    /// In a cluster with more members than this, those without a copy are clients.
    pub max_copies: usize,
    /// The address of a member of the cluster that continues after this machine was removed from it.
    pub removed_by: Option<String>,
    /// The records that this machine had before it joined again, because the cluster had continued
    /// without it.
    pub previous_records: Option<PathBuf>,
}

/// A member with a copy of the replicated store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreMember {
    /// Its part in the store.
    pub role: StoreRole,
    /// See [`store::MemberStatus::online`].
    pub online: Option<bool>,
    /// Whether it answers, but does not save the writes in time.
    pub is_behind: bool,
    /// How many writes its copy is behind the leader.
    pub lag: u64,
}
