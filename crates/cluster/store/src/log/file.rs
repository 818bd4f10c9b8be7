//! Creates and opens the database file.

use std::fs;
use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};

use redb::{Database, DatabaseError, StorageError};

use super::rows::{put_checkpoint, put_save};
use super::tables::{IDENTITY, META, Row};
use super::{BoxError, Checkpoint, run_blocking};
use crate::Error;
use crate::proto::storepb::{Identity, Progress};
use crate::raft_node::{InitialState, Save};
use crate::state::State;

/// The format version of the file.
pub(super) const FORMAT: u32 = 1;
/// The file name.
pub(crate) const NAME: &str = "store.redb";
/// The file name during creation.
const NEW_NAME: &str = "store.redb.new";
/// redb's cache. It is small, because the file is read only at the start.
const CACHE_BYTES: usize = 4 << 20;

/// How much `write_test_file` writes: about the size of a new database file.
const TEST_BYTES: usize = 2 << 20;

/// The content of a new file.
pub(crate) struct NewFile<'a> {
    pub(crate) identity: Identity,
    pub(crate) log: InitialState,
    pub(crate) state: &'a State,
}

/// Opens the file in `dir`; `None` if there is none.
pub(super) fn open(dir: &Path) -> Result<Option<(PathBuf, Database)>, Error> {
    let path = dir.join(NAME);
    let exists = path.try_exists().map_err(|source| Error::Directory {
        dir: dir.to_owned(),
        source,
    })?;
    if exists {
        Ok(Some((path.clone(), open_database(&path)?)))
    } else {
        Ok(None)
    }
}

/// Creates the file in `dir`, and `dir` if necessary. A file that is complete is never replaced.
pub(super) fn create(dir: &Path, content: NewFile<'_>) -> Result<(), Error> {
    let in_dir = |source| Error::Directory {
        dir: dir.to_owned(),
        source,
    };
    make_dir(dir).map_err(in_dir)?;
    let new = dir.join(NEW_NAME);
    make(&new, content)?;
    publish(&new, &dir.join(NAME)).map_err(in_dir)
}

pub(crate) fn make_dir(dir: &Path) -> io::Result<()> {
    os::file::create_directory(dir, 0o700)
}

/// Writes a new file, which only its owner can read. Replaces an existing file.
pub(super) fn make(path: &Path, content: NewFile<'_>) -> Result<(), Error> {
    let failed = |source: BoxError| Error::File {
        doing: "creating",
        path: path.to_owned(),
        source,
    };
    os::file::remove(path).map_err(|error| failed(error.into()))?;
    // create the file empty to set its mode, which redb keeps
    os::file::create(path, 0o600).map_err(|error| failed(error.into()))?;
    let database = builder()
        .create(path)
        .map_err(|error| open_error(path, error))?;
    fill(&database, content).map_err(failed)
}

fn fill(database: &Database, content: NewFile<'_>) -> Result<(), BoxError> {
    let NewFile {
        identity,
        log,
        state,
    } = content;
    let write = database.begin_write()?;
    let identity = Identity {
        format: FORMAT,
        ..identity
    };
    write
        .open_table(META)?
        .insert(IDENTITY, identity.to_bytes().as_slice())?;
    put_save(
        &write,
        &Save {
            entries: log.entries,
            hard_state: Some(log.hard_state),
            ..Default::default()
        },
    )?;
    put_checkpoint(
        &write,
        &Checkpoint {
            is_complete: true,
            changes: state.export(),
            progress: Progress {
                applied: log.applied,
                revision: state.revision(),
                compacted: state.compacted(),
            },
            roles: log.roles,
        },
    )?;
    Ok(write.commit()?)
}

/// Gives the complete file its final name. A hard link, unlike a rename, does not replace the file
/// of another process.
fn publish(new: &Path, path: &Path) -> io::Result<()> {
    match fs::hard_link(new, path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => fs::remove_file(new)?,
    }
    os::file::sync_parent(path)
}

pub(super) fn open_database(path: &Path) -> Result<Database, Error> {
    builder()
        .open(path)
        .map_err(|error| open_error(path, error))
}

/// Checks all pages when a file is opened, so that damage is reported then and does not cause a
/// panic later.
fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true);
    builder
}

fn open_error(path: &Path, error: DatabaseError) -> Error {
    let path = path.to_owned();
    match error {
        DatabaseError::DatabaseAlreadyOpen => Error::InUse { path },
        DatabaseError::Storage(StorageError::Corrupted(reason)) => Error::Damaged { path, reason },
        // no release has written an earlier format
        DatabaseError::UpgradeRequired(version) => Error::Damaged {
            path,
            reason: format!("it claims to have version {version} of redb's format"),
        },
        DatabaseError::Storage(StorageError::Io(error)) if is_damage(&error) => Error::Damaged {
            path,
            reason: error.to_string(),
        },
        error => Error::File {
            doing: "opening",
            path,
            source: error.into(),
        },
    }
}

fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}

/// Tests the disk of a member without a copy.
pub(crate) async fn write_test_file(dir: &Path) -> Result<(), Error> {
    let (dir, path) = (dir.to_owned(), dir.join("test"));
    run_blocking(move || {
        let write = || {
            make_dir(&dir)?;
            let mut file = fs::File::create(&path)?;
            // unlink the open file first, so that nothing remains if the write fails or hangs
            _ = fs::remove_file(&path);
            file.write_all(&vec![0xff; TEST_BYTES])?;
            file.sync_data()
        };
        write().map_err(|source| Error::File {
            doing: "writing to",
            path: dir.clone(),
            source: source.into(),
        })
    })
    .await
}
