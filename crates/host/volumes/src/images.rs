//! What fleetd can see of the images of replicated volumes. Only tasks change them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::volume::VolumeName;
use nix::sys::statvfs::{FsFlags, statvfs};
use volume_plan::space::Space;

use crate::files::space;

pub(crate) const DIRECTORY: &str = "/var/lib/fleet-volumes";

/// Where the image of a volume is mounted.
pub(crate) fn root(volume: &VolumeName) -> PathBuf {
    Path::new(DIRECTORY).join(volume.file_name())
}

pub(crate) fn file(volume: &VolumeName) -> PathBuf {
    root(volume).with_extension("img")
}

/// The size of the image of a volume, if it has one.
pub(crate) fn size(volume: &VolumeName) -> Option<u64> {
    fs::metadata(file(volume)).ok().map(|it| it.len())
}

pub(crate) fn is_mounted(volume: &VolumeName) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|it| it.dev());
    device(&root(volume)).is_some_and(|it| Some(it) != device(DIRECTORY.as_ref()))
}

/// Whether btrfs has made the image read-only, as it does after an error of the disk.
pub(crate) fn has_failed(volume: &VolumeName) -> bool {
    is_mounted(volume)
        && statvfs(&root(volume)).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY))
}

/// The space of the disk that has the images, or will have them.
pub(crate) fn disk() -> Option<Space> {
    Path::new(DIRECTORY)
        .ancestors()
        .find_map(|it| space(it).ok())
}
