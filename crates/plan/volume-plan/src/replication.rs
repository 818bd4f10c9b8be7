//! Whether a state of a volume has reached its replicas. A shutdown and a restore wait for that.

use model::volume::{State, VolumeName, VolumeRecord, VolumeRecords};

/// How far a state has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// Enough replicas have it, or all that are online.
    Complete,
    /// A replica is receiving it.
    InProgress,
    /// The replicas that lack it report problems. They try again.
    Failing,
    /// No replica has it, and none is online.
    Impossible,
    /// The volume was removed, or continues with data that does not descend from it.
    Replaced,
}

impl Replication {
    /// Judges whether `wanted` replicas have `state`, or a later one. A replica that differs
    /// from the holder's data has neither.
    pub fn judge(
        records: &VolumeRecords,
        name: &VolumeName,
        state: State,
        wanted: usize,
    ) -> Replication {
        let continues = |record: &&VolumeRecord| {
            record.generation <= state.generation || record.lineage().includes(state)
        };
        let Some(record) = records.managed(name).filter(continues) else {
            return Replication::Replaced;
        };
        let online = records.replicas.get(name).into_iter().flatten();
        let chosen = online.filter(|(machine, _)| record.replicas.contains(*machine));
        let (complete, behind): (Vec<_>, Vec<_>) =
            chosen.map(|(_, replica)| replica).partition(|replica| {
                !replica.differs()
                    && (replica.generation, replica.snapshot) >= (state.generation, state.snapshot)
            });
        if complete.len() >= wanted || (behind.is_empty() && !complete.is_empty()) {
            Replication::Complete
        } else if behind.is_empty() {
            Replication::Impossible
        } else if behind.iter().any(|replica| replica.problem.is_empty()) {
            Replication::InProgress
        } else {
            Replication::Failing
        }
    }
}
