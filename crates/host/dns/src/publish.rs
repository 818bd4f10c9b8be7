//! Writes the zone after each change of the records.
//!
//! That takes all records of the cluster, so it begins only when the machine uses the names.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use model::names::Zone;
use os::file_watch::{AddWatchFlags, FileWatch};
use records::Registry;
use tokio::time::{Instant, sleep};

use crate::NameFiles;

/// After each zone, changes are collected for this long.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// In a large cluster, the pause is this many times as long as the work.
const PAUSE_FACTOR: u32 = 9;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Waits until a name server has needed the zone since the boot, or a service needs one. The routes of the
/// front are no part of the zone.
///
/// # Errors
/// The directory of the files cannot be watched.
#[boxed::future]
pub async fn wait_until_used(files: &NameFiles) -> io::Result<()> {
    let watch = FileWatch::new()?;
    watch.add(&files.directory, AddWatchFlags::IN_CREATE)?;
    os::file::replace(&files.zone_request(), b"")?;
    let request = watch.add(&files.zone_request(), AddWatchFlags::IN_OPEN)?;
    while !files.demand().exists() {
        let events = watch.events().await?;
        if events.iter().any(|event| event.wd == request) {
            os::file::replace(&files.demand(), b"")?;
        }
    }
    Ok(())
}

/// Keeps the file of the zone up to date. While the store does not answer, the file stays as it is.
#[boxed::future]
pub async fn publish_zone(registry: Registry, files: NameFiles) -> Infallible {
    let (mut mirror, mut written) = (registry.mirror().await, None);
    loop {
        let started = Instant::now();
        let zone = Zone::of(mirror.cluster());
        // a store without any machine has lost its records, but the units keep running
        let is_meaningful = !mirror.cluster().machines.is_empty();
        if is_meaningful && written.as_ref() != Some(&zone) {
            if let Err(error) = files.write_zone(&zone) {
                tracing::warn!(%error, "cannot write the DNS zone; retrying");
                sleep(RETRY_PAUSE).await;
                // the records may have changed meanwhile, or may never change again
                let _ = tokio::time::timeout(MIN_PAUSE, mirror.changed()).await;
                continue;
            }
            written = Some(zone);
        }
        sleep(MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR)).await;
        while mirror.changed().await.is_empty() {}
    }
}
