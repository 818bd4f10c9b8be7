//! Where a volume is on this machine.
//!
//! The *work directory* of a volume is on the same file system, so that one rename replaces the volume.
//! For `/var/lib/db` it is `/var/lib/.fleet/db`, with these entries:
//!
//! | name | content |
//! |---|---|
//! | `incoming` | the copy from the holder |
//! | `restored` | a backup that is about to replace the volume |
//! | `scratch-ID` | the temporary files of a backup or a restore |
//! | `moved-TIME`, `replaced-TIME` | what was set aside; a link if that is in the volume's image |
//! | `.moved-TIME`, `.replaced-TIME` | the [`Label`] of each |

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Result, ensure};
use model::Requirements;
use model::volume::{OldDirectory, OldKind, STATE_DIRECTORY, State, VolumeName};
use serde::{Deserialize, Serialize};
use volume_plan::space::Pressure;

use crate::files::space;
use crate::images;

/// Where systemd keeps the state directories of units with `DynamicUser=`.
const PRIVATE_DIRECTORY: &str = "/var/lib/private";

/// The inode number of the root of each subvolume of btrfs.
pub(crate) const SUBVOLUME_INODE: u64 = 256;

const MAX_LINKS: usize = 8;

/// A volume, together with the options of its units that affect its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Volume {
    pub(crate) name: VolumeName,
    pub(crate) layout: Layout,
}

/// The options of a volume's units that affect where its files are and who owns them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Layout {
    /// `DynamicUser=`.
    pub(crate) is_private: bool,
    /// Whether a container uses the volume. The owners of its files then keep their numbers on
    /// every machine.
    pub(crate) is_for_container: bool,
}

impl Layout {
    pub(crate) fn of(requirements: &Requirements) -> Layout {
        Layout {
            is_private: requirements
                .volumes
                .as_ref()
                .is_some_and(|volumes| volumes.is_private),
            is_for_container: requirements.is_quadlet,
        }
    }
}

/// What is known of a directory that was set aside. 1.3.0 wrote no labels.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Label {
    /// See [`OldDirectory::state`].
    pub(crate) state: Option<State>,
    /// See [`OldDirectory::written`].
    pub(crate) written: Option<u64>,
    /// See [`OldDirectory::since`], for a directory that has left the image and got a later name.
    pub(crate) since: Option<u64>,
    /// See [`OldDirectory::damaged`].
    pub(crate) damaged: bool,
    /// A snapshot that had the same content when the directory was set aside.
    pub(crate) same_as: Option<State>,
}

impl Label {
    /// The file with the label of a directory.
    pub(crate) fn path(old: &Path) -> PathBuf {
        old.with_file_name(format!(
            ".{}",
            old.file_name().unwrap_or_default().display()
        ))
    }

    fn read(old: &Path) -> Option<Label> {
        serde_json::from_slice(&fs::read(Label::path(old)).ok()?).ok()
    }
}

/// The directories of a volume.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) name: VolumeName,
    /// The volume itself. The path has no links, and need not exist.
    pub(crate) directory: PathBuf,
    pub(crate) work: PathBuf,
}

impl Place {
    pub(crate) fn find(volume: &Volume) -> Result<Place> {
        // `directory` has the data, and `public` is the path beside which the work directory lies.
        // With `DynamicUser=`, they are `/var/lib/private/db` and `/var/lib/db`.
        let (directory, public) = match &volume.name {
            VolumeName::Podman(name) => {
                let own = resolve(&podman_volumes().join(name), 0)?;
                (own.join("_data"), own)
            }
            VolumeName::Path(path) => {
                let directory = with_private(resolve(Path::new(path), 0)?, volume.layout);
                let below = directory.strip_prefix(PRIVATE_DIRECTORY);
                let public = below.map_or(directory.clone(), |relative| {
                    Path::new(STATE_DIRECTORY).join(relative)
                });
                let is_allowed = public.to_str().and_then(VolumeName::path).is_some()
                    && !is_among_shipped_files(&directory);
                ensure!(
                    is_allowed,
                    "{path} leads to {}, which cannot be a volume",
                    public.display()
                );
                (directory, public)
            }
        };
        let last = public.file_name().unwrap_or_default();
        Ok(Place {
            name: volume.name.clone(),
            work: public.with_file_name(".fleet").join(last),
            directory,
        })
    }

    /// Whether another file system begins at the volume's path.
    pub(crate) fn is_mount_point(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        let outer = self.directory.parent().and_then(device);
        device(&self.directory).is_some_and(|inner| Some(inner) != outer)
    }

    /// Whether a subvolume is mounted at the volume's path.
    pub(crate) fn has_subvolume(&self) -> bool {
        let metadata = fs::metadata(&self.directory);
        self.is_mount_point() && metadata.is_ok_and(|metadata| metadata.ino() == SUBVOLUME_INODE)
    }

    /// Whether the volume is in an image, and that is nearly full.
    pub(crate) fn is_full(&self) -> bool {
        self.has_subvolume()
            && space(&self.directory).is_ok_and(|space| space.pressure() == Pressure::Full)
    }

    pub(crate) fn is_private(&self) -> bool {
        self.directory.starts_with(PRIVATE_DIRECTORY)
    }

    /// Where systemd would move this state directory if `DynamicUser=` changed. None if an
    /// administrator has linked it to another place.
    pub(crate) fn counterpart(&self) -> Option<PathBuf> {
        let public = PathBuf::from(self.name.to_string());
        let private = Path::new(PRIVATE_DIRECTORY).join(public.strip_prefix(STATE_DIRECTORY).ok()?);
        if self.directory == public {
            Some(private)
        } else {
            (self.directory == private).then_some(public)
        }
    }

    /// What was set aside, the oldest first.
    pub(crate) fn old_directories(&self) -> Vec<OldDirectory> {
        let entries = os::file::entries(&self.work);
        // list a dangling link only while its image is unmounted; otherwise the image has been lost
        let is_unmounted = || images::may_exist(&self.name) && !images::is_mounted(&self.name);
        let entries = entries.filter(|entry| entry.path().exists() || is_unmounted());
        let mut all = Vec::from_iter(entries.filter_map(|entry| read_old_directory(&entry.path())));
        all.sort_by_key(|old| old.since);
        all
    }

    /// The snapshots that equal a directory which was set aside.
    pub(crate) fn snapshots_set_aside(&self) -> impl Iterator<Item = State> + use<> {
        let all = self.old_directories().into_iter();
        all.filter_map(|old| Label::read(old.path.as_ref())?.same_as)
    }

    /// A name for a directory that is set aside now. Its time is later than in all existing names,
    /// even within one second or after the clock was set back.
    pub(crate) fn old_name(&self, kind: OldKind) -> String {
        let time_in_name = |old: &OldDirectory| old.path.rsplit('-').next()?.parse::<u64>().ok();
        let next = self
            .old_directories()
            .iter()
            .filter_map(time_in_name)
            .max()
            .map_or(0, |time| time + 1);
        format!(
            "{}-{}",
            kind.as_str(),
            next.max(crate::unix_time().as_secs())
        )
    }
}

/// Describes an entry of the work directory. `None` unless it is `moved-TIME` or `replaced-TIME`.
fn read_old_directory(path: &Path) -> Option<OldDirectory> {
    let (kind, time_in_name) = path.file_name()?.to_str()?.split_once('-')?;
    let mut kinds = [OldKind::Moved, OldKind::Replaced].into_iter();
    let label = Label::read(path).unwrap_or_default();
    Some(OldDirectory {
        state: label.state,
        written: label.written,
        damaged: label.damaged,
        path: path.to_str()?.to_owned(),
        kind: kinds.find(|known| known.as_str() == kind)?,
        since: label.since.or(time_in_name.parse().ok())?,
    })
}

/// Whether a directory belongs to the `Files=` of units, which are deleted with their versions. Links or
/// mounts may give them any path.
fn is_among_shipped_files(directory: &Path) -> bool {
    let trees = Path::new(model::files::DIRECTORY).join(".versions");
    directory
        .ancestors()
        .any(|it| os::file::is_same(it, &trees))
}

/// Turns a missing `/var/lib/db` into `/var/lib/private/db`, if the data is there or `DynamicUser=`
/// will put it there. systemd creates the link between the two only when it starts the unit.
fn with_private(path: PathBuf, layout: Layout) -> PathBuf {
    if path.starts_with(PRIVATE_DIRECTORY) || path.exists() {
        return path;
    }
    let Ok(relative) = path.strip_prefix(STATE_DIRECTORY) else {
        return path;
    };
    let private = Path::new(PRIVATE_DIRECTORY).join(relative);
    if layout.is_private || private.exists() {
        private
    } else {
        path
    }
}

/// Resolves the links in a path, and refuses links that root does not own. Otherwise a user who
/// owns a parent of the volume could lead root to other files.
fn resolve(path: &Path, depth: usize) -> Result<PathBuf> {
    let mut real = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => real.push(name),
            Component::ParentDir => drop(real.pop()),
            _ => {}
        }
        if let Some(link) = fs::symlink_metadata(&real)
            .ok()
            .filter(fs::Metadata::is_symlink)
        {
            let is_trusted = link.uid() == 0 && depth < MAX_LINKS;
            ensure!(
                is_trusted,
                "{} is a link that root does not own, or is part of a loop of links",
                real.display()
            );
            real = resolve(&real.with_file_name(fs::read_link(&real)?), depth + 1)?;
        }
    }
    Ok(real)
}

/// The directory of podman's volumes. `podman info` would say it too, but takes a second.
pub(crate) fn podman_volumes() -> PathBuf {
    let configuration = fs::read_to_string("/etc/containers/storage.conf").unwrap_or_default();
    let root = configuration.lines().find_map(|line| {
        let (_, value) = line
            .split_once('=')
            .filter(|(key, _)| key.trim() == "graphroot")?;
        value.split('"').nth(1).filter(|path| path.starts_with('/'))
    });
    Path::new(root.unwrap_or("/var/lib/containers/storage")).join("volumes")
}
