//! The kinds of records whose value is plain JSON, with one entry each.
//!
//! `records/mod.rs` says what the records contain. The comments here say who writes and deletes
//! them.

use std::sync::Arc;

use model::condition::{Checker, Checks, Condition, Subject};
use model::content::{CopyRecord, Digest};
use model::deployment::{Content, SetRecord};
use model::fence::Claim;
use model::run::RunLog;
use model::superseded::{Absence, Boot, Servers};
use model::volume::{BackupRecord, Inventory, Replica, VolumeChange, VolumeName};
use model::{
    Cluster, Cordon, Losses, LostMachine, MachineId, MoveRequest, RanOn, RecordChange, Reschedule,
    Rollout, ScheduleHeader, UnitState,
};
use unitfile::UnitName;

use super::values::{Commit, Duplicate, Epoch, Fencing, Leader, Metadata, Strict, Target};
use super::{DecodedChange, Kind, Record, Stored};

/// Implements [`Record`] for each `PREFIX + ID => VALUE`. For a record that is part of [`Cluster`]:
///
/// - `revision` is the field that gets the revision of the record.
/// - `change` turns the value, or `None` after its deletion, into a [`RecordChange`].
/// - `last_known` finds the value that stays in force while the record is malformed.
macro_rules! table {
    ($(
        $(#[$doc:meta])* $prefix:literal + $id:ty => $value:ty
        $(, $(revision: $revision:ident,)? change: $change:expr $(, last_known: $known:expr)?)?;
    )*) => {
        pub(super) const KINDS: &[Kind] = &[$(Kind::of::<$value>()),*];

        $($(#[$doc])* impl Record for $value {
            const PREFIX: &'static str = $prefix;
            type Id = $id;

            $(fn change(id: $id, record: Option<Stored<Self>>) -> DecodedChange {
                let value = record.map(|decoded| Self { $($revision: decoded.mod_revision,)? ..decoded.value });
                let change: ToChange<Self> = $change;
                Ok(Some(change(id, value)))
            }

            $(fn last_known(id: $id, cluster: &Cluster) -> Option<RecordChange> {
                let (change, known): (ToChange<Self>, FindKnown<Self>) = ($change, $known);
                known(&id, cluster).map(|value| change(id, Some(value)))
            })?)?
        })*
    };
}

type ToChange<R> = fn(<R as Record>::Id, Option<R>) -> RecordChange;
type FindKnown<R> = fn(&<R as Record>::Id, &Cluster) -> Option<R>;

table! {
    /// Written by the machine before it starts the unit, and deleted by it once the unit is down. The
    /// leader deletes claims that have expired, any machine those of one that it knows to be off.
    "claim/" + UnitName => Claim,
        revision: revision,
        change: RecordChange::Claim,
        last_known: |unit, cluster| cluster.claims.get(unit).cloned();

    /// Written by the leader in each transaction that changes the schedule. The transaction compares
    /// the record's revision, so that a delayed repetition of an earlier transaction fails.
    "commit" + () => Commit;

    /// Written and deleted by the leader.
    "checks/" + Checker => Checks,
        change: RecordChange::Checks;

    /// Written by the machine, on its lease.
    "condition/" + (MachineId, Subject) => Condition,
        change: |(machine, subject), condition| RecordChange::Condition(machine, subject, condition);

    /// Written by the machine, on its lease: the copies of a lost machine do not count.
    "copy/" + (Digest, MachineId) => CopyRecord;

    /// Written and deleted by the API.
    "cordon/" + MachineId => Cordon,
        change: RecordChange::Cordon,
        last_known: |machine, cluster| cluster.cordons.get(machine).cloned();

    /// Written by the API before the record of the set names the deployment; immutable. Deleted when the
    /// set no longer names it.
    "deployment/" + (String, u32) => Content,
        change: |(id, index), record| RecordChange::DeploymentPart((id.into(), index), record.map(Arc::new));

    /// Written by the refused machine, on a lease of its own.
    "duplicate/" + MachineId => Duplicate;

    /// Written by the leader. A new epoch begins after etcd was restored to an earlier state.
    "epoch" + () => Epoch;

    /// Written by the machine that runs `fence_command`, on a lease of its own.
    "fencing/" + MachineId => Fencing;

    /// Written and deleted by the leader. One entry, the seal, is on a short lease of its own, and
    /// shows that the entries are current.
    "front/" + String => front_plan::table::Entry;

    /// The table of the DNS names, written like `front/`. The leader keeps it only after a machine
    /// that uses the names has written an entry that asks for it.
    "names/" + String => model::names::table::Entry;

    /// Written by the machine that wins the election, on its lease. The leader deletes it when it
    /// resigns.
    "leader" + () => Leader,
        change: |(), record| RecordChange::Leader(record.map(|record| record.machine)),
        last_known: |(), cluster| cluster.leader.clone().map(|machine| Leader { machine });

    /// Written and deleted by the leader.
    "losses/" + MachineId => Losses,
        change: RecordChange::Losses;

    /// Written by the leader, or by the machine itself if it leaves while there is no leader to notice.
    /// Deleted by the leader when the machine returns, or when nothing depends on the record any more:
    /// no retained unit, no order to remove a unit, and no mass failure.
    "lost/" + MachineId => LostMachine,
        change: RecordChange::Lost;

    /// Written and deleted by the API.
    "metadata/" + (MachineId, String) => Metadata,
        change: |(machine, key), record| RecordChange::Metadata(machine, key, record.map(|record| record.value)),
        last_known: |(machine, key), cluster| {
            let value = cluster.metadata_overrides.get(machine)?.get(key)?.clone();
            Some(Metadata { value })
        };

    /// Written by the API, deleted by the leader when it has moved the unit or cannot move it.
    "move/" + UnitName => MoveRequest,
        change: RecordChange::MoveRequest,
        last_known: |unit, cluster| cluster.move_requests.get(unit).cloned();

    /// Written and deleted by the leader.
    "ran/" + UnitName => RanOn,
        change: RecordChange::RanOn;

    /// Written and deleted by the leader.
    "reschedule/" + UnitName => Reschedule,
        change: RecordChange::Reschedule;

    /// Written by the API, and by the leader, which records the progress and the outcome. The leader
    /// deletes it when none of the units exists any more.
    ///
    /// A malformed record counts as deleted: the units keep the versions that they have.
    "rollout/" + UnitName => Rollout,
        revision: revision,
        change: RecordChange::Rollout;

    /// Written by the machine, without a lease. The API deletes it with the unit.
    "run/" + (UnitName, MachineId) => RunLog;

    /// Written and deleted by the leader. A machine stops units only if generation and epoch are its
    /// present ones.
    "schedule/" + MachineId => ScheduleHeader,
        change: RecordChange::ScheduleHeader;

    /// Written by the machine, without a lease, and deleted by it when it leaves. The leader deletes
    /// the records of earlier boots.
    "servers/" + Boot => Servers,
        change: RecordChange::Servers;

    /// Written and deleted by the leader.
    "superseded/" + String => Absence,
        change: RecordChange::Superseded;

    /// Written by the API, which adds deployments, and by the leader, which records their progress.
    ///
    /// A malformed record counts as deleted: the units stay as they are, and the history begins again.
    "set/" + String => SetRecord,
        revision: revision,
        change: |set, record| RecordChange::Set(set.into(), record);

    /// Written by the machine, on its lease.
    "state/" + (UnitName, MachineId) => UnitState,
        change: |(unit, machine), record| RecordChange::UnitState(unit, machine, record),
        last_known: |(unit, machine), cluster| cluster.unit_states.get(unit)?.get(machine).cloned();

    /// Written and deleted by the API.
    "strict" + () => Strict;

    /// Written and deleted by the leader.
    "target/" + UnitName => Target,
        change: |unit, record| RecordChange::Target(unit, record.map(|record| record.machine));

    /// Written by the machine, on its lease: the replica of a lost machine does not count.
    "replica/" + (MachineId, VolumeName) => Replica,
        change: |(machine, name), record| volume(VolumeChange::Replica(name, machine, record));

    /// Written by the machine. The API removes volumes from the inventory of a machine that is gone.
    "inventory/" + MachineId => Inventory,
        change: |machine, record| volume(VolumeChange::Inventory(machine, record));

    /// Written by the holder of the unit's volumes.
    "backup/" + UnitName => BackupRecord,
        change: |unit, record| volume(VolumeChange::Backup(unit, record));
}

pub(super) fn volume(change: VolumeChange) -> RecordChange {
    RecordChange::Volume(Box::new(change))
}
