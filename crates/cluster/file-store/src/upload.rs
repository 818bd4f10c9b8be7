//! The steps of an upload, and the check before a unit file may name a manifest.
//!
//! An upload has no session. The client asks how far it has come and sends what is missing, until
//! the answer is [`Upload::Complete`]. So it resumes after any interruption, even on another machine.
//!
//! A *manifest* lists the shipped files of a unit, and a *content* is the bytes of one file. Each
//! request *reserves* the manifest, so that machines keep it although no unit file names it yet.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{CONTENTS_PER_REQUEST, MissingContent, Upload};
use hyper::body::Bytes;
use model::content::{Content, Copies, Digest, MalformedPart, Part};
use model::files::Manifest;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::contents::Reservation;
use crate::fetch::total_bytes;
use crate::store::check_manifest_size;
use crate::{Contents, Error, plan};

/// How long the cluster needs a manifest after a client's last request, unless a unit file names it.
const RESERVATION: Duration = Duration::from_secs(600);

/// How long a request waits for other machines. Clients wait for three seconds by default.
const MAX_WAIT: Duration = Duration::from_secs(2);

impl Contents {
    /// Begins or continues the upload of a manifest, and says what the client does next.
    ///
    /// # Errors
    /// The manifest is invalid, or this machine has no space for the contents.
    #[boxed::future]
    pub async fn upload(&self, manifest: Content) -> Result<Upload, Error> {
        check_manifest_size(manifest)?;
        let (digest, deadline) = (manifest.digest, Instant::now() + MAX_WAIT);
        self.reserve(digest);
        let copies = self.copies_when(deadline, |_| true).await;
        let copies = copies.ok_or(Error::NoRecords)?;
        match self.complete_here(manifest, &copies, deadline).await {
            Ok(Some(step)) => return Ok(step),
            Ok(None) => self.0.wake.notify_one(),
            // a full disk here must not refuse a version that the cluster has
            Err(error) if error.is_out_of_space() && self.has_enough(&copies, &digest) => {}
            Err(error) => return Err(error),
        }
        let has_enough = |copies: &Copies| self.has_enough(copies, &digest);
        let copies = self.copies_when(deadline, has_enough).await;
        let copies = copies.ok_or(Error::NoRecords)?;
        Ok(self.progress(&copies, &digest))
    }

    /// Stores parts of a manifest or of its contents.
    ///
    /// # Errors
    /// The parts are malformed or do not add up to their contents, or there is no space.
    #[boxed::future]
    pub async fn receive(&self, manifest: Digest, body: Bytes) -> Result<(), Error> {
        self.reserve(manifest);
        self.on_disk(move |store| {
            let (parts, rest) = Part::split(&body)?;
            if !rest.is_empty() {
                return Err(MalformedPart.into());
            }
            store.keep(manifest)?;
            store.receive(&parts)
        })
        .await
    }

    /// Checks that a unit file may name a manifest: another one does, or enough machines have a
    /// copy. They keep it for long enough to write the unit file.
    ///
    /// # Errors
    /// There are too few copies.
    #[boxed::future]
    pub async fn require(&self, manifest: Digest) -> Result<(), Error> {
        self.reserve(manifest);
        let is_safe = |copies: &Copies| {
            copies.named.contains(&manifest) || self.has_enough(copies, &manifest)
        };
        match self.copies_when(Instant::now() + MAX_WAIT, is_safe).await {
            Some(copies) if is_safe(&copies) => Ok(()),
            Some(copies) => Err(Error::TooFewCopies {
                manifest,
                copies: copies.holders(&manifest).count(),
                required: copies.required(self.0.voters),
            }),
            None => Err(Error::NoRecords),
        }
    }

    fn reserve(&self, manifest: Digest) {
        let mut reservations = self.0.reservations.lock();
        let earlier = reservations.remove(&manifest);
        if earlier.as_ref().is_none_or(|earlier| earlier.is_fulfilled) {
            self.0.wake.notify_one();
        }
        let reservation = Reservation {
            until: Instant::now() + RESERVATION,
            is_fulfilled: false,
            gathered: earlier.and_then(|earlier| earlier.gathered),
        };
        reservations.insert(manifest, reservation);
    }

    /// Returns the next step towards a complete copy on this machine; `None` if it has one.
    async fn complete_here(
        &self,
        content: Content,
        copies: &Copies,
        deadline: Instant,
    ) -> Result<Option<Upload>, Error> {
        let digest = content.digest;
        if self.on_disk(move |store| store.is_complete(&digest)).await {
            return Ok(None);
        }
        let read = self.on_disk(move |store| store.manifest(digest));
        let Some(manifest) = read.await?.map(Arc::new) else {
            let missing = self.on_disk(move |store| store.missing_content(content));
            let missing = vec![missing.await.unwrap_or(MissingContent::new(content, 0))];
            self.make_space(&missing).await?;
            return Ok(Some(incomplete(missing)));
        };
        self.on_disk(move |store| store.keep(digest)).await?;
        let mut missing = self.missing(digest, &manifest).await;
        if !missing.is_empty() {
            self.make_space(&missing).await?;
            if let Some(gathered) = self.gather(digest, &manifest, &missing, copies) {
                if timeout_at(deadline, gathered.cancelled()).await.is_err() {
                    return Ok(Some(self.copying(copies, &digest)));
                }
                missing = self.missing(digest, &manifest).await;
            }
        }
        Ok((!missing.is_empty()).then(|| incomplete(missing)))
    }

    /// Asks other machines for the missing contents, once for each upload: they may belong to a
    /// version that this machine does not have.
    ///
    /// Returns a token that is cancelled when the fetch has ended; `None` if no machine is asked.
    fn gather(
        &self,
        digest: Digest,
        manifest: &Arc<Manifest>,
        missing: &[MissingContent],
        copies: &Copies,
    ) -> Option<CancellationToken> {
        let mut reservations = self.0.reservations.lock();
        let gathered = &mut reservations.get_mut(&digest)?.gathered;
        let sources = plan::sources_for_upload(copies, &self.0.machine);
        if gathered.is_none() && !sources.is_empty() {
            let done = gathered.insert(CancellationToken::new()).clone();
            let (contents, manifest, missing) = (self.clone(), manifest.clone(), missing.to_vec());
            os::task::spawn(async move {
                let _signal_done_on_exit = done.drop_guard();
                // ignore a failure: the client sends whatever is still missing
                _ = contents
                    .fetch_from(&sources, digest, &manifest, missing)
                    .await;
            });
        }
        gathered.clone()
    }

    fn has_enough(&self, copies: &Copies, manifest: &Digest) -> bool {
        copies.holders(manifest).count() >= copies.required(self.0.voters)
    }

    fn copying(&self, copies: &Copies, manifest: &Digest) -> Upload {
        Upload::Copying {
            copies: copies.holders(manifest).count(),
            required: copies.required(self.0.voters),
        }
    }

    fn progress(&self, copies: &Copies, manifest: &Digest) -> Upload {
        if self.has_enough(copies, manifest) {
            return Upload::Complete;
        }
        let required = copies.required(self.0.voters);
        let machines_without_problem = copies.machines.len() - copies.problems(manifest).count();
        match copies.problems(manifest).next() {
            Some((machine, problem)) if machines_without_problem < required => Upload::Blocked {
                reason: format!(
                    "a new version needs its files on {required} machines; machine {}: {problem}",
                    machine.short()
                ),
            },
            _ => self.copying(copies, manifest),
        }
    }
}

fn incomplete(mut missing: Vec<MissingContent>) -> Upload {
    let bytes = total_bytes(&missing);
    missing.truncate(CONTENTS_PER_REQUEST);
    Upload::Incomplete { missing, bytes }
}
