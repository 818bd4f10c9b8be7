//! Keeps the store of a cluster's only machine running, because no unit starts without it.
//!
//! | failure | remedy | ends |
//! |---|---|---|
//! | the disk takes no writes | the store runs from a copy in `/run`, and the API refuses changes | when the copy fits on the disk |
//! | the file is damaged or missing | its [spare](store::spare) takes its place | when the operator deletes the damaged file |
//!
//! Only root can read these copies, like the store's own file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use machine_checks::Check;
use members::CurrentAccessList;
use model::condition::Subject;
use os::task::spawn_blocking;
use records::OwnConditions;
use store::{Store, spare};
use tokio::time::{Instant, sleep};

use super::EmbeddedStore;
use super::failed_disk::is_writable;

/// The spare follows each change within this time, up to [`SPARE_BURST`] times in a row.
const SPARE_INTERVAL: Duration = Duration::from_secs(1);
const SPARE_BURST: u32 = 120;
/// The interval of the spare while the records never cease to change. Each one is a whole file.
const BUSY_SPARE_INTERVAL: Duration = Duration::from_secs(60);

/// The time between two looks at a full disk.
const DISK_INTERVAL: Duration = Duration::from_secs(2);

/// The free space beyond the size of its file with which the store returns to its disk.
const ROOM: u64 = 4 << 20;

/// The file beside the copy in memory that has the fingerprint of the file on the disk.
const ORIGIN: &str = "origin";

/// The members of the cluster; none for a machine without a certificate, which has no others.
#[derive(Clone, Default)]
pub struct Members(pub Option<Arc<CurrentAccessList>>);

impl Members {
    /// Whether this machine is the whole cluster.
    pub fn is_only_machine(&self) -> bool {
        self.0.as_ref().is_none_or(|list| list.is_only_member())
    }
}

/// The two directories in which the store may run.
#[derive(Clone)]
pub(super) struct Places {
    pub(super) disk: PathBuf,
    pub(super) memory: PathBuf,
}

impl Places {
    pub(super) fn is_in_memory(&self) -> bool {
        spare::file_size(&self.memory).is_some()
    }

    /// Moves the store, which must not run, to the place that suits the disk. Returns that place.
    pub(super) async fn choose(&self, members: &Members) -> PathBuf {
        // A member must not forget its votes and writes at a reboot. And an operator who has replaced
        // the file on the disk wants that one.
        let origin = fs::read_to_string(self.memory.join(ORIGIN)).ok();
        if !members.is_only_machine() || origin != Some(spare::fingerprint(&self.disk)) {
            let _ = os::file::remove_all(&self.memory);
        }
        if !members.is_only_machine() {
            return self.disk.clone();
        }
        if !self.is_in_memory() {
            self.leave_full_disk().await;
        } else if self.has_room().await && self.copy(&self.memory, &self.disk).await {
            tracing::info!("the embedded store is back on its disk");
            let _ = os::file::remove_all(&self.memory);
        }
        if self.is_in_memory() {
            self.memory.clone()
        } else {
            self.disk.clone()
        }
    }

    /// Copies the store into memory if its disk takes no writes. Returns whether it has done so.
    pub(super) async fn leave_full_disk(&self) -> bool {
        !is_writable(&self.disk).await
            && self.copy(&self.disk, &self.memory).await
            && fs::write(self.memory.join(ORIGIN), spare::fingerprint(&self.disk)).is_ok()
    }

    pub(super) async fn wait_for_room(&self) {
        loop {
            sleep(DISK_INTERVAL).await;
            if self.has_room().await {
                return;
            }
        }
    }

    async fn has_room(&self) -> bool {
        let needed = spare::file_size(&self.memory).unwrap_or(0) + ROOM;
        let disk = nix::sys::statvfs::statvfs(&self.disk);
        let free = disk.map(|disk| disk.blocks_free().saturating_mul(disk.fragment_size()));
        !free.is_ok_and(|free| free < needed) && is_writable(&self.disk).await
    }

    async fn copy(&self, from: &Path, to: &Path) -> bool {
        let (from, to) = (from.to_owned(), to.to_owned());
        let copy = move || {
            let copied = spare::copy_file(&from, &to);
            copied.inspect_err(|error| tracing::error!(%error, to = %to.display(), "cannot copy the embedded store"))
        };
        matches!(spawn_blocking(copy).await, Ok(Ok(())))
    }
}

/// Keeps the spare in `dir` current while this is the only machine, and removes it otherwise.
pub(super) async fn keep_spare(store: Store, dir: PathBuf, members: Members) {
    // `allowance` is time that has passed without a write; each write uses a busy interval of it
    let max_allowance = BUSY_SPARE_INTERVAL * SPARE_BURST;
    let (mut allowance, mut looked_at) = (max_allowance, Instant::now());
    // the revision of the spare; `Some(None)` if it is known to be absent
    let mut saved = None;
    loop {
        sleep(SPARE_INTERVAL).await;
        allowance = max_allowance.min(allowance + looked_at.elapsed());
        looked_at = Instant::now();
        let wanted = store.revision().filter(|_| members.is_only_machine());
        if saved == Some(wanted) || (wanted.is_some() && allowance < BUSY_SPARE_INTERVAL) {
            continue;
        }
        allowance = allowance.saturating_sub(BUSY_SPARE_INTERVAL);
        let result = match wanted {
            Some(_) => store.write_spare(&dir).await,
            None => spare::remove_spare(&dir),
        };
        match result {
            Ok(()) => saved = Some(wanted),
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(error, "cannot keep a spare copy of the embedded store");
                (saved, allowance) = (None, Duration::ZERO);
            }
        }
    }
}

impl EmbeddedStore {
    /// Whether this machine is the whole cluster.
    pub(crate) fn is_only_machine(&self) -> bool {
        self.members.is_only_machine()
    }

    /// The directory of the store, if a reboot deletes it.
    pub(crate) fn volatile_directory(&self) -> Option<PathBuf> {
        Some(self.places.memory.clone()).filter(|_| self.places.is_in_memory())
    }

    /// Reports both failures. Returns the check that notices the end of the second one.
    pub(crate) fn report_remedies(&self, conditions: &OwnConditions) -> Check {
        let in_memory = self.places.is_in_memory().then(|| {
            format!(
                "the disk of {} is full or read-only: units run, and the cluster takes no changes until it has space",
                self.places.disk.display()
            )
        });
        conditions.set_failure(Subject::StoreDisk, in_memory);
        let (damaged, conditions) = (spare::damaged_file(&self.places.disk), conditions.clone());
        Arc::new(move || {
            let replaced = damaged.exists().then(|| {
                format!(
                    "the store was damaged or missing, and continues from its spare copy, which may lack the last minute of changes; \
                     check the disk, repeat such changes, and delete {}",
                    damaged.display()
                )
            });
            conditions.set_failure(Subject::StoreFile, replaced);
            Box::pin(async {})
        })
    }
}
