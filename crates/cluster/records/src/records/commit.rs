//! `commit`: identifies the leader's last transaction.

use serde::{Deserialize, Serialize};

use super::Record;

/// Written by the leader in each transaction that changes the schedule. The transaction compares
/// the record's revision, so that a delayed repetition of an earlier transaction fails.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Create-revision of the `leader` record that the writer held.
    pub(crate) leader: i64,
    /// A random number that identifies the transaction.
    pub(crate) nonce: u64,
}

impl Record for Commit {
    const PREFIX: &'static str = "commit";
    type Id = ();
}
