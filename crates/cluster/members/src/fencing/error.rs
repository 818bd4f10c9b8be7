//! The failures of a fence agent.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

/// Why the fence agent has not done its work. The text contains no secret parameter.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    /// The file with the machine's parameters is unusable.
    #[error("cannot use {}: {problem}", .path.display())]
    Parameters {
        /// The file.
        path: PathBuf,
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// The program cannot be started.
    #[error("{0}; check fence_command in fleet.conf")]
    NotRun(io::Error),
    /// The agent has failed, with this as its last message.
    #[error("the fence agent failed ({0}): {1}")]
    Failed(ExitStatus, String),
    /// The agent was killed after this time, while it read the state of the power.
    #[error("the fence agent did not end within {0:?}")]
    TimedOut(Duration),
    /// The agent was killed after `fence_timeout`.
    #[error(
        "the fence agent did not end within {0:?}; if it needs longer, raise fence_timeout in fleet.conf"
    )]
    OffTimedOut(Duration),
    /// The agent was killed, because this machine may lose its right to run it.
    #[error("the fence agent was stopped: the cluster's store does not answer")]
    LockLost,
    /// The agent was killed, because the lost machine is back.
    #[error("the fence agent was stopped: the machine responds again")]
    Alive,
}
