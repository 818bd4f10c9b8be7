//! Errors of joining the cluster, writing as a member, and committing as the leader.

use etcd_access::Error;
use model::{Machine, MachineId, TooOld};

/// A machine could not join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A live machine with the same machine-id is a member already.
    #[error(
        "machine id {} is taken by a live machine at {:?} (boot {}): machine ids must be unique",
        record.id, record.address, record.boot_id
    )]
    Taken {
        /// The registration of the other machine.
        record: Box<Machine>,
    },
    /// The release of another machine is too old for this one.
    #[error(transparent)]
    TooOld(TooOld),
    /// The release of this machine is too old for another one.
    #[error(
        "fleetd {release} on this machine does not work with {} on machine {} ({:?}): upgrade this machine",
        other.version, other.id.short(), other.address
    )]
    TooNew {
        /// The release on this machine.
        release: String,
        /// The other machine.
        other: Box<Machine>,
    },
    /// The records could not be read or written.
    #[error("joining the cluster")]
    Registry(#[from] Error),
}

/// A member could not write.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The lease has expired, or another process has taken the registration over. Nothing was
    /// written.
    #[error("machine {0} is not a member of the cluster any more")]
    NotMember(MachineId),
    /// The records could not be read or written.
    #[error(transparent)]
    Registry(#[from] Error),
}

/// Changes to the schedule were not all written.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// Another machine leads now, or a transaction of another process took this one's place. The
    /// machine must campaign again.
    #[error("committing the schedule: not the leader any more")]
    Deposed,
    /// The records could not be written. Some changes may have been written, each of them
    /// completely.
    #[error("committing the schedule")]
    Registry(#[from] Error),
}
