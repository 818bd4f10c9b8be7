//! Writes entries and checkpoints to the tables.

use raft::eraftpb::ConfState;
use redb::{ReadableTable, WriteTransaction};

use super::tables::{HARD_STATE, LEASES, LOG, META, PROGRESS, RECORDS, ROLES, Row};
use super::{BoxError, Checkpoint, log_start};
use crate::proto::storepb::Progress;
use crate::raft_node::Save;
use crate::state::{Change, Record};

pub(super) fn put_save(write: &WriteTransaction, save: &Save) -> Result<(), BoxError> {
    let mut log = write.open_table(LOG)?;
    if let Some(snapshot) = &save.snapshot {
        log.retain(|_, _| false)?;
        let marker = log_start(snapshot);
        log.insert(marker.index, marker.to_bytes().as_slice())?;
    }
    if let Some(first) = save.entries.first() {
        // a new leader may replace entries that were never committed
        let last = log.last()?.map_or(0, |(index, _)| index.value());
        if last >= first.index {
            log.retain_in(first.index.., |_, _| false)?;
        }
    }
    for entry in &save.entries {
        log.insert(entry.index, entry.to_bytes().as_slice())?;
    }
    if let Some(hard_state) = &save.hard_state {
        let mut meta = write.open_table(META)?;
        meta.insert(HARD_STATE, hard_state.to_bytes().as_slice())?;
    }
    Ok(())
}

pub(super) fn put_checkpoint(
    write: &WriteTransaction,
    checkpoint: &Checkpoint,
) -> Result<(), BoxError> {
    if checkpoint.is_complete {
        write.open_table(RECORDS)?.retain(|_, _| false)?;
        write.open_table(LEASES)?.retain(|_, _| false)?;
    }
    put_changes(write, &checkpoint.changes)?;
    put_progress(write, &checkpoint.progress)?;
    put_roles(write, &checkpoint.roles)?;
    let mut log = write.open_table(LOG)?;
    Ok(log.retain_in(..checkpoint.progress.applied, |_, _| false)?)
}

fn put_changes(write: &WriteTransaction, changes: &[Change]) -> Result<(), BoxError> {
    let mut records = write.open_table(RECORDS)?;
    let mut leases = write.open_table(LEASES)?;
    for change in changes {
        match change {
            Change::RecordAdded(record) => {
                records.insert(row_key(record), record.kv.to_bytes().as_slice())?;
            }
            Change::RecordRemoved(id) => _ = records.remove((id.revision, id.sub))?,
            Change::LeaseGranted { id, ttl } => _ = leases.insert(id, ttl)?,
            Change::LeaseRevoked(id) => _ = leases.remove(id)?,
            Change::Compacted(_) => {}
        }
    }
    Ok(())
}

pub(super) fn put_progress(write: &WriteTransaction, progress: &Progress) -> Result<(), BoxError> {
    write
        .open_table(META)?
        .insert(PROGRESS, progress.to_bytes().as_slice())?;
    Ok(())
}

pub(super) fn put_roles(write: &WriteTransaction, roles: &ConfState) -> Result<(), BoxError> {
    let mut meta = write.open_table(META)?;
    meta.insert(ROLES, roles.to_bytes().as_slice())?;
    Ok(())
}

fn row_key(record: &Record) -> (i64, u32) {
    (record.kv.mod_revision, record.sub)
}
