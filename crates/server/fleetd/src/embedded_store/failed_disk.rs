//! Keeps fleetd running while the disk of its store takes no writes.
//!
//! After a failed write, the store must be opened again, which needs a restart of fleetd. While the
//! disk stays full, each restart would fail too, and fleetd could not report the cause.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::notify;

/// Pause between two attempts to write.
const INTERVAL: Duration = Duration::from_secs(1);
/// The size of an attempt, which is about that of the largest record.
const BYTES: usize = 1 << 20;

/// Waits until a file can be written in `dir`.
pub(super) async fn wait_until_writable(dir: &Path, error: &Arc<store::Error>) {
    if is_writable(dir).await {
        return;
    }
    let cause = format!("{:#}", anyhow::Error::new(Arc::clone(error)));
    tracing::error!(
        cause,
        "the embedded store failed: waiting until its disk takes writes, units keep running"
    );
    notify::status(&format!("Waiting for the disk: {cause}"));
    while !is_writable(dir).await {
        tokio::time::sleep(INTERVAL).await;
    }
}

/// A directory that was removed counts as writable: the next start creates it.
pub(super) async fn is_writable(dir: &Path) -> bool {
    let dir = dir.to_owned();
    let write = move || {
        let mut file = tempfile::tempfile_in(dir)?;
        file.write_all(&vec![0xff; BYTES])?;
        file.sync_data()
    };
    match os::task::spawn_blocking(write).await {
        Ok(Err(error)) => error.kind() == io::ErrorKind::NotFound,
        _ => true,
    }
}
