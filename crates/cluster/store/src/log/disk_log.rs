//! The database file (redb) with the raft log and the state.
//!
//! A commit writes new log entries, which is all that an acknowledged command needs. Some commits
//! are also a checkpoint: they write the rows that have changed since the last checkpoint and
//! remove the applied log entries. The state is never written as a whole, the log stays short, and
//! a start reads the rows and replays the rest of the log.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{Database, ReadableDatabase, ReadableTable};

use super::rows::{put_checkpoint, put_save};
use super::tables::{
    HARD_STATE, IDENTITY, LEASES, LOG, META, PROGRESS, RECORDS, ROLES, Row, SKIPPED,
};
use super::{Batch, BoxError, NewFile, file};
use crate::Error;
use crate::proto::mvccpb::KeyValue;
use crate::proto::storepb::{Identity, Progress, Skipped};
use crate::raft_node::{InitialState, sole_voter};
use crate::state::{Change, Record, State};

/// The open file.
pub(crate) struct DiskLog {
    path: PathBuf,
    database: Database,
}

impl DiskLog {
    /// Opens the file in `dir`; `None` if there is none.
    pub(crate) fn open(dir: &Path) -> Result<Option<Self>, Error> {
        let Some((path, database)) = file::open(dir)? else {
            return Ok(None);
        };
        let disk = Self { path, database };
        disk.check_format()?;
        Ok(Some(disk))
    }

    /// Opens a backup.
    pub(crate) fn open_backup(path: &Path) -> Result<Self, Error> {
        let disk = Self {
            path: path.to_owned(),
            database: file::open_database(path)?,
        };
        disk.check_format()?;
        Ok(disk)
    }

    /// Writes a backup, which only its owner can read. Replaces an existing file.
    pub(crate) fn write_backup(path: &Path, content: NewFile<'_>) -> Result<(), Error> {
        file::make(path, content)
    }

    /// Opens the file in `dir`. If there is none, creates it with this content.
    pub(crate) fn open_or_create(dir: &Path, content: NewFile<'_>) -> Result<Self, Error> {
        file::create(dir, content)?;
        match Self::open(dir)? {
            Some(disk) => Ok(disk),
            None => Err(Error::Directory {
                dir: dir.to_owned(),
                source: std::io::ErrorKind::NotFound.into(),
            }),
        }
    }

    /// Deletes the file in `dir`.
    pub(crate) fn delete(dir: &Path) -> std::io::Result<()> {
        std::fs::remove_file(dir.join(file::NAME))
    }

    /// Writes a batch. It is durable when this returns.
    pub(crate) fn commit(&self, batch: &Batch) -> Result<(), Error> {
        self.write(batch)
            .map_err(|source| self.failed("writing to", source))
    }

    /// The cluster and the member that the file belongs to.
    pub(crate) fn identity(&self) -> Result<Identity, Error> {
        self.meta(IDENTITY)
    }

    /// The revision of the state at the last checkpoint.
    pub(crate) fn revision(&self) -> Result<i64, Error> {
        let progress: Progress = self.meta(PROGRESS)?;
        Ok(progress.revision)
    }

    /// Reads the raft log.
    pub(crate) fn recover(&self) -> Result<InitialState, Error> {
        let progress: Progress = self.meta(PROGRESS)?;
        let entries = self.read("reading the log in", |read| {
            read.open_table(LOG)?
                .iter()?
                .map(|row| from_row(row?.1.value()))
                .collect()
        })?;
        let recovered = InitialState {
            hard_state: self.meta(HARD_STATE)?,
            entries,
            applied: progress.applied,
            roles: match self.optional_meta(ROLES)? {
                Some(roles) => roles,
                None => sole_voter(self.identity()?.member_id),
            },
        };
        check_log(&recovered).map_err(|reason| self.damaged(reason))?;
        Ok(recovered)
    }

    /// Reads the state. Leases come first, because keys refer to them.
    pub(crate) fn load(&self) -> Result<State, Error> {
        let progress: Progress = self.meta(PROGRESS)?;
        let mut state = State::default();
        state.restore(Change::Compacted(progress.compacted));
        self.read("reading the leases in", |read| {
            for row in read.open_table(LEASES)?.iter()? {
                let (id, ttl) = row?;
                state.restore(Change::LeaseGranted {
                    id: id.value(),
                    ttl: ttl.value(),
                });
            }
            Ok(())
        })?;
        self.read("reading the keys in", |read| {
            for row in read.open_table(RECORDS)?.iter()? {
                let (revision, kv) = row?;
                let kv: KeyValue = from_row(kv.value())?;
                let record = Record {
                    kv,
                    sub: revision.value().1,
                };
                state.restore(Change::RecordAdded(Arc::new(record)));
            }
            Ok(())
        })?;
        state.restore_revision(progress.revision);
        Ok(state)
    }

    /// The indexes of entries that cannot be applied.
    pub(crate) fn skipped(&self) -> Result<BTreeSet<u64>, Error> {
        let skipped: Option<Skipped> = self.optional_meta(SKIPPED)?;
        Ok(skipped.unwrap_or_default().indexes.into_iter().collect())
    }

    /// Changes the indexes of entries that cannot be applied.
    pub(crate) fn set_skipped(&self, skipped: BTreeSet<u64>) -> Result<(), Error> {
        let skipped = Skipped {
            indexes: skipped.into_iter().collect(),
        };
        let write = || -> Result<(), BoxError> {
            let write = self.database.begin_write()?;
            write
                .open_table(META)?
                .insert(SKIPPED, skipped.to_bytes().as_slice())?;
            Ok(write.commit()?)
        };
        write().map_err(|source| self.failed("writing to", source))
    }

    /// The path of the file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn check_format(&self) -> Result<(), Error> {
        let found = self.identity()?.format;
        if found == file::FORMAT {
            return Ok(());
        }
        Err(Error::Format {
            path: self.path.clone(),
            found,
            known: file::FORMAT,
        })
    }

    fn write(&self, batch: &Batch) -> Result<(), BoxError> {
        let write = self.database.begin_write()?;
        if let Some(save) = &batch.save {
            put_save(&write, save)?;
        }
        if let Some(checkpoint) = &batch.checkpoint {
            put_checkpoint(&write, checkpoint)?;
        }
        Ok(write.commit()?)
    }

    fn meta<T: Row>(&self, name: &'static str) -> Result<T, Error> {
        let row = self.optional_meta(name)?;
        row.ok_or_else(|| self.damaged(format!("there is no {name}")))
    }

    fn optional_meta<T: Row>(&self, name: &'static str) -> Result<Option<T>, Error> {
        self.read("reading the meta rows of", |read| {
            let table = read.open_table(META)?;
            let row = table.get(name)?;
            row.map(|row| from_row(row.value())).transpose()
        })
    }

    fn read<T>(
        &self,
        doing: &'static str,
        body: impl FnOnce(&redb::ReadTransaction) -> Result<T, BoxError>,
    ) -> Result<T, Error> {
        let read = self.database.begin_read().map_err(BoxError::from);
        read.and_then(|read| body(&read))
            .map_err(|source| self.failed(doing, source))
    }

    fn failed(&self, doing: &'static str, source: BoxError) -> Error {
        Error::File {
            doing,
            path: self.path.clone(),
            source,
        }
    }

    fn damaged(&self, reason: String) -> Error {
        Error::Damaged {
            path: self.path.clone(),
            reason,
        }
    }
}

fn from_row<T: Row>(bytes: &[u8]) -> Result<T, BoxError> {
    Ok(T::from_bytes(bytes)?)
}

/// Checks the log for gaps and missing committed entries, on which raft would panic.
fn check_log(recovered: &InitialState) -> Result<(), String> {
    let entries = &recovered.entries;
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        // a member that has joined, but not received anything yet
        return match recovered.applied {
            0 => Ok(()),
            _ => Err("the log is empty".to_owned()),
        };
    };
    let known = first.index..=last.index;
    if !entries
        .windows(2)
        .all(|pair| pair[0].index + 1 == pair[1].index)
    {
        return Err("the log has a gap".to_owned());
    }
    // the saved commit index may be older than the log
    if recovered.hard_state.commit > last.index || !known.contains(&recovered.applied) {
        return Err("the log does not reach what was committed".to_owned());
    }
    Ok(())
}
