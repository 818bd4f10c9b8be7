//! Keys below the cluster's prefix, and the records that are read from there.

use std::collections::HashSet;

use etcd_access::Range;
use etcd_client::{KeyValue, PutOptions, TxnOp};
use model::deployment::Content;
use model::run::RunLog;
use model::{Cluster, MachineId, RecordChange};
use parking_lot::Mutex;
use unitfile::UnitName;

use super::{
    DecodeError, Events, Record, Rollout, ScheduleHeader, Stored, Text, UnitState, encode, kinds,
    parse_id,
};

/// Bounds the memory for keys of malformed records. Beyond it, a further malformed record may be
/// logged repeatedly.
const MAX_REPORTED: usize = 10_000;

/// How the keys of the identity records begin, after the cluster's prefix. They are no part of
/// [`Cluster`].
const IDENTITY_PREFIX: &str = "cluster/";

/// The keys of one cluster. Logs each malformed record once.
pub(crate) struct Keyspace {
    prefix: String,
    reported: Mutex<HashSet<Vec<u8>>>,
}

/// The record is malformed, and has been logged.
#[derive(Debug)]
pub(crate) struct Malformed;

impl Keyspace {
    /// Creates the keyspace below `prefix`. A missing slash at its end is added.
    pub(crate) fn new(prefix: &str) -> Self {
        let slash = if prefix.ends_with('/') { "" } else { "/" };
        Keyspace {
            prefix: format!("{prefix}{slash}"),
            reported: Mutex::default(),
        }
    }

    /// Returns the cluster's prefix, which ends with a slash.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the key of a record.
    pub(crate) fn key<R: Record>(&self, id: &R::Id) -> String {
        [&self.prefix, R::PREFIX, &id.format()].concat()
    }

    /// Returns the id in a key. `None` if the key is of another kind.
    pub(crate) fn id<R: Record>(&self, key: &[u8]) -> Option<R::Id> {
        parse_id::<R>(self.strip_prefix(key)?)
    }

    /// Whether a key is in the range of a kind of record, well-formed or not.
    pub(crate) fn is_in_range<R: Record>(&self, key: &[u8]) -> bool {
        let key = key.strip_prefix(self.prefix.as_bytes());
        key.is_some_and(|key| key.starts_with(R::PREFIX.as_bytes()))
    }

    /// Returns the range of all records of a kind.
    pub(crate) fn range<R: Record>(&self) -> Range {
        let start = [&self.prefix, R::PREFIX].concat();
        if R::PREFIX.ends_with('/') {
            Range::prefix(&start)
        } else {
            Range::key(start)
        }
    }

    /// Returns the range of all keys of the cluster.
    pub(crate) fn everything(&self) -> Range {
        Range::prefix(&self.prefix)
    }

    /// Returns the ranges that hold everything except events and run logs.
    pub(crate) fn everything_except_history(&self) -> Vec<Range> {
        let all = self.everything();
        let (events, runs) = (self.range::<Events>(), self.range::<RunLog>());
        let gaps = [
            (all.start, events.start),
            (events.end, runs.start),
            (runs.end, all.end),
        ];
        gaps.map(|(start, end)| Range { start, end }).into()
    }

    /// Returns the prefix of the [identity records](crate::IdentityRecords) in an external etcd.
    pub(crate) fn identity_prefix(&self) -> String {
        [&self.prefix, IDENTITY_PREFIX].concat()
    }

    /// Returns the range of a machine's schedule: the header and the assignments.
    ///
    /// For `m1`, it runs from `schedule/m1` to the end of `schedule/m1/`. That includes the keys of
    /// `m1-a` and `m1.a`, because `-` and `.` sort before `/`. Readers must compare the id.
    pub(crate) fn schedule_of(&self, machine: &MachineId) -> Range {
        let header = self.key::<ScheduleHeader>(machine);
        let end = Range::prefix(&format!("{header}/")).end;
        Range {
            start: header.into_bytes(),
            end,
        }
    }

    /// Returns the range of a unit's states on all machines.
    pub(crate) fn states_of(&self, unit: &UnitName) -> Range {
        Range::prefix(&format!("{}{}{unit}/", self.prefix, UnitState::PREFIX))
    }

    /// Returns the range of the states of a unit's service: `state/web@*` for `web@1.service`. For
    /// a unit that is no instance, returns the range of its own states.
    pub(crate) fn states_of_service(&self, unit: &UnitName) -> Range {
        if unit.template().is_none() {
            return self.states_of(unit);
        }
        let service = unit.prefix();
        Range::prefix(&format!("{}{}{service}@", self.prefix, UnitState::PREFIX))
    }

    /// Returns the range of a unit's run logs on all machines.
    pub(crate) fn runs_of(&self, unit: &UnitName) -> Range {
        Range::prefix(&format!("{}{}{unit}/", self.prefix, RunLog::PREFIX))
    }

    /// Returns the writes that destroy a unit. They delete its record and run logs, and leave the
    /// marker on which the leader orders its removal from the machines.
    pub(crate) fn destroy(&self, unit: &UnitName) -> [TxnOp; 3] {
        let runs = self.runs_of(unit);
        let options = etcd_client::DeleteOptions::new().with_range(runs.end);
        [
            self.delete::<super::Unit>(unit),
            TxnOp::delete(runs.start, Some(options)),
            self.put(unit, &super::Destroyed {}),
        ]
    }

    /// Returns the range of the steps that were written after the record of a rollout.
    pub(crate) fn progress_of(&self, service: &UnitName) -> Range {
        Range::prefix(&format!("{}/", self.key::<Rollout>(service)))
    }

    /// Returns the range of the parts of a deployment.
    pub(crate) fn parts_of(&self, id: &str) -> Range {
        Range::prefix(&format!("{}{}{id}/", self.prefix, Content::PREFIX))
    }

    /// Returns the operation that writes a record.
    pub(crate) fn put<R: Record>(&self, id: &R::Id, value: &R) -> TxnOp {
        TxnOp::put(self.key::<R>(id), encode(value), None)
    }

    /// Returns the operation that writes a record which etcd deletes when the lease ends.
    pub(crate) fn put_on_lease<R: Record>(&self, id: &R::Id, value: &R, lease: i64) -> TxnOp {
        let options = PutOptions::new().with_lease(lease);
        TxnOp::put(self.key::<R>(id), encode(value), Some(options))
    }

    /// Returns the operation that deletes a record.
    pub(crate) fn delete<R: Record>(&self, id: &R::Id) -> TxnOp {
        TxnOp::delete(self.key::<R>(id), None)
    }

    /// Returns the operation that reads a record.
    pub(crate) fn get<R: Record>(&self, id: &R::Id) -> TxnOp {
        TxnOp::get(self.key::<R>(id), None)
    }

    /// Decodes a record of a known kind. Logs a malformed one and returns `None`.
    pub(crate) fn decode<R: Record>(&self, record: &KeyValue) -> Option<Stored<R>> {
        Stored::decode(record)
            .inspect_err(|error| self.report_malformed(record, error))
            .ok()
    }

    /// Translates a written record into a change to [`Cluster`]. `None` if `Cluster` does not
    /// contain such records.
    pub(crate) fn written(&self, record: &KeyValue) -> Result<Option<RecordChange>, Malformed> {
        let change = self
            .strip_prefix(record.key())
            .and_then(|key| kinds().find_map(|kind| (kind.written)(key, record)));
        match change {
            None if self.is_identity_record(record.key()) => Ok(None),
            Some(Ok(change)) => Ok(change),
            Some(Err(error)) => {
                self.report_malformed(record, &error);
                Err(Malformed)
            }
            None => {
                self.report_malformed(record, &"unknown key".into());
                Ok(None)
            }
        }
    }

    /// Translates a deleted record into a change to [`Cluster`]. `None` if `Cluster` does not
    /// contain such records.
    pub(crate) fn deleted(&self, key: &[u8]) -> Option<RecordChange> {
        let key = self.strip_prefix(key)?;
        let change = kinds().find_map(|kind| (kind.deleted)(key))?;
        change.ok().flatten()
    }

    /// Translates a written or deleted record. A malformed one changes nothing.
    pub(crate) fn change(&self, record: &KeyValue, deleted: bool) -> Option<RecordChange> {
        if deleted {
            return self.deleted(record.key());
        }
        self.written(record).ok().flatten()
    }

    /// Returns the record with this key as `cluster` has it. See [`Record::last_known`].
    pub(crate) fn last_known(&self, key: &[u8], cluster: &Cluster) -> Option<RecordChange> {
        let key = self.strip_prefix(key)?;
        kinds().find_map(|kind| (kind.last_known)(key, cluster))
    }

    /// Logs a malformed record the first time that it is seen.
    pub(crate) fn report_malformed(&self, record: &KeyValue, error: &DecodeError) {
        let mut reported = self.reported.lock();
        let is_first = if reported.len() < MAX_REPORTED {
            reported.insert(record.key().to_vec())
        } else {
            !reported.contains(record.key())
        };
        if is_first {
            let key = String::from_utf8_lossy(record.key());
            tracing::warn!(%key, revision = record.mod_revision(), %error, "ignoring malformed record");
        }
    }

    fn is_identity_record(&self, key: &[u8]) -> bool {
        let key = self.strip_prefix(key);
        key.is_some_and(|key| key.starts_with(IDENTITY_PREFIX))
    }

    fn strip_prefix<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        std::str::from_utf8(key).ok()?.strip_prefix(&self.prefix)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fmt::Debug;

    use unitfile::Hash;

    use super::*;
    use crate::records::*;

    fn assert_round_trip<R: Record>(key: &str, id: R::Id)
    where
        R::Id: Debug + PartialEq,
    {
        let keyspace = Keyspace::new("/fleet");
        assert_eq!(keyspace.key::<R>(&id), key);
        assert_eq!(keyspace.id::<R>(key.as_bytes()), Some(id));
    }

    #[test]
    fn keys_parse_as_formatted() {
        let unit = UnitName::parse("web@1.service").unwrap();
        let machine = MachineId::parse("m-1").unwrap();
        let event = EventId {
            time: 1_795_752_503_123,
            machine: machine.clone(),
            number: 7,
        };
        let hash = Hash::of("");
        assert_round_trip::<Leader>("/fleet/leader", ());
        assert_round_trip::<File>(&format!("/fleet/file/{hash}"), hash);
        assert_round_trip::<Unit>("/fleet/unit/web@1.service", unit.clone());
        assert_round_trip::<ScheduleHeader>("/fleet/schedule/m-1", machine.clone());
        assert_round_trip::<Assignment>(
            "/fleet/schedule/m-1/web@1.service",
            (machine.clone(), unit.clone()),
        );
        assert_round_trip::<UnitState>("/fleet/state/web@1.service/m-1", (unit, machine.clone()));
        assert_round_trip::<Metadata>(
            "/fleet/metadata/m-1/rack/row",
            (machine, "rack/row".to_owned()),
        );
        assert_round_trip::<Events>("/fleet/event/01795752503123-m-1-000007", event);
    }

    #[test]
    fn schedule_header_is_not_an_assignment() {
        let unit = UnitName::parse("a.service").unwrap();
        let keyspace = Keyspace::new("/fleet/");
        let assignment = (MachineId::parse("m1").unwrap(), unit);
        let key = keyspace.key::<Assignment>(&assignment);
        assert_eq!(keyspace.id::<ScheduleHeader>(key.as_bytes()), None);
        let key = keyspace.key::<ScheduleHeader>(&assignment.0);
        assert_eq!(keyspace.id::<Assignment>(key.as_bytes()), None);
    }

    #[test]
    fn unknown_keys_are_of_no_kind() {
        let keyspace = Keyspace::new("/fleet/");
        for key in [
            "/fleet/",
            "/fleet/leader/x",
            "/fleet/file/12",
            "/fleet/state/a.service",
            "/other/leader",
        ] {
            assert_eq!(keyspace.deleted(key.as_bytes()), None, "{key}");
        }
        assert_eq!(keyspace.deleted(b"/fleet/unit/\xff.service"), None);
    }

    #[test]
    fn schedule_range_excludes_machines_with_a_longer_id() {
        let keyspace = Keyspace::new("/fleet/");
        let range = keyspace.schedule_of(&MachineId::parse("m1").unwrap());
        let contains = |key: &str| {
            range.start.as_slice() <= key.as_bytes() && key.as_bytes() < range.end.as_slice()
        };
        assert!(contains("/fleet/schedule/m1"));
        assert!(contains("/fleet/schedule/m1/a.service"));
        assert!(!contains("/fleet/schedule/m10/a.service"));
    }
}
