//! Deletes the automatic backups of a machine that was removed, because they have the cluster's secrets.
//!
//! The store deletes its own copy first, unless that may have records which the cluster lacks. Stores
//! that were set aside stay for the same reason.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use store::Store;
use tokio::time::sleep;

use super::automatic_backups;

/// The time between two checks. The backups are deleted when two checks in a row find the machine
/// removed.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn follow(store: Store, dir: PathBuf) {
    let is_removed = || !store.has_copy() && store.cluster_status().is_removed;
    loop {
        let was_removed = is_removed();
        sleep(INTERVAL).await;
        if was_removed
            && is_removed()
            && let Err(error) = delete_backups(&dir)
        {
            tracing::error!(%error, "cannot delete the cluster's secrets from this removed machine");
        }
    }
}

fn delete_backups(dir: &Path) -> io::Result<()> {
    for backup in automatic_backups::unencrypted(&automatic_backups::directory(dir)) {
        fs::remove_file(&backup)?;
        tracing::warn!(path = %backup.display(), "this machine was removed from the cluster: backup deleted");
    }
    Ok(())
}
