//! What can go wrong with contents.
//!
//! A *content* is the bytes of one shipped file, and travels in *parts*. A *manifest* lists the
//! files of a unit, and is stored as a content too. A *copy* is a manifest with all its contents on
//! one machine.

use std::io;
use std::path::{Path, PathBuf};

use model::content::{Digest, MalformedPart};
use model::resources::format_size;

/// An operation on contents has failed. The message is complete: it has no source.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The contents would exceed the machine's limit.
    #[error(
        "no space for {} of files: {} of {} are in use; destroy units, or raise content_quota_bytes in \
         fleet.conf",
        format_size(*.needed), format_size(*.used), format_size(*.quota)
    )]
    Quota {
        /// The bytes to store.
        needed: u64,
        /// The bytes that are stored.
        used: u64,
        /// The limit.
        quota: u64,
    },
    /// The contents would leave too little of the disk to the cluster's store and the units.
    #[error(
        "no space for {} of files: the disk of {} is too full, and {} of it must stay free",
        format_size(*.needed), .directory.display(), format_size(*.reserve)
    )]
    DiskFull {
        /// The bytes to store.
        needed: u64,
        /// The bytes that must stay free.
        reserve: u64,
        /// The directory of the store.
        directory: PathBuf,
    },
    /// A file of the store cannot be used.
    #[error("cannot use {}: {error}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The bytes that arrived do not have the digest that they were sent under.
    #[error("the bytes that were sent as {0} have another SHA-256")]
    Mismatch(Digest),
    /// A part would leave a gap after the bytes that have arrived.
    #[error("a part of {0} is missing before the one that was sent")]
    Gap(Digest),
    /// The bytes are no sequence of parts.
    #[error(transparent)]
    Malformed(#[from] MalformedPart),
    /// The content that was given as a manifest is not a valid manifest.
    #[error("invalid manifest {}: {reason}", .manifest.short())]
    InvalidManifest {
        /// Its digest.
        manifest: Digest,
        /// What is wrong.
        reason: String,
    },
    /// No other machine has sent the contents.
    #[error("cannot fetch the files: {0}")]
    Unavailable(String),
    /// A unit file names a manifest that too few machines have.
    #[error(
        "the files with the manifest {} are on {copies} of the {required} machines that a new version \
         needs: submit the unit with fleetctl, which uploads them",
        .manifest.short()
    )]
    TooFewCopies {
        /// Its digest.
        manifest: Digest,
        /// The number of complete copies.
        copies: usize,
        /// The number that a new version needs.
        required: usize,
    },
    /// The records about copies have not arrived.
    #[error("{}", api_types::v2::STORE_UNAVAILABLE)]
    NoRecords,
}

impl Error {
    /// Whether deleting other contents may help.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Error::Quota { .. } | Error::DiskFull { .. } => true,
            Error::Io { error, .. } => error.kind() == io::ErrorKind::StorageFull,
            _ => false,
        }
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Error {
        move |error| Error::Io {
            path: path.to_owned(),
            error,
        }
    }
}
