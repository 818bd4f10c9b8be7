//! Splits a state into messages, and puts it together again.

use std::sync::Arc;

use crate::proto::peerpb::state_change::Kind;
use crate::proto::peerpb::{self, Route, SnapshotPart, StateChange};
use crate::state::{Change, Record, State};

/// The approximate size of a part in bytes. The largest value fits into a part of its own.
const PART_BYTES: usize = 256 << 10;

/// The parts of a snapshot. The first has the encoded message of raft that announces it.
pub(crate) fn snapshot_parts(
    route: Option<Route>,
    message: Vec<u8>,
    state: &State,
) -> impl Iterator<Item = SnapshotPart> + Send + use<> {
    let first = SnapshotPart {
        route,
        raft: message.into(),
        changes: vec![StateChange {
            kind: Some(Kind::Revision(state.revision())),
        }],
    };
    let mut changes = state.export().into_iter().peekable();
    let rest = std::iter::from_fn(move || {
        changes.peek()?;
        let mut part = SnapshotPart::default();
        let mut bytes = 0;
        while bytes < PART_BYTES {
            let Some(change) = changes.next() else { break };
            bytes += size(&change);
            part.changes.push(encode(change));
        }
        Some(part)
    });
    [first].into_iter().chain(rest)
}

/// Applies the changes of a part to the new state.
pub(crate) fn add_part(state: &mut State, part: SnapshotPart) {
    for change in part.changes.into_iter().filter_map(|change| change.kind) {
        match change {
            Kind::Revision(revision) => state.restore_revision(revision),
            Kind::Compacted(revision) => state.restore(Change::Compacted(revision)),
            Kind::Lease(lease) => state.restore(Change::LeaseGranted {
                id: lease.id,
                ttl: lease.ttl,
            }),
            Kind::Record(record) => {
                let (kv, sub) = (record.kv.unwrap_or_default(), record.sub);
                state.restore(Change::RecordAdded(Arc::new(Record { kv, sub })));
            }
        }
    }
}

fn encode(change: Change) -> StateChange {
    let kind = match change {
        Change::RecordAdded(record) => Some(Kind::Record(peerpb::Record {
            kv: Some(record.kv.clone()),
            sub: record.sub,
        })),
        Change::LeaseGranted { id, ttl } => Some(Kind::Lease(peerpb::Lease { id, ttl })),
        Change::Compacted(revision) => Some(Kind::Compacted(revision)),
        // not part of an exported state
        Change::RecordRemoved(_) | Change::LeaseRevoked(_) => None,
    };
    StateChange { kind }
}

fn size(change: &Change) -> usize {
    match change {
        Change::RecordAdded(record) => record.size(),
        _ => size_of::<StateChange>(),
    }
}
