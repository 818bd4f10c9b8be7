//! [`Contents`], and the state that uploads, fetches and the reconciler share.
//!
//! A *content* is the bytes of one shipped file. A *manifest* lists the files of a unit, and a
//! *copy* is a manifest with all its contents on one machine. Contents travel in *parts* of up to 1
//! MiB. The *store* is this machine's directory of contents, not the cluster's registry.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use api_types::v2::MissingContent;
use futures_util::{Stream, stream};
use members::ClusterHandle;
use model::MachineId;
use model::content::{Content, Copies, Digest};
use parking_lot::Mutex;
use records::Registry;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{ContentStore, PartReader, Usage};

/// What a machine needs to keep contents.
pub struct Options {
    /// This machine.
    pub machine: MachineId,
    /// The directory of the store (`content_dir=` in fleet.conf).
    pub directory: PathBuf,
    /// The limit of the store in bytes (`content_quota_bytes=`).
    pub quota: u64,
    /// `store_voters=`, from which the number of copies follows.
    pub voters: usize,
    /// The cluster's records.
    pub registry: Registry,
    /// Reaches other machines. `None` if this machine has no certificate.
    pub cluster: Option<ClusterHandle>,
}

/// The contents of one machine, and its access to those of the others. Cheap to clone.
#[derive(Clone)]
pub struct Contents(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) machine: MachineId,
    pub(crate) voters: usize,
    pub(crate) registry: Registry,
    pub(crate) cluster: Option<ClusterHandle>,
    pub(crate) store: Arc<ContentStore>,
    /// The records as the reconciler last saw them. `None` while it has nothing to look after.
    pub(crate) copies: watch::Sender<Option<Arc<Copies>>>,
    /// Wakes the reconciler.
    pub(crate) wake: Notify,
    pub(crate) reservations: Mutex<BTreeMap<Digest, Reservation>>,
    /// Answered when the reconciler has deleted what it can.
    pub(crate) space_requests: Mutex<Vec<oneshot::Sender<()>>>,
    /// Lets one task at a time fetch each manifest.
    pub(crate) fetching: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl Contents {
    /// Creates the handle without any I/O. Uploads work only while [`run`](Self::run) is running.
    pub fn new(options: Options) -> Self {
        Contents(Arc::new(Shared {
            machine: options.machine,
            voters: options.voters,
            registry: options.registry,
            cluster: options.cluster,
            store: Arc::new(ContentStore::new(options.directory, options.quota)),
            copies: watch::Sender::new(None),
            wake: Notify::new(),
            reservations: Mutex::default(),
            space_requests: Mutex::default(),
            fetching: Mutex::default(),
        }))
    }

    /// The number of copies that the machines maintain.
    pub fn desired_copies(&self, copies: &Copies) -> usize {
        copies.desired(self.0.voters)
    }

    /// The figures of this machine's store.
    pub fn usage(&self) -> Usage {
        self.0.store.usage()
    }

    /// Writes a content that was [fetched](Self::fetch) to `to`. Blocks.
    ///
    /// # Errors
    /// `to` fails, or the content is missing or damaged (`InvalidData`). The next fetch replaces it.
    pub fn copy_to(&self, content: Content, to: &mut dyn io::Write) -> io::Result<()> {
        let copied = self.0.store.copy_to(content, to);
        copied.inspect_err(|_| self.0.wake.notify_one())
    }

    /// Returns the content with a digest, if this machine has it.
    #[boxed::future]
    pub async fn find(&self, digest: Digest) -> Option<Content> {
        self.on_disk(move |store| store.find(digest)).await
    }

    /// Streams the `wanted` contents as encoded parts. Skips those that this machine lacks.
    pub fn read(&self, wanted: Vec<MissingContent>) -> impl Stream<Item = Vec<u8>> + Send + use<> {
        let reader = PartReader::new(self.0.store.clone(), wanted);
        stream::unfold(reader, |mut reader| async move {
            let (parts, reader) = blocking(move || (reader.read(), reader)).await;
            (!parts.is_empty()).then_some((parts, reader))
        })
    }

    /// Uses the store on a thread that may block.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ContentStore) -> T + Send + 'static,
    ) -> T {
        let store = self.0.store.clone();
        blocking(move || work(&store)).await
    }

    /// Waits until the records meet a condition or the deadline has passed, and returns them.
    pub(crate) async fn copies_when(
        &self,
        deadline: Instant,
        condition: impl Fn(&Copies) -> bool,
    ) -> Option<Arc<Copies>> {
        let mut copies = self.0.copies.subscribe();
        let is_met = copies.wait_for(|copies| copies.as_deref().is_some_and(&condition));
        // the caller examines the records in both cases
        drop(tokio::time::timeout_at(deadline, is_met).await);
        self.0.copies.borrow().clone()
    }
}

impl fmt::Debug for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contents").finish_non_exhaustive()
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match os::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // the runtime shuts down
        Err(_) => std::future::pending().await,
    }
}

/// Keeps a manifest from being deleted while a client is about to name it in a unit file.
pub(crate) struct Reservation {
    pub(crate) until: Instant,
    /// Whether a unit file has named the manifest since the last request.
    pub(crate) is_fulfilled: bool,
    /// Cancelled when the other machines have sent the contents that they have. `None` before they
    /// are asked.
    pub(crate) gathered: Option<CancellationToken>,
}
