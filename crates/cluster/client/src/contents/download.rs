//! Gets manifests and contents from the cluster, and verifies them.

use std::io;

use api_types::v2::{CONTENTS_PER_REQUEST, MissingContent};
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use model::content::{Content, Digest, Hasher, Part};
use model::limits::MANIFEST;
use tokio::time::timeout;

use super::{EXTRA_TIME, Retry, TransferError};
use crate::Client;
use crate::response::{check_v2_status, error_body};

impl Client {
    /// Returns the bytes of a manifest.
    ///
    /// # Errors
    /// No machine has the manifest, or the request fails.
    pub async fn manifest(&self, digest: Digest) -> Result<Vec<u8>, TransferError> {
        let (path, mut retry) = (format!("/fleet/v2/contents/{digest}"), Retry::default());
        loop {
            let mut bytes = Vec::new();
            let mut add = |part: Part<'_>| {
                bytes.extend_from_slice(part.bytes);
                let size = MANIFEST.check(bytes.len());
                size.map_err(|_| TransferError::Damaged(digest))
            };
            match self.receive_parts(&path, None, &mut add).await {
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
        let path = format!("/fleet/v2/contents/{manifest}/download");
        let (mut offset, mut hasher, mut retry) = (0, Hasher::default(), Retry::default());
        while !contents.is_empty() {
            let page = contents.iter().take(CONTENTS_PER_REQUEST);
            let mut wanted = Vec::from_iter(page.map(|it| MissingContent::new(*it, 0)));
            wanted[0].offset = offset;
            let remaining = contents.len() - wanted.len();
            let mut accept = |part: Part<'_>| {
                // the server skips a content that it finds damaged, and fetches it for the next request
                if contents.first() != Some(&part.content) || part.offset != offset {
                    return Err(TransferError::Interrupted);
                }
                hasher.update(part.bytes);
                offset = part.end();
                if part.is_last() {
                    if std::mem::take(&mut hasher).finish() != part.content.digest {
                        return Err(TransferError::Damaged(part.content.digest));
                    }
                    (contents, offset) = (&contents[1..], 0);
                }
                retry.made_progress();
                each(part).map_err(TransferError::Write)
            };
            let body = serde_json::to_vec(&wanted).ok();
            match self.receive_parts(&path, body, &mut accept).await {
                Ok(()) if contents.len() <= remaining => {}
                Ok(()) => retry.after(TransferError::Interrupted).await?,
                Err(error) => retry.after(error).await?,
            }
        }
        Ok(())
    }

    /// Sends a request, a `POST` if it has a body, and passes the parts of the response to `each`.
    async fn receive_parts(
        &self,
        path: &str,
        body: Option<Vec<u8>>,
        each: &mut impl FnMut(Part<'_>) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let method = body.as_ref().map_or(Method::GET, |_| Method::POST);
        let response = loop {
            let request = self
                .http
                .open_stream(method.clone(), path, body.clone(), EXTRA_TIME);
            let response = request.await?;
            // the server has waited for the contents, and is still fetching them
            if response.status() != StatusCode::GATEWAY_TIMEOUT {
                break response;
            }
        };
        let status = response.status();
        if !status.is_success() {
            check_v2_status(status, error_body(response).await)?;
            return Err(TransferError::Interrupted);
        }
        let (mut body, mut buffer) = (response.into_body(), Vec::new());
        loop {
            match timeout(EXTRA_TIME, body.frame()).await {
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
