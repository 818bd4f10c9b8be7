//! Writing the schedule.
//!
//! Each transaction compares the create-revision of `leader`, so that a deposed leader writes
//! nothing. It also compares and rewrites `commit`, so that each transaction is executed once and
//! in order. Without that, a delayed request that was already repeated could take effect after a
//! later one, and assign a unit to two machines.
//!
//! The *header* of a machine's schedule names the registration and the epoch for which the schedule
//! was decided. The machine stops units only while both are current. A new *epoch* begins after the
//! records were lost or restored.

use etcd_access::{Error, random_u64, txn_records};
use etcd_client::{KeyValue, Txn, TxnOp};
use futures_util::future::try_join_all;
use model::event::{Event, MAX_UNSUMMARIZED, summarize};
use model::{Change, MachineId, RecordChange};
use unitfile::Hash;

use crate::records::{self, Commit, Epoch, Record};
use crate::{CommitError, EventBatch, Leadership, MAX_TXN_OPS, compare};

const COMMITTING: &str = "committing the schedule";

/// Number of unit files that are deleted concurrently, each in its own transaction.
const CONCURRENT_DELETIONS: usize = 16;

/// What a commit has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CommitSummary {
    /// Revision of the last write; 0 if nothing was written. A snapshot of an earlier revision does
    /// not show all changes.
    pub revision: i64,
    /// Number of deleted unit files.
    pub deleted_files: usize,
}

impl Leadership {
    /// Writes changes to the schedule, in order. Each change is written completely or not at all;
    /// as many as possible share a transaction.
    ///
    /// There are three exceptions to the order.
    ///
    /// The header of a schedule, `schedule/<machine>`, is deleted first. A machine that is back,
    /// and does not know yet that its lease had expired, would stop its global units if it saw
    /// removals under a valid header.
    ///
    /// Unit files are deleted last, each only if it was not written in the meantime.
    ///
    /// A long run of assignments is grouped by machine, and keeps its order only for each machine.
    ///
    /// # Errors
    /// [`CommitError::Deposed`] if another machine leads. Changes of earlier transactions have been
    /// written then.
    #[boxed::future]
    pub async fn commit(&mut self, changes: &[Change]) -> Result<CommitSummary, CommitError> {
        self.commit_with_events(changes, &|_| Vec::new()).await
    }

    /// Like [`commit`](Self::commit), and writes the events of each change in the same transaction.
    /// `events_of` receives the index of the change. The events of many changes are summarized.
    ///
    /// # Errors
    /// See [`commit`](Self::commit).
    #[boxed::future]
    pub async fn commit_with_events(
        &mut self,
        changes: &[Change],
        events_of: &(dyn Fn(usize) -> Vec<Event> + Sync),
    ) -> Result<CommitSummary, CommitError> {
        let mut batch = Batch::new(changes.len() > MAX_UNSUMMARIZED);
        let mut revision = 0;
        for change in changes.iter().filter(|change| deletes_header(change)) {
            let written = self.append(&mut batch, self.writes_of(change), Vec::new());
            revision = written.await?.unwrap_or(revision);
        }
        for (index, change) in in_order_of_writing(changes) {
            // the loop above has handled the headers, so only their events remain
            let writes = if deletes_header(change) {
                Vec::new()
            } else {
                self.writes_of(change)
            };
            let written = self.append(&mut batch, writes, events_of(index));
            revision = written.await?.unwrap_or(revision);
        }
        revision = self.write(batch).await?.unwrap_or(revision);
        self.delete_files(changes, revision).await
    }

    /// Begins a new epoch of the schedule. Machines ignore orders of earlier epochs.
    ///
    /// # Errors
    /// [`CommitError::Deposed`] if another machine leads.
    #[boxed::future]
    pub async fn begin_epoch(&mut self, number: u64) -> Result<(), CommitError> {
        let is_summarized = false;
        let mut batch = Batch::new(is_summarized);
        let epoch = self.write_record(&(), Some(Epoch { number }));
        batch.writes.push(epoch);
        self.write(batch).await?;
        self.epoch = number;
        Ok(())
    }

    /// Writes events that no change to the schedule causes. Many events are summarized. A deposed
    /// leader writes nothing.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn record_events(&self, events: Vec<Event>) -> Result<(), Error> {
        let is_summarized = events.len() > MAX_UNSUMMARIZED;
        let Some(put) = self.put_events(events, is_summarized) else {
            return Ok(());
        };
        let txn = Txn::new().when([self.is_leader()]).and_then([put]);
        let response = self.registry.etcd.txn("writing events", txn).await;
        response.map(drop)
    }

    /// Adds a change to a batch. Writes the batch before that if the change does not fit, and
    /// returns the revision.
    async fn append(
        &mut self,
        batch: &mut Batch,
        writes: Vec<Write>,
        events: Vec<Event>,
    ) -> Result<Option<i64>, CommitError> {
        let revision = if batch.has_room_for(&writes) {
            None
        } else {
            let next = Batch::new(batch.is_summarized);
            self.write(std::mem::replace(batch, next)).await?
        };
        batch.writes.extend(writes);
        batch.events.extend(events);
        Ok(revision)
    }

    /// Writes a batch. Returns its revision, or `None` if the batch is empty.
    async fn write(&mut self, batch: Batch) -> Result<Option<i64>, CommitError> {
        if batch.writes.is_empty() {
            return Ok(None);
        }
        let commit = Commit {
            leader: self.revision,
            nonce: random_u64(),
        };
        let txn = self.commit_txn(batch, &commit);
        let response = self.registry.etcd.txn(COMMITTING, txn).await?;
        self.last_commit = if response.succeeded() {
            response.header().map_or(0, |header| header.revision())
        } else {
            self.revision_of_earlier_attempt(&commit, &txn_records(&response))
                .ok_or(CommitError::Deposed)?
        };
        Ok(Some(self.last_commit))
    }

    fn commit_txn(&self, batch: Batch, commit: &Commit) -> Txn {
        let keyspace = &self.registry.keyspace;
        let is_in_order = compare::written_at(keyspace.key::<Commit>(&()), self.last_commit);
        let mut operations: Vec<TxnOp> = batch.writes.into_iter().map(Write::into_op).collect();
        operations.extend(self.put_events(batch.events, batch.is_summarized));
        operations.push(keyspace.put(&(), commit));
        Txn::new()
            .when([self.is_leader(), is_in_order])
            .and_then(operations)
            .or_else([keyspace.get::<Commit>(&())])
    }

    fn put_events(&self, events: Vec<Event>, is_summarized: bool) -> Option<TxnOp> {
        let events = if is_summarized {
            summarize(events)
        } else {
            events
        };
        let batch = EventBatch::new(&self.registry, &self.machine, events)?;
        Some(batch.put(&self.registry))
    }

    /// Returns the revision of the transaction if an earlier attempt was executed and only its
    /// answer was lost.
    fn revision_of_earlier_attempt(&self, commit: &Commit, found: &[KeyValue]) -> Option<i64> {
        let stored = self.registry.keyspace.decode::<Commit>(found.first()?)?;
        (stored.value == *commit).then_some(stored.mod_revision)
    }

    /// Deletes the unit files that `changes` name. `revision` is that of the last write so far.
    async fn delete_files(
        &self,
        changes: &[Change],
        revision: i64,
    ) -> Result<CommitSummary, CommitError> {
        let mut summary = CommitSummary {
            revision,
            deleted_files: 0,
        };
        let files = changes.iter().filter_map(|change| match change {
            Change::DeleteFile { hash, revision } => Some((*hash, *revision)),
            _ => None,
        });
        for batch in files.collect::<Vec<_>>().chunks(CONCURRENT_DELETIONS) {
            let deletions = batch
                .iter()
                .map(|&(file, revision)| self.delete_file(file, revision));
            for deleted_at in try_join_all(deletions).await?.into_iter().flatten() {
                summary.revision = summary.revision.max(deleted_at);
                summary.deleted_files += 1;
            }
        }
        Ok(summary)
    }

    /// Deletes a unit file if it was not written since `revision`. Returns the revision of the
    /// deletion.
    async fn delete_file(&self, file: Hash, revision: i64) -> Result<Option<i64>, Error> {
        let keyspace = &self.registry.keyspace;
        let is_unchanged = compare::written_at(keyspace.key::<records::File>(&file), revision);
        let txn = Txn::new()
            .when([self.is_leader(), is_unchanged])
            .and_then([keyspace.delete::<records::File>(&file)]);
        let response = self.registry.etcd.txn("deleting a unit file", txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }

    fn writes_of(&self, change: &Change) -> Vec<Write> {
        change
            .record_changes()
            .into_iter()
            .filter_map(|change| self.write_of(change))
            .collect()
    }

    /// Translates a change of a record that the leader writes. `None` for a unit file, which is
    /// deleted last.
    fn write_of(&self, change: RecordChange) -> Option<Write> {
        Some(match change {
            RecordChange::Assignment(machine, unit, assignment) => {
                let assignment = assignment.as_ref().map(records::Assignment::from);
                self.write_record(&(machine, unit), assignment)
            }
            RecordChange::Removal(machine, unit) => {
                self.write_record(&(machine, unit), Some(records::Assignment::REMOVAL))
            }
            RecordChange::ScheduleHeader(machine, header) => {
                let epoch = self.epoch;
                let header = header.map(|header| records::ScheduleHeader { epoch, ..header });
                self.write_record(&machine, header)
            }
            RecordChange::Target(unit, machine) => {
                let target = machine.map(|machine| records::Target { machine });
                self.write_record(&unit, target)
            }
            RecordChange::Lost(machine, lost) => self.write_record(&machine, lost),
            RecordChange::Losses(machine, losses) => self.write_record(&machine, losses),
            RecordChange::Reschedule(unit, reschedule) => self.write_record(&unit, reschedule),
            RecordChange::RanOn(unit, ran_on) => self.write_record(&unit, ran_on),
            RecordChange::Destroyed(unit, None) => {
                self.write_record::<records::Destroyed>(&unit, None)
            }
            RecordChange::MoveRequest(unit, None) => {
                self.write_record::<records::MoveRequest>(&unit, None)
            }
            RecordChange::Forgotten(machine, false) => {
                self.write_record::<records::Forgotten>(&machine, None)
            }
            _ => return None,
        })
    }

    #[allow(clippy::needless_pass_by_value)] // the callers have no other use for the value
    fn write_record<R: Record>(&self, id: &R::Id, value: Option<R>) -> Write {
        Write {
            key: self.registry.keyspace.key::<R>(id),
            value: value.as_ref().map(records::encode),
        }
    }
}

/// Returns the changes with their indices, and groups many assignments in a row by their machines. A machine
/// then gets its units in one or two transactions, and starts them as a batch.
fn in_order_of_writing(changes: &[Change]) -> Vec<(usize, &Change)> {
    let mut ordered = Vec::from_iter(changes.iter().enumerate());
    let runs = ordered
        .chunk_by_mut(|(_, first), (_, next)| assigned_to(first).and(assigned_to(next)).is_some());
    // sort only runs that need several transactions; each assignment takes two operations
    for run in runs.filter(|run| 2 * run.len() > MAX_TXN_OPS) {
        run.sort_by_key(|&(_, change)| assigned_to(change));
    }
    ordered
}

fn assigned_to(change: &Change) -> Option<&MachineId> {
    match change {
        Change::Assign { machine, .. } => Some(machine),
        _ => None,
    }
}

fn deletes_header(change: &Change) -> bool {
    matches!(change, Change::DeleteSchedule { .. })
}

/// A record to write or, without a value, to delete.
struct Write {
    key: String,
    value: Option<Vec<u8>>,
}

impl Write {
    fn into_op(self) -> TxnOp {
        match self.value {
            Some(value) => TxnOp::put(self.key, value, None),
            None => TxnOp::delete(self.key, None),
        }
    }
}

/// Changes that share a transaction. etcd limits the number of operations, and refuses to write a
/// key twice.
struct Batch {
    writes: Vec<Write>,
    events: Vec<Event>,
    is_summarized: bool,
}

impl Batch {
    fn new(is_summarized: bool) -> Self {
        Batch {
            writes: Vec::new(),
            events: Vec::new(),
            is_summarized,
        }
    }

    /// Whether the writes of one more change fit. An empty batch has room for any change.
    fn has_room_for(&self, writes: &[Write]) -> bool {
        // two further operations write the `commit` record and the events
        let fits = self.writes.len() + writes.len() + 2 <= MAX_TXN_OPS;
        let is_written = |new: &Write| self.writes.iter().any(|write| write.key == new.key);
        self.writes.is_empty() || (fits && !writes.iter().any(is_written))
    }
}
