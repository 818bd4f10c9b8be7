//! Keeps a restore from bringing a replaced CA back.
//!
//! Its key may have leaked, and no other member would accept this machine with it.

use std::path::Path;

use anyhow::Context;
use identity::Lineage;
use model::ca_replacement::Phase;
use records::IdentityRecords;
use store::Store;

use super::phases::encrypt_credentials_again;
use crate::backup_records::BackupRecords;

/// Rewrites a backup from before the end of a replacement of the CA, so that it has the CA, members and
/// users of the `present` store. Other backups stay as they are. `ca` is the certificate that this machine
/// trusts, and `scratch` an empty directory. This works without a leader.
///
/// # Errors
/// The records or the backup cannot be read, or the file cannot be written.
#[boxed::future]
pub async fn keep_present_authority(
    present: &Store,
    ca: &str,
    backup: &Path,
    scratch: &Path,
) -> anyhow::Result<()> {
    let restored = BackupRecords::read(backup).await?;
    if !is_outdated(&restored.identity, Lineage::of_authority(ca)?).await? {
        return Ok(());
    }
    let file = scratch.join("present.backup");
    present.backup(&file).await.context(
        "the backup has a replaced CA, and the present one is out of reach: use a later backup, or restore this \
         one on a new cluster",
    )?;
    let present = BackupRecords::read(&file).await?;
    restored
        .identity
        .copy_identity_from(&present.identity)
        .await?;
    encrypt_credentials_again(&restored.identity).await?;
    restored.store.backup(backup).await?;
    tracing::warn!("the backup has a replaced CA: keeping the present CA, members and users");
    Ok(())
}

async fn is_outdated(restored: &IdentityRecords, present: Lineage) -> anyhow::Result<bool> {
    let Some(old) = restored.authority().await? else {
        return Ok(false);
    };
    let old = Lineage::of_authority(&old.certificate)?;
    let replacement = restored.ca_replacement().await?;
    let is_unfinished = replacement.is_some_and(|it| it.phase != Phase::Finished);
    Ok(present.succeeds(old) || (present == old && is_unfinished))
}
