//! Opens a backup as a store, so that its records can be changed before a restore.

use std::path::Path;
use std::time::Duration;

use records::{Channel, IdentityRecords, Registry};
use store::Store;

/// Maximum time for a request to the copy in memory.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The records of a backup, in memory.
pub(crate) struct BackupRecords {
    pub(crate) store: Store,
    pub(crate) identity: IdentityRecords,
}

impl BackupRecords {
    pub(crate) async fn read(backup: &Path) -> anyhow::Result<Self> {
        let store = Store::of_backup(backup).await?;
        let channel = Channel::Custom(store.service());
        let registry = Registry::from_channel(channel, "/", TIMEOUT).await?;
        let identity = registry.hidden_identity_records();
        Ok(BackupRecords { store, identity })
    }
}

impl Drop for BackupRecords {
    fn drop(&mut self) {
        let store = self.store.clone();
        os::task::spawn(async move { store.close().await });
    }
}
