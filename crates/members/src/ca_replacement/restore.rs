//! Keeps a restore from bringing a replaced CA back.
//!
//! Its key may have leaked, and no other member would accept this machine with it.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use fleet::ca_replacement::Phase;
use identity::Lineage;
use registry::{Channel, IdentityRecords, Registry};
use store::Store;

use super::phases::encrypt_credentials_again;

/// Maximum time for a request to the copy in memory.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Rewrites a backup from before the end of a replacement of the CA, so that it has the `present` CA,
/// members and users. Other backups stay as they are. `scratch` is an empty directory.
///
/// # Errors
/// The records or the backup cannot be read, or the file cannot be written.
pub async fn keep_present_authority(
    present: &IdentityRecords,
    backup: &Path,
    scratch: &Path,
) -> anyhow::Result<()> {
    let dir = scratch.join("store");
    store::restore(backup, &dir).await?;
    let copy = store::copy_records(&dir)
        .await?
        .context("the backup is empty")?;
    let store = Store::on(&copy).await?;
    let registry = Registry::from_channel(Channel::Custom(store.service()), "/", TIMEOUT).await?;
    let restored = registry.hidden_identity_records();
    let rewrite = async {
        if is_outdated(&restored, present).await? {
            restored.copy_identity_from(present).await?;
            encrypt_credentials_again(&restored).await?;
            store.backup(backup).await?;
            tracing::warn!(
                "the backup has a replaced CA: keeping the present CA, members and users"
            );
        }
        anyhow::Ok(())
    };
    let rewritten = rewrite.await;
    store.close().await?;
    rewritten
}

async fn is_outdated(
    restored: &IdentityRecords,
    present: &IdentityRecords,
) -> anyhow::Result<bool> {
    let (Some(old), Some(new)) = (restored.authority().await?, present.authority().await?) else {
        return Ok(false);
    };
    let old = Lineage::of_authority(&old.certificate)?;
    let new = Lineage::of_authority(&new.certificate)?;
    let replacement = restored.ca_replacement().await?;
    let is_unfinished = replacement.is_some_and(|it| it.phase != Phase::Finished);
    Ok(new.succeeds(old) || (new == old && is_unfinished))
}
