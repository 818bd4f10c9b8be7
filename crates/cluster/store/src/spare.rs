//! Copies of the file of a store that has no other member from which to get one.
//!
//! The *spare* is a second file in the store's directory, with the records of a recent moment.
//! Unlike a backup it continues the same cluster, so clients notice no restore.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::log::{DiskLog, FILE_NAME, NewFile, make_dir, run_blocking};
use crate::proto::etcdserverpb::CompactionRequest;
use crate::proto::storepb::command::Op;
use crate::raft_node::InitialState;
use crate::{Error, Store, members};

const SPARE_NAME: &str = "spare.redb";
const NEW_NAME: &str = "copy.new";

/// How far the spare is ahead in revisions, so that fencing tokens keep rising after the writes that it
/// lacks. Clients take a leap of a hundred times as many for a restore.
const SKIPPED_REVISIONS: i64 = 1_000_000;

impl Store {
    /// Replaces the spare in `dir`. Removes it if that fails, or if the store has other members.
    ///
    /// # Errors
    /// The file cannot be written.
    #[boxed::future]
    pub async fn write_spare(&self, dir: &Path) -> Result<(), Error> {
        let (dir, Some(replica)) = (dir.to_owned(), self.replica()) else {
            return Ok(());
        };
        let (identity, mut state) = (
            replica.node.member.identity,
            replica.node.latest_state().await,
        );
        run_blocking(move || {
            if members::read(&state).len() > 1 {
                return remove_spare(&dir);
            }
            let revision = state.revision() + SKIPPED_REVISIONS;
            state.restore_revision(revision);
            let physical = false;
            state.replay(&Op::Compact(CompactionRequest { revision, physical }));
            let content = NewFile {
                identity,
                log: InitialState::genesis(identity.member_id),
                state: &state,
            };
            let new = dir.join(NEW_NAME);
            DiskLog::write_backup(&new, content)
                .and_then(|()| {
                    rename_durably(&new, &dir.join(SPARE_NAME)).map_err(in_directory(&dir))
                })
                // an outdated spare would bring back units that were changed long ago
                .inspect_err(|_| drop((fs::remove_file(&new), remove_spare(&dir))))
        })
        .await
    }
}

/// Removes the spare in `dir`, if there is one.
///
/// # Errors
/// The file system refuses.
pub fn remove_spare(dir: &Path) -> Result<(), Error> {
    os::file::remove(dir.join(SPARE_NAME)).map_err(in_directory(dir))
}

/// The damaged file that the spare in `dir` has replaced. It is empty if the file was missing.
pub fn damaged_file(dir: &Path) -> PathBuf {
    dir.join("damaged.redb")
}

/// Sets the damaged file in `dir` aside, if there is one, and puts the spare in its place. That needs
/// no space on the disk. Returns false, and changes nothing, if there is no intact spare.
///
/// # Errors
/// The directory cannot be written.
pub fn replace_with_spare(dir: &Path) -> Result<bool, Error> {
    let (file, spare, damaged) = (dir.join(FILE_NAME), dir.join(SPARE_NAME), damaged_file(dir));
    if DiskLog::open_backup(&spare)
        .and_then(|disk| disk.load())
        .is_err()
    {
        return Ok(false);
    }
    let replace = || {
        if os::file::if_exists(fs::rename(&file, &damaged))?.is_none() && !damaged.exists() {
            os::file::create(&damaged, 0o600)?;
        }
        rename_durably(&spare, &file)
    };
    replace().map_err(in_directory(dir))?;
    Ok(true)
}

/// Copies the file of a store that does not run into another directory.
///
/// # Errors
/// The file cannot be read, or the directory has no room.
pub fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let new = to.join(NEW_NAME);
    let copy = || {
        make_dir(to)?;
        fs::copy(from.join(FILE_NAME), &new)?;
        File::open(&new)?.sync_all()?;
        rename_durably(&new, &to.join(FILE_NAME))
    };
    copy().inspect_err(|_| drop(fs::remove_file(&new)))
}

/// Describes the store's file in `dir`. The text changes when the file is written or replaced.
pub fn fingerprint(dir: &Path) -> String {
    let file = fs::metadata(dir.join(FILE_NAME)).ok();
    format!(
        "{:?}",
        file.map(|it| (it.ino(), it.len(), it.modified().ok()))
    )
}

/// The size of the store's file in `dir`; none if there is no such file.
pub fn file_size(dir: &Path) -> Option<u64> {
    Some(fs::metadata(dir.join(FILE_NAME)).ok()?.len())
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    os::file::sync_parent(to)
}

fn in_directory(dir: &Path) -> impl Fn(io::Error) -> Error {
    |source| Error::Directory {
        dir: dir.to_owned(),
        source,
    }
}
