//! Gets manifests and contents from the cluster, and verifies them.

use std::io;

use api_types::v2::{CONTENTS_PER_REQUEST, MissingContent};
use http_body_util::BodyExt;
use model::content::{Content, Digest, Hasher, Part};
use model::limits::MANIFEST;
use tokio::time::timeout;

use super::{Retry, TransferError};
use crate::request::SLOW;
use crate::{Client, Request};

impl Client {
    /// Returns the bytes of a manifest.
    ///
    /// # Errors
    /// No machine has the manifest, or the request fails.
    #[boxed::future]
    pub async fn manifest(&self, digest: Digest) -> Result<Vec<u8>, TransferError> {
        let (request, mut retry) = (
            self.get(&format!("/contents/{digest}")).slow(),
            Retry::default(),
        );
        loop {
            let mut bytes = Vec::new();
            let mut add = |part: Part<'_>| {
                bytes.extend_from_slice(part.bytes);
                let size = MANIFEST.check(bytes.len());
                size.map_err(|_| TransferError::Damaged(digest))
            };
            match self.receive_parts(&request, &mut add).await {
                Ok(()) if Digest::of(&bytes) == digest => return Ok(bytes),
                Ok(()) => retry.after(TransferError::Interrupted).await?,
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Passes contents of a manifest to `each`, in order and in at least one part each. The last
    /// part of a content is passed only if its digest matches. Continues after interruptions.
    ///
    /// # Errors
    /// No machine has the contents, the request fails, or `each` fails.
    pub async fn download_files(
        &self,
        manifest: Digest,
        mut contents: &[Content],
        mut each: impl FnMut(Part<'_>) -> io::Result<()>,
    ) -> Result<(), TransferError> {
        let path = format!("/contents/{manifest}/download");
        let mut retry = Retry::default();
        // `contents` shrinks as they arrive; `offset` and `hasher` cover the received part of the
        // first one. If `[a, b, c]` breaks off 100 bytes into `b`, the next request asks for `b`
        // from offset 100, and for `c`.
        let (mut offset, mut hasher) = (0, Hasher::default());
        while !contents.is_empty() {
            let page = contents.iter().take(CONTENTS_PER_REQUEST);
            let mut wanted = Vec::from_iter(page.map(|it| MissingContent::new(*it, 0)));
            wanted[0].offset = offset;
            let count_after_page = contents.len() - wanted.len();
            let mut accept = |part: Part<'_>| {
                // the server skips a content that it finds damaged, and fetches it for the next request
                if contents.first() != Some(&part.content) || part.offset != offset {
                    return Err(TransferError::Interrupted);
                }
                hasher.update(part.bytes);
                offset = part.end();
                if part.is_last() {
                    let received_digest = std::mem::take(&mut hasher).finish();
                    if received_digest != part.content.digest {
                        return Err(TransferError::Damaged(part.content.digest));
                    }
                    (contents, offset) = (&contents[1..], 0);
                }
                retry.made_progress();
                each(part).map_err(TransferError::Write)
            };
            let request = self.post(&path).json(&wanted).slow();
            match self.receive_parts(&request, &mut accept).await {
                Ok(()) if contents.len() <= count_after_page => {}
                Ok(()) => retry.after(TransferError::Interrupted).await?,
                Err(error) => retry.after(error).await?,
            }
        }
        Ok(())
    }

    /// Sends a request, and passes the parts of the response to `each`.
    async fn receive_parts(
        &self,
        request: &Request<()>,
        each: &mut impl FnMut(Part<'_>) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let mut body = loop {
            match request.open(None).await {
                // the server has waited for the contents, and is still fetching them
                Err(error) if error.code() == Some(504) => {}
                body => break body?,
            }
        };
        let mut buffer = Vec::new();
        loop {
            match timeout(SLOW, body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    buffer.extend_from_slice(&frame.into_data().unwrap_or_default())
                }
                Ok(None) => return Ok(()),
                Ok(Some(Err(_))) | Err(_) => return Err(TransferError::Interrupted),
            }
            let (parts, rest) = Part::split(&buffer).map_err(|_| TransferError::Interrupted)?;
            let consumed = buffer.len() - rest.len();
            parts.into_iter().try_for_each(&mut *each)?;
            buffer.drain(..consumed);
        }
    }
}
