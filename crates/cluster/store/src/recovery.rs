//! Backups, and new clusters from a backup or from what one member still has.
//!
//! A new cluster continues far above the last revision of the previous one. Clients therefore notice
//! the change, and numbers that they derive from revisions, such as fencing tokens, keep rising.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use os::time::unix_time;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};

use crate::incarnation::SKIPPED_REVISIONS;
use crate::log::{DiskLog, NewFile, run_blocking};
use crate::parts::Server;
use crate::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest};
use crate::proto::storepb::Command;
use crate::proto::storepb::command::Op;
use crate::raft_node::InitialState;
use crate::state::State;
use crate::{
    Error, HIDDEN_PREFIX, MemoryLog, Store, VOLATILE_PREFIX, client, incarnation, members,
    new_identity,
};

/// The hidden key with the time of a backup.
const TIME_KEY: &str = "store/backup-time";
/// The number of earlier stores that are kept beside the present one.
const MAX_KEPT: usize = 3;

impl Store {
    /// Writes all records to a file, hidden ones included. Only its owner can read the file. An
    /// existing file is replaced.
    ///
    /// Without a leader, the latest writes may be missing.
    ///
    /// # Errors
    /// The file cannot be written, or this member is a client and reaches no copy.
    #[boxed::future]
    pub async fn backup(&self, path: &Path) -> Result<(), Error> {
        let mut state = match self.parts().server() {
            Server::Copy(replica) => replica.node.latest_state().await,
            Server::Client(client) => client.export().await.map_err(|status| Error::NoCopy {
                reason: status.message().to_owned(),
            })?,
        };
        let now = unix_time();
        state.replay(&Op::Put(PutRequest {
            key: format!("{HIDDEN_PREFIX}{TIME_KEY}").into(),
            value: now.as_secs().to_string().into(),
            ..Default::default()
        }));
        let path = path.to_owned();
        run_blocking(move || DiskLog::write_backup(&path, new_cluster(&state))).await
    }

    /// Starts a store in memory with the records of a backup.
    ///
    /// # Errors
    /// The file is damaged, or not a backup.
    #[boxed::future]
    pub async fn of_backup(backup: &Path) -> Result<Self, Error> {
        let backup = backup.to_owned();
        let state = run_blocking(move || read_state(&DiskLog::open_backup(&backup)?)).await?;
        Store::on(&MemoryLog::with_state(state)).await
    }

    /// When the backup was written that these records come from, in seconds since the Unix epoch.
    /// Releases before 1.3.0 do not record it.
    pub fn backup_time(&self) -> Option<u64> {
        let request = RangeRequest {
            key: format!("{HIDDEN_PREFIX}{TIME_KEY}").into(),
            ..Default::default()
        };
        let found = self.replica()?.node.state().range(&request).ok()?.kvs;
        std::str::from_utf8(&found.first()?.value)
            .ok()?
            .parse()
            .ok()
    }

    /// The revision of this member's copy; `None` if it has none.
    pub fn revision(&self) -> Option<i64> {
        Some(self.replica()?.node.state().revision())
    }
}

/// Checks that a file is a complete backup.
///
/// # Errors
/// The file is damaged, or not a backup.
#[boxed::future]
pub async fn check_backup(backup: &Path) -> Result<(), Error> {
    let backup = backup.to_owned();
    run_blocking(move || read_state(&DiskLog::open_backup(&backup)?).map(drop)).await
}

/// Copies the records of a store that does not run, for [`Store::on`]. `None` if there is none.
///
/// # Errors
/// The store cannot be read.
#[boxed::future]
pub async fn copy_records(dir: &Path) -> Result<Option<MemoryLog>, Error> {
    let dir = dir.to_owned();
    run_blocking(move || {
        let disk = DiskLog::open(&dir)?;
        let state = disk.as_ref().map(read_state).transpose()?;
        Ok(state.map(MemoryLog::with_state))
    })
    .await
}

/// Starts a new cluster in `dir` with the records of a backup, apart from those below
/// [`VOLATILE_PREFIX`]. A store that is there is kept under another name, which is returned.
///
/// # Errors
/// The backup cannot be read, or the directory cannot be written.
#[boxed::future]
pub async fn restore(backup: &Path, dir: &Path) -> Result<Option<PathBuf>, Error> {
    let (backup, dir) = (backup.to_owned(), dir.to_owned());
    let floor = revision_by_clock(unix_time());
    run_blocking(move || {
        let mut state = read_state(&DiskLog::open_backup(&backup)?)?;
        state.replay(&Op::DeleteRange(DeleteRangeRequest {
            key: VOLATILE_PREFIX.into(),
            // the first key after the prefix, because `0` follows `/` in ASCII
            range_end: VOLATILE_PREFIX.replace('/', "0").into(),
            prev_kv: false,
        }));
        replace(&dir, state, floor)
    })
    .await
}

/// Starts a new cluster in `dir` with the records that this member has, after most voters were lost
/// for good. The previous store is kept under another name, which is returned.
///
/// Writes that only the lost members had are missing.
///
/// # Errors
/// There is no store in `dir`, or it cannot be read or written.
#[boxed::future]
pub async fn recover(dir: &Path) -> Result<Option<PathBuf>, Error> {
    let dir = dir.to_owned();
    run_blocking(move || {
        let Some(disk) = DiskLog::open(&dir)? else {
            return Err(Error::Directory {
                dir,
                source: io::ErrorKind::NotFound.into(),
            });
        };
        let state = read_state(&disk)?;
        drop(disk);
        replace(&dir, state, 0)
    })
    .await
}

/// Renames the directory of a store that must not be used any more. Returns the new name, or `None`
/// if there is no directory. Only the last [`MAX_KEPT`] such directories are kept.
///
/// # Errors
/// The directory cannot be renamed.
pub fn set_aside(dir: &Path) -> Result<Option<PathBuf>, Error> {
    let failed = |source| Error::Directory {
        dir: dir.to_owned(),
        source,
    };
    if !dir.try_exists().map_err(failed)? {
        return Ok(None);
    }
    let kept = |number| kept(dir, number);
    let mut numbers = kept_numbers(dir).map_err(failed)?;
    let next = numbers.last().map_or(1, |last| last + 1);
    std::fs::rename(dir, kept(next)).map_err(failed)?;
    numbers.push(next);
    let surplus = numbers.len().saturating_sub(MAX_KEPT);
    for number in &numbers[..surplus] {
        // a failure must not keep the caller from putting the next store in place
        if let Err(error) = std::fs::remove_dir_all(kept(*number)) {
            tracing::warn!(dir = %kept(*number).display(), %error, "cannot remove an old store");
        }
    }
    Ok(Some(kept(next)))
}

/// The directory that was [set aside](set_aside) last.
pub fn last_set_aside(dir: &Path) -> Option<PathBuf> {
    let last = kept_numbers(dir).ok()?.pop()?;
    Some(kept(dir, last))
}

fn kept(dir: &Path, number: u64) -> PathBuf {
    beside(dir, &format!(".old-{number}"))
}

/// The path beside a store's directory that has its whole name and `suffix`: `/data/fleet.db/` and
/// `.new` give `/data/fleet.db.new`.
pub fn beside(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    dir.with_file_name(name)
}

/// The numbers of the stores that were set aside, in ascending order.
fn kept_numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else {
        return Ok(Vec::new());
    };
    let prefix = format!("{}.old-", name.to_string_lossy());
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(parent)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(&prefix));
        numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// The state of a store, with all entries that are in its log.
fn read_state(disk: &DiskLog) -> Result<State, Error> {
    let mut state = disk.load()?;
    let log = disk.recover()?;
    let skipped = disk.skipped()?;
    let is_command = |entry: &Entry| {
        let is_missing = entry.index > log.applied && !skipped.contains(&entry.index);
        is_missing && entry.entry_type() == EntryType::EntryNormal && !entry.data.is_empty()
    };
    for entry in log.entries.iter().filter(|entry| is_command(entry)) {
        let command =
            Command::decode(&entry.data[..]).map_err(|source| Error::UndecodableEntry {
                index: entry.index,
                source,
            })?;
        command.op.iter().for_each(|op| drop(state.replay(op)));
    }
    Ok(state)
}

/// The lowest revision with which a restore may begin at the time `now`.
///
/// An earlier restore may have skipped revisions on machines that are gone, so that neither the
/// backup nor this machine knows of it. Only the clock then tells the later restore from the earlier
/// one. Each minute since 2026 counts as one skip, which stays below 2^53 until 2043.
fn revision_by_clock(now: Duration) -> i64 {
    const START_OF_2026: u64 = 1_767_225_600;
    let minutes = now.as_secs().saturating_sub(START_OF_2026) / 60;
    i32::try_from(minutes).map_or(0, |minutes| i64::from(minutes) * SKIPPED_REVISIONS)
}

/// Replaces the store in `dir` with a new cluster that has the records of `state`. Its incarnation,
/// the revision at which it begins, is above `state`, the replaced store and `floor`.
fn replace(dir: &Path, mut state: State, floor: i64) -> Result<Option<PathBuf>, Error> {
    // Take the revision before the writes below. Other members compute it back from the
    // incarnation, in `last_shared_revision`.
    let last_revision = state.revision();
    for member in members::read(&state).values() {
        state.replay(&members::remove(&member.name));
    }
    // also stay above the store that is replaced, if it can be read
    let replaced_disk = DiskLog::open(dir).ok().flatten();
    let copy_revision = replaced_disk.and_then(|disk| disk.revision().ok());
    let client_revision = client::read_view(dir).map(|view| view.incarnation);
    let replaced_revision = copy_revision.max(client_revision).unwrap_or(0);
    let known_revision = last_revision.max(replaced_revision);
    // skip whole multiples, on which `last_shared_revision` relies
    let skips = (floor - known_revision).max(0) / SKIPPED_REVISIONS + 1;
    let revision = known_revision + skips * SKIPPED_REVISIONS;
    state.restore_revision(revision);
    // no watch can continue across the gap
    state.replay(&Op::Compact(CompactionRequest {
        revision,
        physical: false,
    }));
    state.replay(&incarnation::begin());
    let new_dir = beside(dir, ".new");
    if new_dir.exists() {
        // left by an interrupted attempt
        std::fs::remove_dir_all(&new_dir).map_err(|source| Error::Directory {
            dir: new_dir.clone(),
            source,
        })?;
    }
    drop(DiskLog::open_or_create(&new_dir, new_cluster(&state))?);
    let previous = set_aside(dir)?;
    std::fs::rename(&new_dir, dir).map_err(|source| Error::Directory {
        dir: dir.to_owned(),
        source,
    })?;
    Ok(previous)
}

/// The file of a cluster with one member.
fn new_cluster(state: &State) -> NewFile<'_> {
    let identity = new_identity();
    NewFile {
        identity,
        log: InitialState::genesis(identity.member_id),
        state,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_later_restore_on_another_machine_begins_above_the_earlier_one() {
        let restore_at = |seconds| {
            let parent = tempfile::tempdir().unwrap();
            let dir = parent.path().join("store");
            let floor = revision_by_clock(Duration::from_secs(seconds));
            replace(&dir, State::default(), floor).unwrap();
            incarnation::read(&read_state(&DiskLog::open(&dir).unwrap().unwrap()).unwrap())
        };
        let [unset_clock, first, second] = [0, 1_800_000_000, 1_800_000_060].map(restore_at);
        assert!(unset_clock > SKIPPED_REVISIONS && first > unset_clock);
        assert_eq!(second - first, SKIPPED_REVISIONS);
        let backup = State::default().revision();
        assert_eq!(
            incarnation::last_shared_revision(second, backup + 300),
            Some(backup)
        );
    }

    #[test]
    fn a_store_is_replaced_whatever_its_directory_is_called() {
        for name in ["store", "store/", "store.new"] {
            let parent = tempfile::tempdir().unwrap();
            let dir = parent.path().join(name);
            std::fs::create_dir(&dir).unwrap();
            std::fs::write(dir.join("data"), "").unwrap();
            // these cannot be removed as directories
            for number in 1..=MAX_KEPT as u64 {
                std::fs::write(kept(&dir, number), "").unwrap();
            }
            let previous = replace(&dir, State::default(), 0).unwrap().unwrap();
            assert!(previous.join("data").exists(), "{name}");
            assert!(DiskLog::open(&dir).unwrap().is_some(), "{name}");
        }
    }
}
