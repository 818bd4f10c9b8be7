//! The files that travel with units (`Files=`), as the units find them.
//!
//! ```text
//! /opt/fleet/web@1                       link to the tree of the unit's version
//! /opt/fleet/.files/web@1                the same link, if the unit's data needs that path: see `places`
//! /opt/fleet/.previous/web@1             link to its previous tree, for the way back
//! /opt/fleet/.started/web@1              link to the tree that it was started with, after a reload
//! /opt/fleet/.versions/DIGEST/           a tree: the files of one manifest, shared by all units
//! /opt/fleet/.versions/DIGEST.manifest
//! ```
//!
//! A tree is complete before a link leads to it, and one rename switches the link. A tree is deleted
//! when it has no link and no [`Reservation`], unless it may have data.
//!
//! Where `/opt/fleet` and `/var/opt/fleet` are one directory, they are *joined*. A Quadlet's data
//! then needs the *usual* path of the link, so the link is kept *apart*, in `.files`. Before
//! release 1.6.0, such a Quadlet wrote its data into the tree: see `recovery`.

mod places;
mod recovery;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use agent_plan::Version;
use model::UnitSpec;
use model::content::Digest;
use parking_lot::Mutex;
use quadlet::FILES_APART;
use tokio::time::Instant;
use unitfile::{UnitName, UnitType};

use super::error::OrFileError as _;
use super::{Directories, FileError, create_directory, remove_file};
pub(crate) use places::Places;
pub(crate) use tree::Tree;

const VERSIONS: &str = ".versions";
const PREVIOUS: &str = ".previous";
/// The directory of the links that keep the tree with which a running unit was started. A process
/// may have resolved its link at the start, and read that tree for as long as it runs.
const STARTED: &str = ".started";
/// The directories in the root that have links, and the root itself.
const LINK_DIRECTORIES: [&str; 4] = [PREVIOUS, STARTED, FILES_APART, ""];
/// The extension of a tree that is being deleted.
const DELETED: &str = "deleted";
/// The directory with a mark for each tree whose files were verified since the boot.
const VERIFIED: &str = ".fleet-verified";

/// Keeps a tree from being deleted. Its lock is held while the tree is verified or unpacked, and has the
/// time at which the latest successful verification began.
pub(crate) type Reservation = Arc<tokio::sync::Mutex<Option<Instant>>>;

type Reservations = BTreeMap<Digest, Weak<tokio::sync::Mutex<Option<Instant>>>>;

/// The trees of a machine, and the links to them.
#[derive(Debug)]
pub(crate) struct Trees {
    root: PathBuf,
    places: Places,
    marks: PathBuf,
    /// Locked while links are changed or trees are chosen for deletion.
    reservations: Mutex<Reservations>,
    may_have_unused: AtomicBool,
}

impl Trees {
    pub(super) fn new(directories: &Directories) -> Trees {
        Trees {
            root: directories.files.clone(),
            places: Places::new(directories),
            marks: directories.marks.join(VERIFIED),
            reservations: Mutex::default(),
            may_have_unused: directories.files.join(VERSIONS).exists().into(),
        }
    }

    pub(crate) fn tree(&self, manifest: Digest) -> Tree {
        Tree::new(&self.root.join(VERSIONS), &self.marks, manifest)
    }

    /// Returns the tree that a unit has at present.
    pub(crate) fn tree_of(&self, unit: &UnitName) -> Option<Tree> {
        let links = [self.places.link_apart(unit), self.places.usual_link(unit)];
        Some(self.tree(links.iter().find_map(|link| linked_manifest(link))?))
    }

    pub(crate) fn reserve(&self, manifest: Digest) -> Reservation {
        let mut reservations = self.reservations.lock();
        let known = reservations.entry(manifest).or_default();
        let reservation = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&reservation);
        reservation
    }

    /// Fails if the machine has something of its own where a unit expects its files.
    pub(crate) fn check_place(&self, spec: &UnitSpec) -> Result<(), FileError> {
        let path = self.link_path(spec);
        if path.symlink_metadata().is_ok() && linked_manifest(&path).is_none() {
            return Err(FileError::NotManaged(path));
        }
        Ok(())
    }

    /// Whether a unit has files, and they are not in place or were not verified since the machine booted.
    pub(crate) fn is_lacking(&self, spec: &UnitSpec) -> bool {
        spec.requirements.files.is_some_and(|manifest| {
            linked_manifest(&self.link_path(spec)) != Some(manifest)
                || !self.tree(manifest).is_verified()
        })
    }

    /// Switches a unit's link to the tree of `manifest`, atomically. The former tree stays linked
    /// in `.previous`.
    ///
    /// With `keeps_running`, the unit is not restarted, so its first tree stays linked in
    /// `.started`. After a start with v1 and reloads to v2 and v3, `.started` has v1 and
    /// `.previous` has v2.
    pub(super) fn link(
        &self,
        version: &Version,
        manifest: Digest,
        keeps_running: bool,
    ) -> Result<(), FileError> {
        let _lock = self.reservations.lock();
        let (spec, tree) = (&version.spec, self.tree(manifest));
        let unit = &spec.names.record;
        if !tree.is_verified() {
            return Err(FileError::NotFetched(tree.path));
        }
        self.check_place(spec)?;
        // refuse to leave a tree that still has the unit's data, or the unit would start without it
        let (is_apart, present) = (self.has_link_apart(spec), self.tree_of(unit));
        if let Some(present) = present
            .as_ref()
            .filter(|it| is_apart && it.has_data_of(version))
        {
            return Err(FileError::HasData(present.path.clone()));
        }
        let started = self.link_path_in(STARTED, unit);
        if !keeps_running {
            remove_file(&started)?;
        }
        if let Some(present) = present.filter(|present| *present != tree) {
            self.link_in(PREVIOUS, unit, present.manifest())?;
            if keeps_running && linked_manifest(&started).is_none() {
                self.link_in(STARTED, unit, present.manifest())?;
            }
        }
        let (usual, apart) = (self.places.usual_link(unit), self.places.link_apart(unit));
        if is_apart {
            self.link_in(FILES_APART, unit, manifest)?;
            return self.remove_link(&usual);
        }
        if linked_manifest(&usual) != Some(manifest) {
            replace_link(&usual, &format!("{VERSIONS}/{manifest}"))?;
        }
        self.remove_link(&apart)
    }

    /// Writes a link into one of the directories beside the trees.
    fn link_in(&self, directory: &str, unit: &UnitName, manifest: Digest) -> Result<(), FileError> {
        create_directory(&self.root.join(directory), 0o755)?;
        let target = format!("../{VERSIONS}/{manifest}");
        replace_link(&self.link_path_in(directory, unit), &target)
    }

    /// Removes the links of a unit, if it has any.
    pub(super) fn unlink(&self, unit: &UnitName) -> Result<(), FileError> {
        // only services count: a timer or socket has the name of its service
        if unit.unit_type() != UnitType::Service {
            return Ok(());
        }
        for directory in LINK_DIRECTORIES {
            self.remove_link(&self.link_path_in(directory, unit))?;
        }
        Ok(())
    }

    /// Removes a link if it leads to a tree.
    fn remove_link(&self, path: &Path) -> Result<(), FileError> {
        if linked_manifest(path).is_some() {
            remove_file(path)?;
            self.note_unused();
        }
        Ok(())
    }

    /// Notes that a link or a reservation has gone.
    pub(crate) fn note_unused(&self) {
        self.may_have_unused.store(true, Relaxed);
    }

    /// Whether to call [`delete_unused`](Self::delete_unused) now. `is_safe` is asked only if there may
    /// be something to delete.
    pub(crate) fn take_deletion(&self, is_safe: impl FnOnce() -> bool) -> bool {
        self.may_have_unused.load(Relaxed) && is_safe() && self.may_have_unused.swap(false, Relaxed)
    }

    /// Deletes the trees that have no link and no reservation.
    pub(crate) fn delete_unused(&self) -> Result<(), FileError> {
        let versions = self.root.join(VERSIONS);
        self.retire_unused(&versions)?;
        let mut retired = list(&versions)?;
        retired.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == DELETED)
        });
        retired.iter().try_for_each(|path| tree::remove_any(path))
    }

    /// Renames the unused trees. Deleting them takes too long to hold the lock.
    fn retire_unused(&self, versions: &Path) -> Result<(), FileError> {
        let mut reservations = self.reservations.lock();
        reservations.retain(|_, reservation| reservation.strong_count() > 0);
        let mut used: BTreeSet<Digest> = reservations.keys().copied().collect();
        for directory in LINK_DIRECTORIES {
            used.extend(
                list(&self.root.join(directory))?
                    .iter()
                    .filter_map(|link| linked_manifest(link)),
            );
        }
        let present = list(versions)?;
        let present = present.iter().filter_map(|path| manifest_named(path));
        for manifest in present.filter(|manifest| !used.contains(manifest)) {
            let tree = self.tree(manifest);
            if self.places.are_joined() && tree.has_data() {
                tracing::warn!(path = %tree.path.display(), "keeping unused files, because a unit has written among them");
                continue;
            }
            tree.retire(&tree.path.with_extension(DELETED))?;
        }
        Ok(())
    }

    fn has_link_apart(&self, spec: &UnitSpec) -> bool {
        self.places
            .has_link_apart(&spec.names.record, &spec.requirements)
    }

    /// Where a version needs its link.
    fn link_path(&self, spec: &UnitSpec) -> PathBuf {
        let directory = if self.has_link_apart(spec) {
            FILES_APART
        } else {
            ""
        };
        self.link_path_in(directory, &spec.names.record)
    }

    fn link_path_in(&self, directory: &str, unit: &UnitName) -> PathBuf {
        self.root.join(directory).join(unit.stem())
    }
}

/// Returns the manifest of the tree that a link leads to; none for anything that fleetd has not created.
fn linked_manifest(link: &Path) -> Option<Digest> {
    let target = fs::read_link(link).ok()?;
    manifest_named(&target).filter(|_| {
        target
            .parent()
            .is_some_and(|parent| parent.ends_with(VERSIONS))
    })
}

fn manifest_named(path: &Path) -> Option<Digest> {
    path.file_name()?.to_str()?.parse().ok()
}

fn replace_link(path: &Path, target: &str) -> Result<(), FileError> {
    os::file::replace_link(path, target).or_file_error("write", path)
}

/// Returns the paths in a directory, which need not exist.
fn list(directory: &Path) -> Result<Vec<PathBuf>, FileError> {
    let paths = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
    };
    paths.or_file_error("read directory", directory)
}
