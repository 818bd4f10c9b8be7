//! The modification time of a unit's files. Browsers compare it, so it comes from the records, which are
//! the same on all machines.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Rollout;
use model::content::Digest;
use model::files::files_version;
use records::Registry;
use unitfile::UnitName;

/// The time limit for reading the records. A unit must start even if the store is down.
const TIMEOUT: Duration = Duration::from_secs(2);

/// When the service of a unit got the files of a manifest; none if the records do not tell.
pub(super) async fn submitted(
    registry: &Registry,
    unit: &UnitName,
    manifest: Digest,
) -> Option<SystemTime> {
    let seconds = tokio::time::timeout(TIMEOUT, read(registry, unit, manifest))
        .await
        .ok()??;
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// Returns the Unix time since which the versions of the unit have had this manifest. If versions 4
/// and 5 have it and version 3 has another, that is the time of version 4.
async fn read(registry: &Registry, unit: &UnitName, manifest: Digest) -> Option<u64> {
    let service = Rollout::service(unit);
    // include the template: an instance that was added later has the time of its template
    let names = Vec::from_iter(BTreeSet::from([unit.clone(), service.clone()]));
    let units = registry.placements(&names).await.ok()?.units;
    let histories = Vec::from_iter(units.values().filter_map(|unit| unit.versions.clone()));
    let hashes = Vec::from_iter(
        histories
            .iter()
            .flat_map(|history| history.iter().map(|version| version.hash)),
    );
    let files = registry.files(&hashes).await.ok()?;
    let has_files = |hash| {
        files
            .get(&hash)
            .is_some_and(|file| files_version(file) == Some(manifest))
    };
    let versions = histories
        .iter()
        .flat_map(|history| history.iter().take_while(|version| has_files(version.hash)));
    let earliest = versions
        .map(|version| version.time)
        .filter(|time| *time > 0)
        .min();
    if earliest.is_some() {
        return earliest;
    }
    // look at the rollout too, because the record of a global unit changes only when its rollout
    // ends
    let mut rollouts = registry
        .rollouts(BTreeSet::from([service.clone()]))
        .await
        .ok()?;
    Some(rollouts.remove(&service)?.rollout?.time)
}
