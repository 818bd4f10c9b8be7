//! Writes the zone after each change of the records.

use std::convert::Infallible;
use std::time::Duration;

use fleet::names::Zone;
use registry::Registry;
use tokio::time::{Instant, sleep};

use crate::NameFiles;

/// After each zone, changes are collected for this long.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// In a large cluster, the pause is this many times as long as the work.
const PAUSE_FACTOR: u32 = 9;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Keeps the file of the zone up to date. While the store does not answer, the file stays as it is.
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
