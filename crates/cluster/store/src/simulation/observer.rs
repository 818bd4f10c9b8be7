//! Observes all members: whether they agree on every change, and on the leader of each term, and
//! whether leases exist as long as their holders were told.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::checks::WatchedChange;
use super::cluster::Cluster;
use super::leases::{self, Deadlines};
use super::member::Process;
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;
use crate::state::{BatchLimit, KeyRange, WatchFilter};

const INTERVAL: Duration = Duration::from_millis(20);

/// The changes that the members have applied, and the leaders that they had.
pub(super) struct Observer {
    cluster: Arc<Cluster>,
    deadlines: Arc<Deadlines>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The changes by revision.
    changes: BTreeMap<i64, Vec<WatchedChange>>,
    /// The member ID of the leader, by term.
    leaders: BTreeMap<u64, u64>,
    /// When each lease has ended.
    ended_leases: BTreeMap<i64, Instant>,
}

impl Observer {
    pub(super) fn new(cluster: Arc<Cluster>, deadlines: Arc<Deadlines>) -> Self {
        Self {
            cluster,
            deadlines,
            seen: Mutex::default(),
        }
    }

    /// Observes, forever.
    pub(super) async fn run(self: Arc<Self>) {
        // the next revision to read, by process
        let mut positions: Vec<(Process, i64)> = Vec::new();
        loop {
            for process in self.cluster.running() {
                let is_same = |known: &(Process, i64)| Arc::ptr_eq(&known.0.node, &process.node);
                let position = match positions.iter().position(is_same) {
                    Some(position) => position,
                    None => {
                        positions.push((process.clone(), 1));
                        positions.len() - 1
                    }
                };
                let next = &mut positions[position].1;
                *next = self.observe(&process, *next);
            }
            positions.retain(|(process, _)| process.is_running());
            sleep(INTERVAL).await;
        }
    }

    /// The changes after a revision, for keys with a prefix.
    pub(super) fn changes_after(&self, revision: i64, prefix: &str) -> Vec<WatchedChange> {
        let seen = self.seen();
        let changes = seen.changes.range(revision + 1..).flat_map(|(_, all)| all);
        changes
            .filter(|change| change.key.starts_with(prefix))
            .cloned()
            .collect()
    }

    /// Checks that no lease has ended before the time that its holder was told.
    pub(super) fn check_leases(&self) {
        for (lease, ended) in &self.seen().ended_leases {
            if let Some(deadline) = self.deadlines.get(*lease)
                && *ended < deadline
            {
                let early = deadline - *ended;
                let violation = format!("lease {lease} has expired {early:?} too early");
                self.cluster.recorder.violation(violation);
            }
        }
    }

    /// Reads what is new on a member. Returns the next revision to read.
    fn observe(&self, process: &Process, next: i64) -> i64 {
        let mut seen = self.seen();
        let leadership = *process.node.leadership.borrow();
        if leadership.leads {
            let leader = *seen.leaders.entry(leadership.term).or_insert_with(|| {
                let (name, term) = (&process.name, leadership.term);
                self.cluster
                    .recorder
                    .event(format!("{name} leads in term {term}"));
                process.id
            });
            if leader != process.id {
                let violation = format!("two members lead in term {}", leadership.term);
                self.cluster.recorder.violation(violation);
            }
        }
        let filter = WatchFilter {
            range: KeyRange::new(b"\0"[..].into(), &b"\0"[..].into()),
            puts: true,
            deletes: true,
            prev_kv: false,
        };
        let everything = BatchLimit {
            events: usize::MAX,
            bytes: usize::MAX,
        };
        let state = process.node.state();
        let batch = state.events(&filter, next, everything);
        let batch = match batch.or_else(|compacted| state.events(&filter, compacted, everything)) {
            Ok(batch) => batch,
            Err(compacted) => return compacted,
        };
        let mut revisions: BTreeMap<i64, Vec<WatchedChange>> = BTreeMap::new();
        for change in batch.events.into_iter().map(describe) {
            revisions.entry(change.revision).or_default().push(change);
        }
        for (revision, changes) in revisions {
            self.compare(&mut seen, process, revision, changes);
        }
        batch.next
    }

    fn compare(
        &self,
        seen: &mut Seen,
        process: &Process,
        revision: i64,
        changes: Vec<WatchedChange>,
    ) {
        if let Some(known) = seen.changes.get(&revision) {
            if *known != changes {
                self.cluster.recorder.violation(format!(
                    "{} differs from other members: {changes:?} instead of {known:?}",
                    process.name
                ));
            }
            return;
        }
        for change in changes.iter().filter(|change| change.value.is_none()) {
            let lease = change.key.strip_prefix(leases::PREFIX);
            if let Some(lease) = lease.and_then(|lease| lease.parse().ok()) {
                seen.ended_leases.insert(lease, Instant::now());
            }
        }
        seen.changes.insert(revision, changes);
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Converts an event of a watch.
pub(super) fn describe(event: Event) -> WatchedChange {
    let is_deletion = event.r#type() == EventType::Delete;
    let kv = event.kv.unwrap_or_default();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    WatchedChange {
        revision: kv.mod_revision,
        key: text(&kv.key),
        value: (!is_deletion).then(|| text(&kv.value)),
    }
}
