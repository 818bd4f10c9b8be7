//! The size of the history: how many bytes a compaction at each revision would free.

use std::collections::VecDeque;

/// The number of bytes that a compaction frees, by revision.
#[derive(Debug, Clone, Default)]
pub(super) struct Reclaimable {
    /// Revisions with the bytes that they add, oldest first.
    writes: VecDeque<(i64, usize)>,
    bytes: usize,
}

impl Reclaimable {
    /// Adds bytes that a compaction at `revision` frees.
    pub(super) fn add(&mut self, revision: i64, bytes: usize) {
        if bytes > 0 {
            self.writes.push_back((revision, bytes));
            self.bytes += bytes;
        }
    }

    /// Subtracts the bytes that a compaction at `revision` has freed.
    pub(super) fn compacted(&mut self, revision: i64) {
        let old = self.writes.partition_point(|(at, _)| *at <= revision);
        self.bytes -= self
            .writes
            .drain(..old)
            .map(|(_, bytes)| bytes)
            .sum::<usize>();
        self.writes.shrink_to(self.writes.len() * 2);
    }

    /// The number of bytes that a compaction at the latest revision frees.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The lowest revision whose compaction leaves at most `keep` bytes; `None` if there are not
    /// more.
    pub(super) fn revision_to_keep(&self, keep: usize) -> Option<i64> {
        let mut kept = 0;
        let mut writes = self.writes.iter().rev();
        writes.find_map(|(revision, bytes)| {
            kept += bytes;
            (kept > keep).then_some(*revision)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_keeps_at_most_the_requested_size() {
        let mut reclaimable = Reclaimable::default();
        for revision in 2..12 {
            reclaimable.add(revision, 10);
        }
        assert_eq!(reclaimable.revision_to_keep(100), None);
        let revision = reclaimable.revision_to_keep(35);
        assert_eq!(revision, Some(8));
        reclaimable.compacted(8);
        assert_eq!(reclaimable.bytes(), 30);
        assert_eq!(reclaimable.revision_to_keep(0), Some(11));
    }
}
