//! The contents on this machine's disk. All functions block.
//!
//! | path | content |
//! |---|---|
//! | `objects/<sha256>` | a content above 1 MiB |
//! | `packs/<number>` | the smaller contents that arrived together, as a sequence of parts |
//! | `incoming/<sha256>-<size>` | the beginning of a large content |
//! | `manifests/<sha256>` | empty: this content is a manifest, and the machine keeps what it lists |
//!
//! Packs let 50,000 small files cost a few inodes and flushes instead of 50,000. Objects and packs
//! are verified and flushed before they get their names, and never change. A power cut therefore
//! damages nothing but `incoming`, which is verified when it is complete. The index exists only in
//! memory, so it cannot disagree with the disk after a crash.
//!
//! A *content* is the bytes of one shipped file, and a *part* is up to 1 MiB of it with a header. A
//! *manifest* is a content that lists the files of a unit. A *sweep* deletes the contents that no
//! kept manifest lists.

mod index;
mod read;
mod sweep;
mod write;

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard};

use api_types::v2::MissingContent;
use model::content::{Content, Digest};
use model::files::Manifest;
use model::limits::MANIFEST;
use nix::sys::statvfs::statvfs;
use os::file::sync_parent;
use parking_lot::{Mutex, MutexGuard};

use self::index::{Index, MANIFESTS};
pub use self::read::PartReader;
use crate::Error;

/// Contents leave a tenth of the disk free, or this much if that is less.
const MAX_RESERVE: u64 = 1 << 30;

/// The contents on this machine's disk.
pub struct ContentStore {
    directory: PathBuf,
    quota: u64,
    /// Read on first use, so that a large store does not delay the start of fleetd.
    index: OnceLock<Mutex<Index>>,
    /// A sweep excludes everything that adds contents or relies on their presence.
    sweeping: RwLock<()>,
}

/// How much of a manifest and its contents a store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holding {
    /// The manifest has not arrived, or was damaged.
    NoManifest,
    /// Contents are missing.
    Incomplete,
    /// Everything is on the disk.
    Complete,
}

/// The figures of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The bytes on the disk.
    pub bytes: u64,
    /// The limit of these.
    pub quota: u64,
    /// The number of contents that were found damaged since fleetd started.
    pub damaged: u64,
}

impl ContentStore {
    /// Uses a directory for up to `quota` bytes. It is created when the first content arrives.
    pub fn new(directory: PathBuf, quota: u64) -> Self {
        ContentStore {
            directory,
            quota,
            index: OnceLock::new(),
            sweeping: RwLock::default(),
        }
    }

    /// Returns the figures without waiting for the disk. They are zero before the first use.
    pub fn usage(&self) -> Usage {
        let index = self.index.get().map(Mutex::lock);
        Usage {
            bytes: index.as_ref().map_or(0, |index| index.bytes()),
            quota: self.quota,
            damaged: index.map_or(0, |index| index.damaged),
        }
    }

    /// Keeps a manifest and its contents from now on, until they are [released](Self::release).
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn keep(&self, manifest: Digest) -> Result<(), Error> {
        let _shared = self.exclude_sweep();
        if self.index().manifests.contains_key(&manifest) {
            return Ok(());
        }
        let path = self.marker(&manifest);
        let created = create_parent(&path).and_then(|()| File::create(&path));
        created
            .and_then(|_| sync_parent(&path))
            .map_err(Error::io(&path))?;
        self.index().manifests.entry(manifest).or_default();
        Ok(())
    }

    /// Returns the manifests that are kept.
    pub fn holdings(&self) -> BTreeMap<Digest, Holding> {
        let manifests = self.index().manifests.clone();
        let examine = |digest: Digest| {
            let Ok(Some(manifest)) = self.manifest(digest) else {
                self.index().set_holding(&digest, Holding::NoManifest);
                return Holding::NoManifest;
            };
            if self.missing(digest, &manifest).is_empty() {
                Holding::Complete
            } else {
                Holding::Incomplete
            }
        };
        let manifests = manifests.into_iter();
        manifests
            .map(|(digest, known)| (digest, known.unwrap_or_else(|| examine(digest))))
            .collect()
    }

    /// Whether a kept manifest was last found with all its contents, and none was damaged since.
    pub fn is_complete(&self, manifest: &Digest) -> bool {
        self.index().manifests.get(manifest) == Some(&Some(Holding::Complete))
    }

    /// Returns the content with a digest, if the store has it.
    pub fn find(&self, digest: Digest) -> Option<Content> {
        let size = self.index().contents.get(&digest)?.size;
        Some(Content { digest, size })
    }

    /// Reads a manifest. `None` if it is missing or damaged.
    ///
    /// # Errors
    /// The content is not a valid manifest, or cannot be read at the moment.
    pub fn manifest(&self, digest: Digest) -> Result<Option<Manifest>, Error> {
        let Some(content) = self.find(digest) else {
            return Ok(None);
        };
        check_manifest_size(content)?;
        let mut bytes = Vec::with_capacity(content.size as usize);
        match self.copy_to(content, &mut bytes) {
            Ok(()) => {}
            // the read has found the manifest damaged, and has discarded it
            Err(_) if self.find(digest).is_none() => return Ok(None),
            Err(error) => return Err(Error::io(&self.directory)(error)),
        }
        let parsed = Manifest::parse(&bytes).map_err(|error| Error::InvalidManifest {
            manifest: digest,
            reason: error.to_string(),
        });
        parsed.map(Some)
    }

    /// Returns the contents of a manifest that the store lacks, and updates the manifest's
    /// [`Holding`].
    pub fn missing(&self, digest: Digest, manifest: &Manifest) -> Vec<MissingContent> {
        let _shared = self.exclude_sweep();
        let mut index = self.index();
        let mut seen = HashSet::new();
        let missing = manifest.contents().filter_map(|it| index.missing(it));
        let missing = Vec::from_iter(missing.filter(|it| seen.insert(it.content())));
        let holding = if !index.contents.contains_key(&digest) {
            Holding::NoManifest
        } else if missing.is_empty() {
            Holding::Complete
        } else {
            Holding::Incomplete
        };
        index.set_holding(&digest, holding);
        missing
    }

    /// Returns what the store lacks of one content.
    pub fn missing_content(&self, content: Content) -> Option<MissingContent> {
        self.index().missing(content)
    }

    /// Checks that further bytes fit below the quota, and leave a part of the disk free.
    ///
    /// # Errors
    /// They do not.
    pub fn check_space(&self, needed: u64) -> Result<(), Error> {
        let (used, quota) = (self.index().bytes(), self.quota);
        if used.saturating_add(needed) > quota {
            return Err(Error::Quota {
                needed,
                used,
                quota,
            });
        }
        let mut directories = self.directory.ancestors();
        let Some(disk) = directories.find_map(|directory| statvfs(directory).ok()) else {
            return Ok(());
        };
        // the types are narrower on 32-bit machines
        #[allow(clippy::unnecessary_cast)]
        let [size, free] = [disk.blocks(), disk.blocks_available()]
            .map(|blocks| (blocks as u64).saturating_mul(disk.fragment_size() as u64));
        let reserve = (size / 10).min(MAX_RESERVE);
        if size > 0 && needed.saturating_add(reserve) > free {
            let directory = self.directory.clone();
            return Err(Error::DiskFull {
                needed,
                reserve,
                directory,
            });
        }
        Ok(())
    }

    fn marker(&self, manifest: &Digest) -> PathBuf {
        self.directory.join(MANIFESTS).join(manifest.to_string())
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        let load = || Mutex::new(Index::load(&self.directory));
        self.index.get_or_init(load).lock()
    }

    fn exclude_sweep(&self) -> RwLockReadGuard<'_, ()> {
        self.sweeping.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks that a manifest may be read into memory.
pub(crate) fn check_manifest_size(manifest: Content) -> Result<(), Error> {
    let size = usize::try_from(manifest.size).unwrap_or(usize::MAX);
    MANIFEST
        .check(size)
        .map_err(|exceeded| Error::InvalidManifest {
            manifest: manifest.digest,
            reason: exceeded.to_string(),
        })
}

/// Creates the directory of a file so that it survives a power cut. Only fleetd's user can enter it.
fn create_parent(path: &Path) -> io::Result<()> {
    let Some(directory) = path.parent().filter(|directory| !directory.exists()) else {
        return Ok(());
    };
    create_parent(directory)?;
    os::file::create_directory(directory, 0o700)?;
    sync_parent(directory)
}
