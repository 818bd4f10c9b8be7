//! The files of units: uploads, downloads, and their copies on the machines.
//!
//! A *content* is the bytes of one file, named by their SHA-256. A *manifest* lists the files of
//! one version of a unit.

mod download;
mod upload;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use api_types::v2::ManifestCopies;
use model::content::Digest;
use tokio::time::{Instant, sleep};

pub use self::upload::{ContentSource, UploadProgress};
use crate::{Client, ClientError};

/// How long a transfer continues after a failure that may pass, such as a restart of fleetd.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// An upload or a download has failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A local file cannot be read.
    #[error("cannot read {}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A local file does not have the content that the manifest lists.
    #[error("{} does not have the SHA-256 that was computed earlier: it has changed or is damaged", .0.display())]
    Changed(PathBuf),
    /// The manifest lists a content that the caller does not have.
    #[error("the cluster lacks the content {0}, and no local file has it")]
    Unknown(Digest),
    /// Too few machines can store the files.
    #[error("{0}")]
    Blocked(String),
    /// The response has ended before all contents.
    #[error("the server has stopped sending the files")]
    Interrupted,
    /// The server has sent other bytes than the content has.
    #[error("the server's copy of the content {0} is damaged: try again, it fetches another one")]
    Damaged(Digest),
    /// The caller cannot store a part.
    #[error(transparent)]
    Write(io::Error),
}

impl Client {
    /// Lists the manifests that unit files name, with their copies. Empty if the server keeps no
    /// files.
    ///
    /// # Errors
    /// If the request fails.
    #[boxed::future]
    pub async fn manifests(&self) -> Result<Vec<ManifestCopies>, ClientError> {
        let manifests = self.get("/contents").slow().if_supported().await?;
        Ok(manifests.unwrap_or_default())
    }
}

/// Decides whether a transfer continues after a failure.
#[derive(Default)]
struct Retry {
    /// Whether the server has answered once. Otherwise a failure to reach it is reported at once.
    has_begun: bool,
    /// The first failure since the last progress.
    failing_since: Option<Instant>,
}

impl Retry {
    fn made_progress(&mut self) {
        (self.has_begun, self.failing_since) = (true, None);
    }

    /// Waits before the next attempt, or returns the error.
    async fn after(&mut self, error: TransferError) -> Result<(), TransferError> {
        use TransferError::{Blocked, Client, Interrupted};
        let patience = match &error {
            Client(ClientError::Http(_)) if self.has_begun => PATIENCE,
            // a timeout, a damaged upload, too many requests, or an unavailable cluster
            Client(ClientError::Api { code, .. }) if [408, 422, 429, 503].contains(code) => {
                PATIENCE
            }
            Interrupted => PATIENCE,
            // the cause may be gone already; wait for the machines' next attempt, which comes every
            // 5 s
            Blocked(_) => Duration::from_secs(8),
            _ => return Err(error),
        };
        if self
            .failing_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            > patience
        {
            return Err(error);
        }
        tracing::debug!(%error, "continuing the transfer");
        sleep(RETRY_DELAY).await;
        Ok(())
    }
}
