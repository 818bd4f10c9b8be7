//! Linearizable reads: a read waits until the leader has confirmed, with most voters, which entries
//! were committed when it arrived, and until this member has applied them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::node::{Read, ReadKind};
use crate::random::random_id;

/// raft drops a request if there is no leader. After this time, it is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(300);

/// The waiting reads. A *round* is one request to the leader, and serves all reads that arrived
/// before it.
pub(super) struct ReadIndex {
    member: u64,
    last_round: u64,
    /// Reads for the next round.
    waiting: Vec<Read>,
    /// Reads that start no round before the next heartbeat.
    patient: Vec<Read>,
    /// The rounds without an answer, oldest first. A repeated round stays: in a slow network, every
    /// answer arrives after the repetition.
    rounds: VecDeque<Round>,
    /// Confirmed reads with the index that must be applied first.
    confirmed: Vec<(u64, Read)>,
}

struct Round {
    context: Vec<u8>,
    started: Instant,
    reads: Vec<Read>,
}

impl ReadIndex {
    pub(super) fn new(member: u64) -> Self {
        Self {
            member,
            // an answer to an earlier process must not confirm a round of this one
            last_round: random_id().unsigned_abs(),
            waiting: Vec::new(),
            patient: Vec::new(),
            rounds: VecDeque::new(),
            confirmed: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, read: Read) {
        match read.kind {
            ReadKind::NextHeartbeat => self.patient.push(read),
            ReadKind::State | ReadKind::Leadership => self.waiting.push(read),
        }
    }

    /// Lets the patient reads join the next round. It is called when a heartbeat is being sent, so
    /// that the round costs no further packets.
    pub(super) fn note_heartbeat(&mut self) {
        self.waiting.append(&mut self.patient);
    }

    /// Starts the next round if there is none in progress, and repeats one without an answer.
    /// Returns the context for raft.
    pub(super) fn next_round(&mut self, now: Instant) -> Option<Vec<u8>> {
        let is_abandoned = |round: &Round| round.reads.iter().all(|read| read.done.is_closed());
        while self.rounds.front().is_some_and(is_abandoned) {
            self.rounds.pop_front();
        }
        let is_due = match self.rounds.back() {
            Some(latest) => now >= latest.started + REPEAT_AFTER,
            None => !self.waiting.is_empty(),
        };
        if !is_due {
            return None;
        }
        self.last_round += 1;
        let context = [self.member.to_le_bytes(), self.last_round.to_le_bytes()].concat();
        self.rounds.push_back(Round {
            context: context.clone(),
            started: now,
            reads: std::mem::take(&mut self.waiting),
        });
        Some(context)
    }

    /// The leader has confirmed a round, and with it the earlier ones: everything up to `index` was
    /// committed before.
    pub(super) fn confirm(&mut self, context: &[u8], index: u64) {
        if let Some(last) = self.rounds.iter().position(|it| it.context == context) {
            let reads = self.rounds.drain(..=last).flat_map(|round| round.reads);
            self.confirmed.extend(reads.map(|read| (index, read)));
        }
    }

    /// Ends the confirmed reads that need no entry after `applied`.
    pub(super) fn applied(&mut self, applied: u64) {
        let ready = self.confirmed.extract_if(.., |(index, read)| {
            *index <= applied || read.kind != ReadKind::State
        });
        for (_, read) in ready {
            // the caller may have gone
            _ = read.done.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::sync::oneshot;

    use super::*;

    fn add(reads: &mut ReadIndex, kind: ReadKind) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        reads.add(Read { kind, done });
        receiver
    }

    #[test]
    fn a_late_answer_confirms_only_the_reads_before_its_round() {
        let (mut reads, start) = (ReadIndex::new(1), Instant::now());
        let mut early = add(&mut reads, ReadKind::State);
        let first = reads.next_round(start).unwrap();
        let mut late = add(&mut reads, ReadKind::State);
        assert_eq!(reads.next_round(start), None);
        reads.next_round(start + REPEAT_AFTER).unwrap();
        reads.confirm(&first, 7);
        reads.applied(7);
        assert!(early.try_recv().is_ok() && late.try_recv().is_err());

        // the answer to the second round is lost
        let third = reads.next_round(start + REPEAT_AFTER * 2).unwrap();
        reads.confirm(&third, 7);
        reads.applied(7);
        assert!(late.try_recv().is_ok());
        assert_eq!(reads.next_round(start + REPEAT_AFTER * 3), None);
    }

    #[test]
    fn renewals_of_clients_share_the_round_of_the_next_heartbeat() {
        let (mut reads, now) = (ReadIndex::new(1), Instant::now());
        let mut renewals = [(); 3].map(|()| add(&mut reads, ReadKind::NextHeartbeat));
        assert_eq!(reads.next_round(now), None);
        reads.note_heartbeat();
        let round = reads.next_round(now).unwrap();
        reads.confirm(&round, 7);
        reads.applied(6);
        assert!(renewals.iter_mut().all(|it| it.try_recv().is_ok()));
    }

    #[test]
    fn the_leadership_is_confirmed_while_entries_wait_for_the_disk() {
        let mut reads = ReadIndex::new(1);
        let mut state = add(&mut reads, ReadKind::State);
        let mut leadership = add(&mut reads, ReadKind::Leadership);
        let round = reads.next_round(Instant::now()).unwrap();
        reads.applied(6);
        assert!(leadership.try_recv().is_err());
        reads.confirm(&round, 7);
        reads.applied(6);
        assert!(leadership.try_recv().is_ok() && state.try_recv().is_err());
    }
}
