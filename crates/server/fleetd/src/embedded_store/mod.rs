//! The embedded store, which keeps the cluster's records on its machines, so that no etcd is needed.
//!
//! fleetd uses its own store within the process, and the stores of a few members replicate
//! the records. `etcdctl` uses a unix socket that only root can open: anyone who can write to the store
//! can run any unit as root on every machine.

mod addresses;
mod automatic_backups;
mod control;
mod failed_disk;
mod last_leader;
mod members;
pub(crate) mod missing_copy;
mod only_machine;
mod removal;
mod summary;

pub use members::cluster_options;
pub use only_machine::Members;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::MachineId;
use records::{Channel, Registry};
use store::{ClusterOptions, Options, Store};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use self::only_machine::Places;
use crate::config::Config;
use crate::sockets;

/// Maximum time for the store to answer its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The running store and its socket.
pub struct EmbeddedStore {
    store: Store,
    places: Places,
    members: Members,
    /// The number of members with a copy in a large cluster.
    max_copies: usize,
    initial_revision: i64,
    closing: CancellationToken,
    /// Cancelled when fleetd must start again, because the records were replaced.
    has_new_records: CancellationToken,
    /// The records that this machine had before it joined again.
    previous_records: Option<PathBuf>,
    /// Notified when an automatic backup must not wait for its time.
    backup_due: Arc<Notify>,
    /// Why the latest automatic backup has failed.
    backup_error: watch::Receiver<Option<String>>,
    key_prefix: String,
}

/// Why the store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The data in `store_dir` cannot be read.
    #[error("opening the embedded store in {}", .dir.display())]
    Open {
        /// The directory of `store_dir`.
        dir: PathBuf,
        /// The store's error.
        source: store::Error,
    },
    /// The store has stopped, for example because the disk is full.
    #[error("the embedded store failed")]
    Failed(#[source] Arc<store::Error>),
    /// The store has run from memory, and its disk has space again.
    #[error("the disk of the embedded store has space again: restarting, units keep running")]
    DiskIsBack,
    /// The records were restored from a backup, or recovered.
    #[error("the cluster has a new store: restarting, units keep running")]
    NewRecords,
    /// The other members have continued as a new cluster.
    #[error(
        "the cluster continues without this machine's store: joining the member at {0} again, units \
         keep running"
    )]
    LeftBehind(String),
    /// The other members have continued as a new cluster, and have removed this machine.
    #[error(
        "the cluster continues at {0}, and this machine was removed from it: restarting without a vote, units \
         keep running"
    )]
    Removed(String),
}

impl StoreError {
    /// Whether the store's directory must not be used any more. Then the machine needs a new copy of
    /// the records.
    pub(crate) fn discards_records(&self) -> bool {
        match self {
            StoreError::LeftBehind(_) => true,
            StoreError::Failed(error) => matches!(**error, store::Error::Restored { .. }),
            _ => false,
        }
    }
}

impl EmbeddedStore {
    /// Opens the store and its socket for `etcdctl`. `cluster` tells how to reach the other members,
    /// if there may be any.
    ///
    /// A damaged store is replaced by a copy of another member's, or by its spare.
    ///
    /// # Errors
    /// The data cannot be read.
    #[boxed::future]
    pub async fn start(
        config: &Config,
        machine: &MachineId,
        socket: &Path,
        cluster: Option<ClusterOptions>,
        members: Members,
    ) -> Result<Self, StoreError> {
        let has_others = cluster
            .as_ref()
            .is_some_and(|cluster| !cluster.join.is_empty());
        let places = Places {
            disk: config.store_dir.clone(),
            memory: socket.with_file_name("store-in-memory"),
        };
        let dir = config.store_dir.clone();
        let unusable = |source| StoreError::Open {
            dir: dir.clone(),
            source,
        };
        // without its file, the store would begin a new cluster
        if members.is_only_machine()
            && store::spare::file_size(&dir).is_none()
            && store::spare::replace_with_spare(&dir).map_err(unusable)?
        {
            tracing::error!("the cluster's store is missing: continuing with its spare copy");
        }
        let options = Options {
            dir: places.choose(&members).await,
            name: machine.to_string(),
            client_urls: vec![format!("unix://{}", socket.display())],
            quota_bytes: config.store_quota_bytes,
            cluster,
        };
        let previous_records = previous_records(&dir);
        last_leader::inherit(&dir);
        let store = match Store::open(options.clone()).await {
            Err(error @ store::Error::Damaged { .. })
                if members.is_only_machine()
                    && store::spare::replace_with_spare(&dir).map_err(unusable)? =>
            {
                tracing::error!(%error, "continuing with the spare copy of the cluster's store");
                let dir = places.choose(&members).await;
                Store::open(Options { dir, ..options })
                    .await
                    .map_err(unusable)?
            }
            Err(error @ store::Error::Damaged { .. }) if has_others => {
                tracing::error!(%error, "copying the cluster's store from another member");
                EmbeddedStore::discard_records(&dir)?;
                Store::open(options).await.map_err(unusable)?
            }
            opened => opened.map_err(unusable)?,
        };
        // other members may have later revisions than this one
        let initial_revision = if has_others {
            0
        } else {
            current_revision(&store).await
        };
        let closing = CancellationToken::new();
        let (target, backup_due) = (
            automatic_backups::Target::new(config),
            Arc::<Notify>::default(),
        );
        let (errors, backup_error) = watch::channel(None);
        let leaders = last_leader::follow(store.clone(), dir.clone());
        os::task::spawn(closing.clone().run_until_cancelled_owned(leaders));
        let backups = automatic_backups::run(store.clone(), target, backup_due.clone(), errors);
        os::task::spawn(closing.clone().run_until_cancelled_owned(backups));
        let removal = removal::follow(store.clone(), dir.clone());
        os::task::spawn(closing.clone().run_until_cancelled_owned(removal));
        if places.is_in_memory() {
            tracing::error!(dir = %dir.display(), "the disk takes no writes: the embedded store runs from memory");
        } else {
            let spare = only_machine::keep_spare(store.clone(), dir, members.clone());
            os::task::spawn(closing.clone().run_until_cancelled_owned(spare));
        }
        serve_etcdctl(&store, socket, &closing).await;
        os::task::spawn(log_quota(store.clone()));
        Ok(EmbeddedStore {
            store,
            places,
            members,
            max_copies: store::wanted_copies(config.store_voters),
            initial_revision,
            closing,
            has_new_records: CancellationToken::new(),
            previous_records,
            backup_due,
            backup_error,
            key_prefix: config.etcd_key_prefix.clone(),
        })
    }

    /// The revision at which the store was opened. If this machine has seen a later one, the store
    /// has lost records.
    pub fn initial_revision(&self) -> i64 {
        self.initial_revision
    }

    /// The store itself.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Waits until the store cannot be used any more, and a restart of fleetd can help.
    pub async fn ended(&self) -> StoreError {
        tokio::select! {
            () = self.has_new_records.cancelled() => StoreError::NewRecords,
            error = self.failed() => error,
            () = self.places.wait_for_room(), if self.places.is_in_memory() => StoreError::DiskIsBack,
            cluster = self.store.left_behind() => if cluster.is_open {
                StoreError::LeftBehind(cluster.address)
            } else {
                StoreError::Removed(cluster.address)
            },
        }
    }

    async fn failed(&self) -> StoreError {
        let Err(error) = self.store.closed().await else {
            return std::future::pending().await;
        };
        if matches!(*error, store::Error::File { .. }) {
            // the only machine restarts at once, with its store in memory
            let may_leave_disk = self.is_only_machine() && !self.places.is_in_memory();
            if !(may_leave_disk && self.places.leave_full_disk().await) {
                failed_disk::wait_until_writable(&self.places.disk, &error).await;
            }
        }
        StoreError::Failed(error)
    }

    /// Keeps the records under another name, because they are damaged or the cluster has others.
    ///
    /// # Errors
    /// The directory of the store cannot be renamed.
    pub fn discard_records(dir: &Path) -> Result<(), StoreError> {
        let kept = store::set_aside(dir).map_err(|source| StoreError::Open {
            dir: dir.to_owned(),
            source,
        })?;
        if let Some(kept) = kept {
            tracing::warn!(kept = %kept.display(), "the previous store of this machine is kept");
        }
        Ok(())
    }

    /// Closes the store. All acknowledged writes are on the disk then.
    ///
    /// # Errors
    /// The store failed before, or while it was closed. No acknowledged write is lost.
    pub async fn close(self) -> Result<(), StoreError> {
        self.closing.cancel();
        self.store.close().await.map_err(StoreError::Failed)
    }
}

/// The records that were set aside because the cluster continued without this machine, if there are
/// no newer ones yet.
fn previous_records(dir: &Path) -> Option<PathBuf> {
    if dir.exists() {
        return None;
    }
    store::last_set_aside(dir).filter(|kept| store::superseded_by(kept).is_some())
}

/// Returns 0 if the store does not answer. [`EmbeddedStore::ended`] reports that error.
async fn current_revision(store: &Store) -> i64 {
    let channel = Channel::Custom(store.service());
    match Registry::from_channel(channel, "/", FIRST_REQUEST_TIMEOUT).await {
        Ok(registry) => registry.ping().await.unwrap_or_default(),
        Err(_) => 0,
    }
}

/// Serves `etcdctl` on a unix socket. The cluster works without it, so a failure is only logged.
async fn serve_etcdctl(store: &Store, socket: &Path, closing: &CancellationToken) {
    match sockets::listen_private(socket).await {
        Ok(listener) => {
            let serve = store.serve_unix(listener, closing.clone().cancelled_owned());
            os::task::spawn(log_failure(serve));
        }
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "embedded store is not available to etcdctl");
        }
    }
}

async fn log_failure(serve: impl Future<Output = Result<(), store::Error>>) {
    if let Err(error) = serve.await {
        let error: &dyn std::error::Error = &error;
        tracing::error!(error, "serving the embedded store failed");
    }
}

/// Logs when the store reaches its quota, and when it accepts writes again.
async fn log_quota(store: Store) {
    let mut quota_exceeded = store.quota_exceeded();
    let log_changes = async {
        while quota_exceeded.changed().await.is_ok() {
            if *quota_exceeded.borrow_and_update() {
                tracing::error!(
                    "embedded store is full and refuses writes: destroy units, or raise \
                     store_quota_bytes and restart fleetd"
                );
            } else {
                tracing::info!("embedded store accepts writes again");
            }
        }
    };
    tokio::select! {
        () = log_changes => {}
        _ = store.closed() => {}
    }
}
