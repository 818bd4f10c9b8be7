//! Gets contents from other machines, over the cluster's port.
//!
//! A *content* is the bytes of one shipped file, and a *manifest* lists the files of a unit. A
//! response is a sequence of *parts*, each with a header and up to 1 MiB of one content.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{CONTENTS_PER_REQUEST, MissingContent};
use futures_util::StreamExt;
use hyper::Request;
use hyper::http::request::Builder;
use model::MachineId;
use model::content::{Digest, Part};
use model::files::Manifest;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::timeout;

use crate::{Contents, Error, plan};

/// The bytes that are received before they are stored. It bounds the memory of a fetch.
const BATCH_BYTES: usize = 4 << 20;

/// Maximum time between two pieces of a response. The disk of the other machine may hang.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for deleting contents when their space is needed.
const SPACE_TIMEOUT: Duration = Duration::from_secs(20);

impl Contents {
    /// Gets a manifest and all its contents onto this machine. Needs no network if they are here.
    /// Cancel safe: the next fetch continues.
    ///
    /// # Errors
    /// There is no space, or no machine that answers has the contents.
    #[boxed::future]
    pub async fn fetch(&self, digest: Digest) -> Result<Manifest, Error> {
        let _turn = self.turn_to_fetch(digest).await;
        let manifest = Arc::new(self.fetch_manifest(digest).await?);
        let missing = self.missing(digest, &manifest).await;
        if !missing.is_empty() {
            let sources = self.sources(digest).await?;
            self.fetch_from(&sources, digest, &manifest, missing)
                .await?;
        }
        self.0.wake.notify_one();
        Ok(Arc::unwrap_or_clone(manifest))
    }

    /// Gets a manifest onto this machine, without its contents.
    ///
    /// # Errors
    /// As [`fetch`](Self::fetch).
    #[boxed::future]
    pub async fn fetch_manifest(&self, digest: Digest) -> Result<Manifest, Error> {
        let read = || self.on_disk(move |store| store.manifest(digest));
        // mark the manifest as kept before it arrives, or the store could delete it as unused
        let keep = || self.on_disk(move |store| store.keep(digest));
        if let Some(manifest) = read().await? {
            keep().await?;
            return Ok(manifest);
        }
        let sources = self.sources(digest).await?;
        keep().await?;
        let mut failure = None;
        for source in &sources {
            let request = Request::get(format!("/fleet/v2/contents/{digest}?local=1"));
            let downloaded = self.download(source, request, Vec::new()).await;
            if let Some(manifest) = read().await? {
                return Ok(manifest);
            }
            failure = downloaded.err().or(failure);
        }
        Err(failure.unwrap_or_else(no_copy))
    }

    /// Asks these machines in turn for the missing contents of a manifest.
    pub(crate) async fn fetch_from(
        &self,
        sources: &[MachineId],
        digest: Digest,
        manifest: &Arc<Manifest>,
        mut missing: Vec<MissingContent>,
    ) -> Result<(), Error> {
        self.make_space(&missing).await?;
        let mut failure = None;
        for source in sources {
            let mut result = self.download_all(source, digest, &missing).await;
            if let Err(Error::Mismatch(_) | Error::Gap(_)) = result {
                // Ask the same source once more. The fault may lie in the bytes that were here
                // before: they came from a damaged copy, or a power cut has damaged them.
                missing = self.missing(digest, manifest).await;
                result = self.download_all(source, digest, &missing).await;
            }
            missing = self.missing(digest, manifest).await;
            match result {
                _ if missing.is_empty() => return Ok(()),
                Err(error) if error.is_out_of_space() => return Err(error),
                result => failure = result.err().or(failure),
            }
        }
        Err(failure.unwrap_or_else(no_copy))
    }

    /// Checks that contents fit into the store, if necessary after deleting abandoned ones.
    pub(crate) async fn make_space(&self, missing: &[MissingContent]) -> Result<(), Error> {
        let needed = total_bytes(missing);
        let check = || self.on_disk(move |store| store.check_space(needed));
        if check().await.is_ok() {
            return Ok(());
        }
        let (request, done) = oneshot::channel();
        self.0.space_requests.lock().push(request);
        self.0.wake.notify_one();
        // the second check tells whether it has helped
        _ = timeout(SPACE_TIMEOUT, done).await;
        check().await
    }

    pub(crate) async fn missing(
        &self,
        digest: Digest,
        manifest: &Arc<Manifest>,
    ) -> Vec<MissingContent> {
        let manifest = manifest.clone();
        self.on_disk(move |store| store.missing(digest, &manifest))
            .await
    }

    /// Waits until no other task fetches this manifest. Others wait while the result exists.
    async fn turn_to_fetch(&self, manifest: Digest) -> OwnedMutexGuard<()> {
        let turn = {
            let mut fetching = self.0.fetching.lock();
            fetching.retain(|_, turn| turn.strong_count() > 0);
            let entry = fetching.entry(manifest).or_default();
            let turn = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&turn);
            turn
        };
        turn.lock_owned().await
    }

    /// Returns the machines to ask, at least one. Reads the records again if the reconciler knows
    /// of no other machine with a copy, because its view may be outdated.
    async fn sources(&self, manifest: Digest) -> Result<Vec<MachineId>, Error> {
        let sources = |copies| plan::sources(copies, &manifest, &self.0.machine);
        let known = self.0.copies.borrow().clone().unwrap_or_default();
        if known
            .holders(&manifest)
            .any(|holder| *holder != self.0.machine)
        {
            return Ok(sources(&known));
        }
        let read = self.0.registry.copies().await;
        let read = read.map_err(|_| Error::Unavailable(Error::NoRecords.to_string()))?;
        let sources = sources(&read);
        if sources.is_empty() {
            return Err(no_copy());
        }
        Ok(sources)
    }

    async fn download_all(
        &self,
        source: &MachineId,
        manifest: Digest,
        missing: &[MissingContent],
    ) -> Result<(), Error> {
        for page in missing.chunks(CONTENTS_PER_REQUEST) {
            let request = Request::post(format!("/fleet/v2/contents/{manifest}/download?local=1"));
            // a list of texts and numbers can always be encoded
            let body = serde_json::to_vec(page).unwrap_or_default();
            self.download(source, request, body).await?;
        }
        Ok(())
    }

    /// Sends a request, and stores the parts of the response.
    async fn download(
        &self,
        source: &MachineId,
        head: Builder,
        body: Vec<u8>,
    ) -> Result<(), Error> {
        let failed = |cause: &dyn std::fmt::Display| {
            Error::Unavailable(format!("machine {}: {cause}", source.short()))
        };
        let Some(cluster) = &self.0.cluster else {
            let reason = "this machine has no certificate of a cluster; run \"fleetctl cluster init\" \
                          on one machine and \"fleetctl cluster join\" on the others";
            return Err(Error::Unavailable(reason.to_owned()));
        };
        let response = cluster.download(source, head, body).await;
        let mut pieces = pin!(response.map_err(|error| failed(&error))?.into_stream());
        let mut buffer = Vec::new();
        let outcome = loop {
            match timeout(IDLE_TIMEOUT, pieces.next()).await {
                Ok(Some(Ok(piece))) => buffer.extend_from_slice(&piece),
                Ok(Some(Err(error))) => break Err(failed(&error)),
                Ok(None) => break Ok(()),
                Err(_) => break Err(failed(&"it has stopped sending")),
            }
            if buffer.len() >= BATCH_BYTES {
                buffer = self.store_whole_parts(buffer).await?;
            }
        };
        self.store_whole_parts(buffer).await?;
        outcome
    }

    /// Stores the whole parts in a buffer, and returns it with the rest.
    async fn store_whole_parts(&self, mut buffer: Vec<u8>) -> Result<Vec<u8>, Error> {
        self.on_disk(move |store| {
            let (parts, rest) = Part::split(&buffer)?;
            store.receive(&parts)?;
            let stored = buffer.len() - rest.len();
            buffer.drain(..stored);
            Ok(buffer)
        })
        .await
    }
}

pub(crate) fn total_bytes(missing: &[MissingContent]) -> u64 {
    let bytes = missing.iter().map(MissingContent::bytes);
    bytes.fold(0, u64::saturating_add)
}

fn no_copy() -> Error {
    Error::Unavailable("no machine that is online has all of them".to_owned())
}
