//! The cluster's records, kept in etcd.
//!
//! [`Registry`] is a connection to them. `records/mod.rs` lists all records with their keys, values
//! and writers.
//!
//! | task | start here |
//! |---|---|
//! | register a machine, keep its lease, publish unit states | [`Registry::join`], [`Membership`] |
//! | elect a leader, write the schedule | [`Membership::campaign`], [`Leadership`] |
//! | follow the whole cluster | [`Registry::mirror`] |
//! | follow one machine's schedule | [`Registry::watch_schedule`] |
//! | read selected records once | [`Registry::snapshot`], [`Registry::unit_snapshot`] |
//! | record and carry out deployments | [`Registry::record_deployment`], [`Leadership::advance_deployment`] |
//! | request and carry out rollouts | [`Registry::put_rollout`], [`Leadership::advance_rollout`] |
//! | submit units, cordon machines | [`Registry::put_units`], [`Registry::cordon`] |
//! | manage members, users and join tokens | [`Registry::identity_records`] |
//! | read and record the runs of jobs | [`Registry::run_logs`], [`Registry::update_run_logs`] |
//! | follow and publish the copies of files | [`Registry::watch_copies`], [`Membership::publish_copies`] |
//! | follow and write the records of volumes | [`Registry::watch_volumes`], [`Membership::put_volume`] |
//! | note and publish what this machine has checked | [`Registry::own_conditions`], [`Membership::publish_conditions`] |
//! | follow and write the tables of the front and of the names | [`Registry::watch_table`], [`Registry::table_writer`] |
//! | read events | [`Registry::list_events`], [`Registry::watch_events`] |
//!
//! Every write compares what entitles its writer: the revision of the unit that the API has read,
//! the lease of the [`Membership`], or the election of the [`Leadership`]. A writer that has lost
//! its right writes nothing.
//!
//! The API of this crate uses the types of `model` and `unitfile`. A malformed record is logged
//! once and ignored.
//!
//! A *rollback* means that etcd was restored to an earlier state. The restored schedule might stop
//! units that are still wanted, so machines ignore it until the leader has begun a new *epoch* and
//! decided the schedule again.

mod claims;
mod commit;
mod compare;
mod conditions;
mod copies;
mod decoding;
mod deployments;
mod duplicates;
mod early_expiry;
mod epoch;
mod error;
mod events;
mod fencing;
mod holders;
mod identity;
mod inherited_lease;
mod join;
mod leadership;
mod membership;
mod metadata;
mod mirror;
mod operations;
mod operator_requests;
mod records;
mod rollouts;
mod runs;
mod schedule;
mod snapshot;
mod store_condition;
mod strict;
mod superseded;
mod tables;
mod transfer;
mod unit_states;
mod units;
mod unresponsive;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

pub use claims::{ClaimOutcome, OwnClaim};
pub use commit::CommitSummary;
pub use conditions::{CheckWatch, OwnConditions};
pub use copies::CopyWatch;
pub use deployments::{DueStep, StepWatch};
pub use error::{CommitError, JoinError, MemberError};
pub use etcd_access::{
    Backoff, Channel, Error, EtcdCause, LeaseExpired, OperationStats, Options, ServerStatus,
    random_u64,
};
pub use events::{EventBatch, EventList, EventRecord, EventTrimmer, EventWatch, MAX_EVENT_RECORDS};
pub use fencing::{FenceLock, LossWatch};
pub use holders::HolderWatch;
pub use identity::{
    AccessList, AccessListWatch, AuthorityRecord, CaReplacementRecord, CredentialRecord,
    CredentialValue, CredentialWrite, IdentityRecords, JoinCheck, JoinPermit, MemberRecord,
    NewAuthority, Renewal, SignIn, SignInKind, UserLimit, UserRecord, VaultEntry, VaultWatch,
};
pub use inherited_lease::InheritedLease;
pub use leadership::{LeaderWatch, Leadership};
pub use membership::Membership;
pub use metadata::MetadataChange;
pub use mirror::{Feed, Mirror};
pub use rollouts::StoredRollout;
pub use runs::RunLogs;
pub use schedule::ScheduleWatch;
pub use snapshot::{RecordKind, UnitSnapshot};
pub use tables::{TableWatch, TableWriter};
pub use units::{Precondition, UnitEvents, UnitWrite, WriteOutcome};
pub use unresponsive::LeaseMonitor;
pub use volumes::VolumeWatch;

use epoch::RequiredEpoch;
use etcd_access::{Etcd, Range, RangeWatch, txn_records};
use etcd_client::{KeyValue, Txn};
use records::{Keyspace, Record};
use tokio::time::Instant;

/// The prefix below which fleet 1.0 keeps its records.
pub const DEFAULT_PREFIX: &str = "/_coreos.com/fleet/";

/// Maximum number of operations in a transaction (the default of etcd's `--max-txn-ops`).
const MAX_TXN_OPS: usize = 128;

/// A connection to the cluster's records. Cheap to clone; all clones share the connection.
#[derive(Clone)]
pub struct Registry {
    etcd: Arc<Etcd>,
    keyspace: Arc<Keyspace>,
    required_epoch: Arc<RequiredEpoch>,
    /// Numbers the event records that this process writes.
    event_number: Arc<AtomicU32>,
    own_conditions: OwnConditions,
    feed: Arc<mirror::FeedSlot>,
}

impl Registry {
    /// Prepares a connection to etcd. An unreachable server shows in the first call.
    ///
    /// # Errors
    /// Fails if the options are invalid or a certificate cannot be read.
    #[boxed::future]
    pub async fn connect(options: &Options, prefix: &str) -> Result<Self, Error> {
        Ok(Self::new(Etcd::connect(options).await?, prefix))
    }

    /// Uses an existing channel, such as that of the embedded store.
    ///
    /// # Errors
    /// None are known: nothing is sent yet.
    #[boxed::future]
    pub async fn from_channel(
        channel: Channel,
        prefix: &str,
        request_timeout: Duration,
    ) -> Result<Self, Error> {
        let etcd = Etcd::from_channel(channel, request_timeout).await?;
        Ok(Self::new(etcd, prefix))
    }

    /// Uses existing channels to the stores of other machines. There must be at least one.
    ///
    /// # Errors
    /// None are known: nothing is sent yet.
    #[boxed::future]
    pub async fn from_channels(
        channels: Vec<Channel>,
        prefix: &str,
        request_timeout: Duration,
    ) -> Result<Self, Error> {
        let etcd = Etcd::from_channels(channels, request_timeout).await?;
        Ok(Self::new(etcd, prefix))
    }

    fn new(etcd: Etcd, prefix: &str) -> Self {
        let rollbacks = etcd.rollback_detector().rollbacks();
        Registry {
            etcd: Arc::new(etcd),
            keyspace: Arc::new(Keyspace::new(prefix)),
            required_epoch: Arc::new(RequiredEpoch::new(rollbacks)),
            event_number: Arc::default(),
            own_conditions: OwnConditions::default(),
            feed: Arc::default(),
        }
    }

    /// Reads one small record to check whether etcd answers. Returns the current revision.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn ping(&self) -> Result<i64, Error> {
        let key = self.keyspace.key::<records::Leader>(&());
        let response = self.etcd.get("pinging the store", key).await?;
        Ok(response.header().map_or(0, |header| header.revision()))
    }

    /// Whether the records are in an etcd, and not in the embedded store.
    pub fn is_external(&self) -> bool {
        self.etcd.is_external()
    }

    /// Returns the status of each server of an external etcd, in the order of
    /// [`Options::endpoints`].
    #[boxed::future]
    pub async fn server_statuses(&self) -> Vec<Result<ServerStatus, Error>> {
        self.etcd.server_statuses().await
    }

    /// Deletes the history of etcd before a revision. Watches that need it read all records again.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        self.etcd.compact(revision).await
    }

    /// Returns the time since etcd last answered any request. `None` if it never did.
    pub fn last_contact(&self) -> Option<Duration> {
        self.etcd.last_contact()
    }

    /// Returns the highest revision that this machine knows.
    pub fn revision(&self) -> i64 {
        self.etcd.rollback_detector().revision()
    }

    /// Continues from the revision and the required epoch that an earlier process of this machine
    /// knew.
    pub fn observe_revision(&self, revision: i64, epoch: u64) {
        self.required_epoch.follow(epoch);
        self.etcd.rollback_detector().resume_from(revision);
    }

    /// Returns the earliest epoch whose schedule this machine follows. It rises with each rollback
    /// of etcd.
    pub fn epoch(&self) -> u64 {
        self.required_epoch.get()
    }

    /// Records that this machine follows the schedule of an epoch, and none of an earlier one.
    pub fn follow_epoch(&self, epoch: u64) {
        self.required_epoch.follow(epoch);
    }

    /// Waits until this machine requires a later epoch than `epoch`.
    #[boxed::future]
    pub async fn required_epoch_after(&self, epoch: u64) {
        self.required_epoch.wait_until_after(epoch).await;
    }

    /// Returns when etcd was last found to have been restored to an earlier state. `None` if it
    /// never was.
    pub fn last_rollback(&self) -> Option<Instant> {
        self.etcd.rollback_detector().last_rollback()
    }

    /// Waits before the next attempt: until the backoff's delay is over, or etcd answers another
    /// call after an outage.
    pub async fn back_off(&self, backoff: &mut Backoff) {
        self.etcd.back_off(backoff).await;
    }

    /// Returns statistics of all calls to etcd, by operation. Watches and lease renewals are not
    /// included.
    pub fn operations(&self) -> BTreeMap<&'static str, OperationStats> {
        self.etcd.operations()
    }

    /// Returns how many records all watches have delivered, including their snapshots.
    pub fn watched_records(&self) -> u64 {
        self.etcd.watched_records()
    }

    /// Returns how the keys of each open watch begin, without their common prefix. The mirror's is
    /// empty.
    pub fn watches(&self) -> Vec<String> {
        let (external, all) = (self.keyspace.identity_prefix(), self.keyspace.everything());
        let prefixes = [
            identity::HIDDEN_PREFIX,
            &external,
            &String::from_utf8_lossy(&all.start),
        ];
        let start = |range: &Range| {
            let mut starts = prefixes
                .iter()
                .filter_map(|it| range.start.strip_prefix(it.as_bytes()));
            let start = starts.next().unwrap_or(&range.start);
            String::from_utf8_lossy(start).into_owned()
        };
        self.etcd
            .watched_ranges()
            .iter()
            .map(|range| start(range))
            .collect()
    }

    /// Writes a record. With `revision`, it returns false if the record was last written at another one.
    async fn put_if_written_at<R: Record>(
        &self,
        operation: &'static str,
        id: &R::Id,
        value: &R,
        revision: Option<i64>,
    ) -> Result<bool, Error> {
        let unchanged =
            revision.map(|revision| compare::written_at(self.keyspace.key::<R>(id), revision));
        let txn = Txn::new()
            .when(Vec::from_iter(unchanged))
            .and_then([self.keyspace.put(id, value)])
            .or_else([self.keyspace.get::<R>(id)]);
        let response = self.etcd.txn(operation, txn).await?;
        // an equal record counts as success: an earlier attempt whose answer was lost may have
        // written it
        let is_written = |stored: &KeyValue| stored.value() == records::encode(value);
        Ok(response.succeeded() || txn_records(&response).iter().any(is_written))
    }

    /// Waits until a key has no record, or one for which `remains` is false.
    async fn wait_while(&self, key: String, remains: impl Fn(&KeyValue) -> bool) {
        let mut watch = RangeWatch::small(self.etcd.clone(), Range::key(key));
        loop {
            let update = watch.next().await;
            match update.changes.last() {
                None if update.is_complete => return,
                Some(last) if !last.written().is_some_and(&remains) => return,
                _ => {}
            }
        }
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}
