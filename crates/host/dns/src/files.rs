//! The files through which fleetd and the name servers communicate.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use front_plan::routes::Routes;
use model::names::Zone;
use os::state_file::StateFile;

/// A directory that a reboot empties, and that every user may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameFiles {
    pub(crate) directory: PathBuf,
}

impl NameFiles {
    /// The files in a directory, which need not exist yet.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        let directory = directory.into();
        NameFiles { directory }
    }

    /// The resolv.conf for the resolver on the loopback interface; a copy of the machine's while its
    /// socket is down.
    pub(crate) fn resolv_conf(&self) -> PathBuf {
        self.directory.join("resolv.conf")
    }

    /// What [`resolv_conf`](Self::resolv_conf) contains while the resolver's socket listens.
    pub(crate) fn resolver_conf(&self) -> PathBuf {
        self.directory.join("resolver.conf")
    }

    /// Identifies the machine's resolv.conf that the mounts of services cover.
    pub(crate) fn mount_point(&self) -> PathBuf {
        self.directory.join("mount-point")
    }

    /// The file that a name server opens to ask fleetd for the zone. fleetd watches for that,
    /// because the server has no right to write anything.
    pub(crate) fn zone_request(&self) -> PathBuf {
        self.directory.join("zone-request")
    }

    /// Exists once the machine has used the names. systemd creates it with the resolver's socket.
    pub(crate) fn demand(&self) -> PathBuf {
        self.directory.join("in-use")
    }

    /// The zone. It is missing until fleetd has read the records for the first user of the names.
    pub(crate) fn zone(&self) -> StateFile<Zone> {
        StateFile::public(self.directory.join("zone.json"))
    }

    /// The routes of the front, for the name server and the front's guard. They are missing until
    /// the front has started.
    pub fn routes(&self) -> StateFile<Routes> {
        StateFile::public(self.directory.join("routes.json"))
    }
}

/// Changes a file in place, without a moment in which it is empty. Mounts refer to its inode.
pub(crate) fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all_at(content, 0)?;
    file.set_len(content.len() as u64)
}
