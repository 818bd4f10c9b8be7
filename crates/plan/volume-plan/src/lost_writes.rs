//! Whether a failover has lost writes.
//!
//! The successor cannot know, so it records a warning. The earlier holder can: when it returns, it
//! compares its data with the snapshot from which the successor has continued.

use std::time::Duration;

use model::MachineId;
use model::volume::{Fidelity, State, VolumeRecord};

/// Records in `next` that its failover from `previous` may have lost writes. `fidelity` is that of
/// the successor's replica.
pub(crate) fn note_failover(
    next: &mut VolumeRecord,
    previous: &VolumeRecord,
    fidelity: Fidelity,
    now: Duration,
) {
    let holder = previous.machine.clone();
    let earlier = next.lost_writes.insert(holder.clone(), now.as_secs());
    if earlier.is_some() || fidelity != Fidelity::Exact {
        // Only an operator can end this warning. The earlier holder's check covers one failover,
        // and shows that the successor had the last snapshot, but not that it had it undamaged.
        next.failed_generations.remove(&holder);
    } else {
        next.failed_generations.insert(holder, previous.generation);
    }
}

/// Whether the warning about the failover from `holder` can end, given that the machine has set
/// aside data that equals the snapshot `last`.
///
/// The successor must have continued from exactly that snapshot. If it had a later one, the
/// machine's disk has lost data, and proves nothing.
pub fn has_lost_nothing(record: &VolumeRecord, holder: &MachineId, last: State) -> bool {
    let lineage = record.lineage();
    record.failed_generations.get(holder) == Some(&last.generation)
        && lineage.includes(last)
        && !lineage.includes(last.at(last.snapshot.saturating_add(1)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn id(name: &str) -> MachineId {
        MachineId::parse(name).unwrap()
    }

    fn state(generation: u64, snapshot: u64) -> State {
        State {
            origin: 1,
            generation,
            branch: 1,
            snapshot,
        }
    }

    /// Lets machine `to` continue from a snapshot of the present generation.
    fn fail_over(previous: &VolumeRecord, to: &str, snapshot: u64) -> VolumeRecord {
        let mut next = previous.clone();
        (next.machine, next.generation) = (id(to), previous.generation + 1);
        let (base, tip) = (
            state(previous.generation, snapshot),
            state(next.generation, State::END),
        );
        next.lineage = previous.lineage().fork(Some(base), tip);
        note_failover(&mut next, previous, Fidelity::Exact, Duration::ZERO);
        next
    }

    #[test]
    fn only_the_snapshot_of_the_successor_ends_the_warning() {
        let record = fail_over(&VolumeRecord::new(id("a"), 1, 1), "b", 8);
        let ends = |holder, snapshot| has_lost_nothing(&record, &id(holder), state(1, snapshot));
        assert!(ends("a", 8));
        assert!(!ends("a", 9), "the replica lacked the last snapshot");
        assert!(!ends("a", 7), "the machine's disk has gone back in time");
        assert!(!ends("c", 8), "another machine has not held the volume");
    }

    #[test]
    fn the_warning_stays_if_the_replica_was_never_compared() {
        let previous = VolumeRecord::new(id("a"), 1, 1);
        let mut record = fail_over(&previous, "b", 8);
        record.lost_writes.clear();
        note_failover(&mut record, &previous, Fidelity::Unknown, Duration::ZERO);
        assert!(!has_lost_nothing(&record, &id("a"), state(1, 8)));
    }

    #[test]
    fn a_harmless_failover_hides_no_earlier_loss() {
        let first = fail_over(&VolumeRecord::new(id("a"), 1, 1), "b", 8);
        let mut back = fail_over(&first, "a", 20);
        assert!(has_lost_nothing(&back, &id("b"), state(2, 20)));
        let again = fail_over(&back, "b", 30);
        assert!(!has_lost_nothing(&again, &id("a"), state(3, 30)));
        assert!(!has_lost_nothing(&again, &id("a"), state(1, 8)));

        // an operator has acknowledged the first failover in time
        back.lost_writes.clear();
        let again = fail_over(&back, "b", 30);
        assert!(has_lost_nothing(&again, &id("a"), state(3, 30)));
    }
}
