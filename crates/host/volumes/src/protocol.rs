//! What a task asks of another machine when it opens a [session](crate::sessions).

use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::{Request, request::Builder};
use model::volume::VolumeName;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use volume_plan::Pass;

/// The path of the request that opens a session.
pub const SESSION_PATH: &str = "/fleet/v2/volumes/session";

/// What a machine asks of another one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Session {
    /// To read a volume that the other machine holds.
    Read {
        /// The volume.
        volume: VolumeName,
        /// The generation that the holder must have.
        generation: u64,
        /// For a final pass, the holder must have released it.
        pass: Pass,
        /// How it is read.
        reading: Reading,
        /// Whether the machine can receive snapshots with holes.
        #[serde(default)]
        takes_holes: bool,
    },
    /// To copy the newest snapshot that the other machine has of this generation of a volume.
    Replica(VolumeName, u64),
    /// To get the digest of the snapshot with this generation and number, in JSON.
    Digest(VolumeName, u64, u64),
    /// To use the backups that the other machine keeps, with SFTP.
    Backups,
    /// To write these backups to the disk.
    SyncBackups,
    /// To look for the latest backup of a unit. The answer is `null` or an error, in JSON.
    FindBackup(unitfile::UnitName),
    /// To list the processes that write to a volume outside of its units, in JSON.
    Writers(VolumeName),
}

impl Session {
    /// The request that opens the session.
    pub(crate) fn request(&self) -> serde_json::Result<Builder> {
        let session = serde_json::to_string(self)?;
        let session = utf8_percent_encode(&session, NON_ALPHANUMERIC);
        Ok(Request::post(format!("{SESSION_PATH}?session={session}")))
    }
}

/// How a machine reads a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reading {
    /// Its size, and the files that have changed since this time of the holder.
    Changes(Duration),
    /// With these arguments of `rsync --server`.
    Rsync(Vec<String>),
    /// Snapshots of btrfs.
    Snapshots,
}

/// The socket on which tasks open sessions. Only root can enter its directory.
pub(crate) fn socket_path() -> PathBuf {
    Path::new(crate::TASK_DIRECTORY).join("sessions.sock")
}
