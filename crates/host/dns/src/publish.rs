//! Writes the file of the zone, once the machine uses the names.
//!
//! The zone comes from the leader's [table](model::names::table). While no leader keeps that, the machine
//! derives it from all records.
//!
//! The table is *sealed* while a leader vouches that it is current. The leader writes it only after
//! a machine has *demanded* it.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use model::names::Zone;
use model::names::table::{DEMAND, DerivedTable, Entry};
use os::file_watch::{AddWatchFlags, FileWatch};
use os::pace::Pace;
use records::{Registry, TableWatch};
use tokio::time::{Instant, sleep, timeout};

use crate::NameFiles;

/// How long changes are collected after each zone.
pub(crate) const PACE: Pace = Pace {
    factor: 9,
    shortest: Duration::from_millis(50),
    longest: Duration::from_secs(2),
};
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Waits until the machine has needed the zone since its boot.
///
/// A name server may write no files, so it asks for the zone by opening `zone_request`. The local
/// file `demand` remembers that across restarts of fleetd; the resolver's socket creates it too. It
/// is unrelated to the demand for the table. Queries for the front's routes need no zone.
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
    let mut file = ZoneFile {
        files,
        written: None,
    };
    let mut table: TableWatch<Entry> = registry.watch_table("").await;
    loop {
        while table.is_sealed() {
            let started = Instant::now();
            let is_written = file.write(Zone::from_table(&table.entries));
            sleep(PACE.pause_after(started.elapsed())).await;
            let _ = timeout(patience(is_written), table.changed()).await;
        }
        let is_demanded = table.entries.contains_key(DEMAND);
        tokio::select! {
            never = follow_records(&registry, &mut file, is_demanded) => match never {},
            () = async { while !table.is_sealed() { table.changed().await } } => {}
        }
    }
}

/// Derives the zone from all records, and demands the table once all machines support it.
async fn follow_records(
    registry: &Registry,
    file: &mut ZoneFile,
    mut is_demanded: bool,
) -> Infallible {
    let mut mirror = registry.mirror().await;
    let (mut table, mut changes) = (DerivedTable::default(), model::ChangeSet::All);
    loop {
        let started = Instant::now();
        table.update(mirror.cluster(), &changes);
        let is_written =
            !has_zone(mirror.cluster()) || file.write(Zone::from_table(table.entries()));
        sleep(PACE.pause_after(started.elapsed())).await;
        if !is_demanded {
            is_demanded = registry.demand_names_table().await.is_ok();
        }
        let changed = timeout(patience(is_written), mirror.changed_items());
        changes = changed.await.unwrap_or_default();
    }
}

/// Whether the records give a zone. A store without any machine has lost its records while the units
/// keep running, so the previous zone must stay.
pub(crate) fn has_zone(cluster: &model::Cluster) -> bool {
    !cluster.machines.is_empty()
}

/// How long to wait for a change. A failed write is repeated without one.
fn patience(is_written: bool) -> Duration {
    if is_written {
        Duration::MAX
    } else {
        RETRY_PAUSE
    }
}

struct ZoneFile {
    files: NameFiles,
    written: Option<Zone>,
}

impl ZoneFile {
    /// Returns whether the file has the zone.
    fn write(&mut self, zone: Zone) -> bool {
        if self.written.as_ref() != Some(&zone) {
            if let Err(error) = self.files.zone().write(&zone) {
                tracing::warn!(%error, "cannot write the DNS zone; retrying");
                return false;
            }
            self.written = Some(zone);
        }
        true
    }
}
