//! Sends a manifest and the contents that the cluster lacks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use api_types::v2::{MissingContent, Upload};
use model::content::{Content, Digest, Hasher, MAX_PART, PART_HEADER};
use model::limits::REQUEST_BODY;
use tokio::time::Instant;

use super::{Retry, TransferError};
use crate::{Client, ClientError};

/// How far an upload has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadProgress {
    /// The client sends contents.
    Sending {
        /// The bytes that the server has accepted.
        sent: u64,
        /// The bytes that the cluster lacked. It grows when the manifest has arrived.
        total: u64,
    },
    /// Machines get the contents from each other.
    Copying {
        /// The number of machines that have all of them.
        copies: usize,
        /// The number that a new version needs.
        required: usize,
    },
}

/// The local files from which an upload reads contents.
pub trait ContentSource {
    /// The file that has a content.
    fn path(&self, content: &Digest) -> Option<PathBuf>;

    /// Fills `part` with the bytes of a content, from `offset` on.
    ///
    /// # Errors
    /// The file cannot be read, or is too short.
    fn read(&mut self, content: &Digest, offset: u64, part: &mut [u8]) -> io::Result<()>;
}

/// Each content is a file of its own.
impl<PathOf: Fn(&Digest) -> Option<PathBuf>> ContentSource for PathOf {
    fn path(&self, content: &Digest) -> Option<PathBuf> {
        self(content)
    }

    fn read(&mut self, content: &Digest, offset: u64, part: &mut [u8]) -> io::Result<()> {
        let path = self.path(content).ok_or(io::ErrorKind::NotFound)?;
        File::open(path)?.read_exact_at(part, offset)
    }
}

struct Uploader<'a, Source, Progress> {
    client: &'a Client,
    manifest: &'a [u8],
    /// The digest and size of `manifest`, which is uploaded like the content of a file.
    content: Content,
    source: Source,
    progress: Progress,
    retry: Retry,
    sent: u64,
    /// Limit of the next request. It stays low on a slow link, where a request must not time out.
    batch_bytes: usize,
}

impl Client {
    /// Sends a manifest and the contents that the cluster lacks, and waits until enough machines
    /// have a copy. Continues an earlier upload. A unit file may name the manifest afterwards.
    ///
    /// # Errors
    /// A file cannot be read or has changed, the cluster has no space, or it stays out of reach.
    pub async fn upload_files(
        &self,
        manifest: &[u8],
        source: impl ContentSource,
        progress: impl FnMut(UploadProgress),
    ) -> Result<(), TransferError> {
        let mut uploader = Uploader {
            client: self,
            manifest,
            content: Content::of(manifest),
            source,
            progress,
            retry: Retry::default(),
            sent: 0,
            batch_bytes: 0,
        };
        loop {
            match uploader.step().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => uploader.retry.after(error).await?,
            }
        }
    }
}

impl<Source, Progress> Uploader<'_, Source, Progress>
where
    Source: ContentSource,
    Progress: FnMut(UploadProgress),
{
    /// Asks the server what it needs, and does that. Returns whether the upload is complete.
    async fn step(&mut self) -> Result<bool, TransferError> {
        let Content { digest, size } = self.content;
        let request = self.client.put(&format!("/contents/{digest}?size={size}"));
        let upload = request.slow().await?;
        self.retry.has_begun = true;
        match upload {
            Upload::Complete => return Ok(true),
            Upload::Blocked { reason } => return Err(TransferError::Blocked(reason)),
            Upload::Incomplete { missing, bytes } => {
                self.send(&missing, self.sent.saturating_add(bytes)).await?;
            }
            // no pause is needed, because the server has waited before it answered
            Upload::Copying { copies, required } => {
                self.retry.made_progress();
                (self.progress)(UploadProgress::Copying { copies, required });
            }
        }
        Ok(false)
    }

    /// Sends the missing contents in requests of up to `batch_bytes`, each with at least one part.
    /// `total` is the number of bytes that counts as 100% of the progress.
    async fn send(&mut self, missing: &[MissingContent], total: u64) -> Result<(), TransferError> {
        let mut parts = missing.iter().flat_map(parts_of).peekable();
        while parts.peek().is_some() {
            let sent = self.sent;
            (self.progress)(UploadProgress::Sending { sent, total });
            let mut body = Vec::with_capacity(self.batch_bytes);
            let (mut contents, mut bytes) = (Vec::new(), 0);
            while let Some((content, offset)) = parts.next_if(|(content, offset)| {
                let length = body.len() + PART_HEADER + content.part_length(*offset);
                body.is_empty() || length <= self.batch_bytes
            }) {
                let part = content.append_part(offset, &mut body);
                self.read(content, offset, part)?;
                bytes += part.len() as u64;
                contents.push(content);
            }
            contents.dedup();
            self.post(body, &contents).await?;
            self.sent += bytes;
        }
        let sent = self.sent;
        (self.progress)(UploadProgress::Sending { sent, total });
        Ok(())
    }

    async fn post(&mut self, body: Vec<u8>, contents: &[Content]) -> Result<(), TransferError> {
        let path = format!("/contents/{}/upload", self.content.digest);
        let started = Instant::now();
        let result = self.client.post::<()>(&path).body(body).slow().await;
        // send full requests after a success within two seconds, and otherwise small ones
        self.batch_bytes = match started.elapsed().as_secs() {
            0..2 if result.is_ok() => REQUEST_BODY.max,
            _ => MAX_PART as usize,
        };

        if let Err(ClientError::Api { code: 422, .. }) = result {
            // The server has got other bytes than it expected. Fail if a local file has changed.
            // Otherwise the server's partial copy was damaged, and the retry sends it again.
            contents
                .iter()
                .try_for_each(|content| self.verify(*content))?;
        }
        result?;
        self.retry.made_progress();
        Ok(())
    }

    fn read(
        &mut self,
        content: Content,
        offset: u64,
        part: &mut [u8],
    ) -> Result<(), TransferError> {
        if content == self.content {
            part.copy_from_slice(&self.manifest[offset as usize..][..part.len()]);
            return Ok(());
        }
        let path = self.locate(content)?;
        match self.source.read(&content.digest, offset, part) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(TransferError::Changed(path))
            }
            Err(source) => Err(TransferError::Read { path, source }),
        }
    }

    /// Reads a local content again, and fails if it no longer has its digest.
    fn verify(&mut self, content: Content) -> Result<(), TransferError> {
        let mut hasher = Hasher::default();
        for (_, offset) in parts_of(&MissingContent::new(content, 0)) {
            let mut part = vec![0; content.part_length(offset)];
            self.read(content, offset, &mut part)?;
            hasher.update(&part);
        }
        if hasher.finish() != content.digest {
            return Err(TransferError::Changed(self.locate(content)?));
        }
        Ok(())
    }

    fn locate(&self, content: Content) -> Result<PathBuf, TransferError> {
        self.source
            .path(&content.digest)
            .ok_or(TransferError::Unknown(content.digest))
    }
}

/// The offsets of the parts to send, at least one: it completes the content even if it is empty.
fn parts_of(missing: &MissingContent) -> impl Iterator<Item = (Content, u64)> + use<> {
    let content = missing.content();
    let next = move |offset: &u64| {
        offset
            .checked_add(MAX_PART)
            .filter(|following| *following < content.size)
    };
    let offsets = std::iter::successors(Some(missing.offset.min(content.size)), next);
    offsets.map(move |offset| (content, offset))
}
