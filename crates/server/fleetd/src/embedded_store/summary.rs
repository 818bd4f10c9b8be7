//! Reads what a backup contains.

use std::path::Path;
use std::time::Duration;

use api_types::v2::BackupSummary;
use records::{Channel, RecordKind, Registry};
use store::Store;

/// Maximum time for a request to the copy in memory.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Describes the records below `prefix`.
pub(super) async fn read(backup: &Path, prefix: &str) -> anyhow::Result<BackupSummary> {
    let store = Store::of_backup(backup).await?;
    let summary = describe(&store, prefix).await;
    store.close().await?;
    summary
}

async fn describe(store: &Store, prefix: &str) -> anyhow::Result<BackupSummary> {
    let registry =
        Registry::from_channel(Channel::Custom(store.service()), prefix, TIMEOUT).await?;
    let kinds = [RecordKind::Files, RecordKind::Sets, RecordKind::Units];
    let cluster = registry.snapshot(&kinds).await?;
    let list = registry
        .hidden_identity_records()
        .read_access_list()
        .await?;
    let units = cluster.units.values();
    let sticky = units.filter(|unit| {
        unit.requirements
            .as_ref()
            .is_some_and(|it| it.sticky || it.managed_volumes().is_some())
    });
    Ok(BackupSummary {
        time: store.backup_time(),
        units: cluster.units.keys().map(ToString::to_string).collect(),
        sets: cluster.sets.keys().map(ToString::to_string).collect(),
        sticky_units: sticky.map(|unit| unit.name.to_string()).collect(),
        members: list.members.keys().map(ToString::to_string).collect(),
    })
}
