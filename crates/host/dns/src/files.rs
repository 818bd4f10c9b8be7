//! The files through which fleetd and the name servers communicate.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use front_plan::routes::Routes;
use model::names::Zone;
use os::file::replace;
use parking_lot::Mutex;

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
    /// socket is down. Services that release 1.2.0 has installed mount it.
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

    /// A server that needs the zone opens this file. It may not write anything.
    pub(crate) fn zone_request(&self) -> PathBuf {
        self.directory.join("zone-request")
    }

    /// Exists once the machine has used the names. systemd creates it with the resolver's socket.
    pub(crate) fn demand(&self) -> PathBuf {
        self.directory.join("in-use")
    }

    pub(crate) fn write_zone(&self, zone: &Zone) -> io::Result<()> {
        replace(&self.zone(), &serde_json::to_vec(zone)?)
    }

    /// The zone is none until fleetd has read the records for the first user of the names.
    pub(crate) fn zone_reader(&self) -> ParsedFile<Option<Zone>> {
        ParsedFile::new(self.zone(), |bytes| serde_json::from_slice(bytes).ok())
    }

    /// Gives the routes of the front to the name server and to the front's guard.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_routes(&self, routes: &Routes) -> io::Result<()> {
        replace(&self.routes(), &serde_json::to_vec(routes)?)
    }

    /// Like [`write_routes`](Self::write_routes), for a process that may write at the same time as fleetd.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_routes_beside_fleetd(&self, routes: &Routes) -> io::Result<()> {
        let next = self.directory.join("kept-routes.json");
        replace(&next, &serde_json::to_vec(routes)?)?;
        fs::rename(next, self.routes())
    }

    /// The routes are none until the front has started.
    pub fn routes_reader(&self) -> ParsedFile<Option<Routes>> {
        ParsedFile::new(self.routes(), |bytes| serde_json::from_slice(bytes).ok())
    }

    fn routes(&self) -> PathBuf {
        self.directory.join("routes.json")
    }

    fn zone(&self) -> PathBuf {
        self.directory.join("zone.json")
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

/// The content of a file, which is parsed again when the file has changed. A missing file is empty.
pub struct ParsedFile<T> {
    path: PathBuf,
    parse: fn(&[u8]) -> T,
    known: Mutex<(Option<Stamp>, Arc<T>)>,
}

/// The inode, the size, and the time of the last change.
type Stamp = (u64, u64, i64, i64);

impl<T> ParsedFile<T> {
    pub(crate) fn new(path: PathBuf, parse: fn(&[u8]) -> T) -> Self {
        let known = Mutex::new((None, Arc::new(parse(&[]))));
        ParsedFile { path, parse, known }
    }

    /// Returns the present content, at the cost of one system call if it is known.
    pub fn get(&self) -> Arc<T> {
        let metadata = fs::metadata(&self.path).ok();
        let stamp = metadata.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
        let mut known = self.known.lock();
        if known.0 != stamp {
            match fs::read(&self.path) {
                // the next call tries again
                Err(_) if stamp.is_some() => {}
                read => *known = (stamp, Arc::new((self.parse)(&read.unwrap_or_default()))),
            }
        }
        Arc::clone(&known.1)
    }
}
