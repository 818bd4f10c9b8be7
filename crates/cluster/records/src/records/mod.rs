//! The cluster's records in etcd.
//!
//! All keys begin with the cluster's prefix (`etcd_key_prefix=`); all values are JSON. The table
//! names the writers of each record. The leader also deletes obsolete ones.
//!
//! | key | value | writer |
//! |---|---|---|
//! | `file/<hash>` | unit file; immutable | API; machines, to restore it |
//! | `unit/<unit>` | hash of the unit file, desired state, earlier versions, set | API; leader, to deploy, update or restore it |
//! | `rollout/<service>` | latest update of a service: versions and progress | API; leader |
//! | `rollout/<service>/<revision>` | targets that a later step of a large rollout has changed | leader |
//! | `set/<set>` | latest deployments of a set, and their progress | API; leader |
//! | `deployment/<id>/<index>` | part of a deployment: units, order, credentials; immutable | API |
//! | `operation/<number>` | work that takes time, and its progress | API; leader; the machine of a step |
//! | `destroyed/<unit>` | none: the unit was destroyed | API; leader, in a deployment or an operation |
//! | `move/<unit>` | machine that the unit is wanted on | API; leader, to return or rebalance it |
//! | `machine/<machine>` | registration: address, metadata, version, boot | that machine |
//! | `metadata/<machine>/<key>` | metadata set through the API | API |
//! | `cordon/<machine>` | how an operator keeps new units away | API; leader, for a reboot and at a deadline |
//! | `lost/<machine>` | when the lease ended; whether units are retained | leader; that machine |
//! | `losses/<machine>` | how often the machine was lost lately | leader |
//! | `displaced/<machine>` | units that the machine had when it went down | leader |
//! | `reboot` | latest request to reboot machines, and its progress | API; leader |
//! | `forgotten/<machine>` | none: an operator gave the lost machine up | API |
//! | `fencing/<machine>` | machine that is switching the lost one off | the one in the value |
//! | `duplicate/<machine>` | registration that was refused: its id is taken | that machine |
//! | `schedule/<machine>` | epoch and generation that the schedule is for | leader |
//! | `schedule/<machine>/<unit>` | assignment, or order to remove the unit | leader |
//! | `target/<unit>` | machine of a unit that is not global | leader |
//! | `reschedule/<unit>` | machines that skipped the unit or on which it kept failing | leader |
//! | `ran/<unit>` | machines on which a unit with conditions has run | leader |
//! | `claim/<unit>` | machine that may be running the unit (`Fence=yes`) | that machine |
//! | `state/<unit>/<machine>` | state of the unit on the machine | that machine |
//! | `run/<unit>/<machine>` | last runs of a job; stamp of a timer | that machine |
//! | `copy/<manifest>/<machine>` | whether the machine has the files of a version | that machine |
//! | `volume/<volume>` | machine with the valid directory of a managed volume | that machine; the next one |
//! | `replica/<machine>/<volume>` | snapshot of a replicated volume on the machine | that machine |
//! | `inventory/<machine>` | volumes on the machine's disks | that machine; API, once it is gone |
//! | `backup/<unit>` | latest and next backup of the unit's volumes | their machine |
//! | `checks/<machine>`, `checks/@all` | what a machine, or every machine, is to check | leader |
//! | `condition/<machine>/<subject>` | result of a check | that machine |
//! | `servers/<machine>/<boot>` | where the units of the machine listen | that machine |
//! | `superseded/<machine>/<boot>` | servers of an absent boot whose connections are to end | leader |
//! | `front/<name>` | entry in the table of the front: a domain, instances, a machine | leader |
//! | `strict` | none: the cluster refuses warnings about lost or exposed data | API |
//! | `sequence/<machine>` | none: its revision orders writes of unit states | that machine |
//! | `event/<time>-<machine>-<number>` | events, written with their causes | all of these |
//!
//! To add a kind of record, derive `Serialize` and `Deserialize` for its type in the model (see
//! [`model::encoding`]), and list it in `table.rs` and above. One with rules of its own implements
//! [`Record`] in a file here, and is listed in [`KINDS`].
//! A record has a struct of its own only if the model has no type of the same shape.

mod assignment;
mod destroyed;
mod event;
mod file;
mod forgotten;
mod keyspace;
mod machine;
mod maintenance;
mod operation;
mod rollout;
mod sequence;
mod table;
mod text;
mod unit;
mod values;
mod volume;

use etcd_client::KeyValue;
use model::encoding::is_default;
use model::{Cluster, RecordChange};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use assignment::Assignment;
pub(crate) use destroyed::Destroyed;
pub(crate) use event::{EventId, Events};
pub(crate) use file::File;
pub(crate) use forgotten::Forgotten;
pub(crate) use keyspace::{Keyspace, Malformed};
pub(crate) use model::fence::Claim;
pub(crate) use model::{
    Cordon, Losses, LostMachine as Lost, Machine, MoveRequest, Reschedule, Rollout, ScheduleHeader,
    UnitState,
};
pub(crate) use rollout::BaseRevision;
pub(crate) use sequence::Sequence;
pub(crate) use text::Text;
pub(crate) use unit::Unit;
pub(crate) use values::{Commit, Duplicate, Epoch, Fencing, Leader, Metadata, Strict, Target};

/// The kinds of records that have a file of their own.
const KINDS: &[Kind] = &[
    Kind::of::<Assignment>(),
    Kind::of::<Destroyed>(),
    Kind::of::<model::maintenance::Displaced>(),
    Kind::of::<Events>(),
    Kind::of::<File>(),
    Kind::of::<Forgotten>(),
    Kind::of::<Machine>(),
    Kind::of::<model::operation::Operation>(),
    Kind::of::<model::maintenance::Reboot>(),
    Kind::of::<model::rollout::RolloutProgress>(),
    Kind::of::<Sequence>(),
    Kind::of::<Unit>(),
    Kind::of::<model::volume::VolumeRecord>(),
];

fn kinds() -> impl Iterator<Item = &'static Kind> {
    table::KINDS.iter().chain(KINDS)
}

/// Why a record is malformed.
pub(crate) type DecodeError = Box<dyn std::error::Error + Send + Sync>;

/// A kind of record. The implementing type is the record's value, as it is written in JSON.
///
/// Unknown fields are ignored, so that a later version can add some. Records that this version reads and
/// writes again keep them, as [`UnknownFields`](model::UnknownFields).
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// How the keys of this kind begin, after the cluster's prefix.
    const PREFIX: &'static str;
    /// The rest of the key, which tells the records of this kind apart.
    type Id: Text;

    /// Decodes the value of a record.
    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        Ok(serde_json::from_slice(value)?)
    }

    /// Translates a written record or, with `None`, a deleted one into a change to [`Cluster`].
    /// Returns `None` if `Cluster` does not contain this kind of record.
    fn change(_id: Self::Id, _record: Option<Stored<Self>>) -> DecodedChange {
        Ok(None)
    }

    /// Returns the record as `cluster` has it, which stays in force while the record in etcd is
    /// malformed.
    ///
    /// The leader's own records return `None`: a malformed one counts as deleted, and the leader
    /// writes it again.
    fn last_known(_id: Self::Id, _cluster: &Cluster) -> Option<RecordChange> {
        None
    }
}

/// The value of a record, and the revisions at which etcd stored it.
#[derive(Debug)]
pub(crate) struct Stored<R> {
    pub(crate) value: R,
    pub(crate) create_revision: i64,
    pub(crate) mod_revision: i64,
}

impl<R: Record> Stored<R> {
    fn decode(record: &KeyValue) -> Result<Self, DecodeError> {
        Ok(Stored {
            value: R::decode(record.value())?,
            create_revision: record.create_revision(),
            mod_revision: record.mod_revision(),
        })
    }
}

/// Encodes the value of a record.
pub(crate) fn encode<R: Record>(value: &R) -> Vec<u8> {
    // the values are structs of strings, numbers, lists and maps with string keys: encoding them
    // cannot fail
    serde_json::to_vec(value).unwrap_or_default()
}

/// A change to the snapshot; none for records that are not part of it.
type DecodedChange = Result<Option<RecordChange>, DecodeError>;

/// What a [`Record`] implementation does for a key, without its type. Each function returns `None`
/// if the key is not of this kind.
struct Kind {
    written: fn(key: &str, record: &KeyValue) -> Option<DecodedChange>,
    deleted: fn(key: &str) -> Option<DecodedChange>,
    last_known: fn(key: &str, cluster: &Cluster) -> Option<RecordChange>,
}

impl Kind {
    const fn of<R: Record>() -> Self {
        Kind {
            written: |key, record| {
                let id = parse_id::<R>(key)?;
                let stored = Stored::decode(record);
                Some(stored.and_then(|stored| R::change(id, Some(stored))))
            },
            deleted: |key| Some(R::change(parse_id::<R>(key)?, None)),
            last_known: |key, cluster| R::last_known(parse_id::<R>(key)?, cluster),
        }
    }
}

/// Parses a key without the cluster's prefix.
fn parse_id<R: Record>(key: &str) -> Option<R::Id> {
    R::Id::parse(key.strip_prefix(R::PREFIX)?).ok()
}
