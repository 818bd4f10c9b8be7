//! Errors of the store as a whole.

use std::path::PathBuf;

/// An error of the store as a whole. Invalid requests of clients are not included.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The directory cannot be created or opened.
    #[error("cannot create or open the store directory {}", dir.display())]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Another process has the file open.
    #[error("{} is in use by another process; stop that process, or use another directory", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The file is damaged: truncated, overwritten, or corrupted.
    #[error(
        "{} is damaged ({reason}); restore it from a backup, or move it away to start with an empty store",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
    },
    /// The file was written by a later version of this store.
    #[error("{} has format {found}, but this version supports only format {known}; use a newer version", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u32,
        /// The format of this version.
        known: u32,
    },
    /// Reading or writing the file failed.
    #[error("{doing} {}", path.display())]
    File {
        /// The failed operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The database's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// raft rejected a step: a bug, or an inconsistent file.
    #[error("stepping the raft state machine")]
    Raft(#[from] raft::Error),
    /// A log entry was written by a later version of this store.
    #[error(
        "the log entry at index {index} has a command that this version does not know; use the version of the other members"
    )]
    UnknownCommand {
        /// The index of the entry.
        index: u64,
    },
    /// The other members have a later version of this store.
    #[error(
        "the other members of the cluster use protocol {found} of the store, but this version supports only \
         protocol {known}; install their version of fleetd on this machine"
    )]
    Protocol {
        /// The protocol that all other members support.
        found: u32,
        /// The protocol of this version.
        known: u32,
    },
    /// A log entry cannot be decoded.
    #[error("the log entry at index {index} cannot be decoded")]
    UndecodableEntry {
        /// The index of the entry.
        index: u64,
        /// The error in its content.
        source: prost::DecodeError,
    },
    /// The data directory was restored from an earlier copy. It must not be used any more, because
    /// the cluster relies on what it has lost.
    #[error(
        "the data directory was restored from an earlier copy: it ends at entry {last}, but the cluster knows that entry {acknowledged} was saved"
    )]
    Restored {
        /// The last entry in the directory.
        last: u64,
        /// The last entry that this member has acknowledged.
        acknowledged: u64,
    },
    /// Applying a log entry panicked, which is a bug. The next start skips the entry, which was
    /// never acknowledged.
    #[error("applying the log entry at index {index}: {reason}; this is a bug")]
    Entry {
        /// The index of the entry.
        index: u64,
        /// The message of the panic.
        reason: String,
    },
    /// This member is a client, and gets no answer from a copy.
    #[error("this machine has no copy of the store, and cannot read another machine's: {reason}")]
    NoCopy {
        /// Why the request has failed.
        reason: String,
    },
    /// A part of the store panicked.
    #[error("the store panicked: {reason}; this is a bug")]
    Panicked {
        /// The message of the panic.
        reason: String,
    },
    /// The server on a listener failed.
    #[error("serving the etcd API")]
    Serve(#[from] tonic::transport::Error),
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}
