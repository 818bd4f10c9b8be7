//! Why a leadership ended.

use records::CommitError;

/// Why a leadership ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EndReason {
    /// Another machine leads, or the leader record was deleted.
    #[error("another machine leads, or the leader record was deleted")]
    Deposed,
    /// A record could not be read or written.
    #[error("cannot access the registry")]
    Registry(#[from] records::Error),
    /// A plan could not be committed.
    #[error("cannot write the schedule")]
    CommitFailed(#[source] CommitError),
    /// etcd was restored to a state from before the last commit.
    #[error("the store was restored to an earlier state")]
    Rollback,
    /// The engine is shutting down.
    #[error("fleetd is shutting down")]
    Shutdown,
}

impl From<CommitError> for EndReason {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Deposed => EndReason::Deposed,
            error => EndReason::CommitFailed(error),
        }
    }
}
