//! What fleetd can see of the images of replicated volumes. Only tasks change them.
//!
//! An image is a file with a btrfs file system that contains one volume. A [task](crate::task) is a
//! process with all rights of root, outside of fleetd's sandbox.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::volume::VolumeName;

use volume_plan::space::{Reservation, Space};

use crate::files::space;

pub(crate) const DIRECTORY: &str = "/var/lib/fleet-volumes";

/// Where the image of a volume is mounted.
pub(crate) fn root(volume: &VolumeName) -> PathBuf {
    Path::new(DIRECTORY).join(volume.file_name())
}

/// The name of the subvolume that units write to.
pub(crate) const LIVE: &str = "live";

pub(crate) fn file(volume: &VolumeName) -> PathBuf {
    root(volume).with_extension("img")
}

/// The size of the image of a volume, if it has one.
pub(crate) fn size(volume: &VolumeName) -> Option<u64> {
    fs::metadata(file(volume))
        .ok()
        .map(|metadata| metadata.len())
}

/// The space that the image of a volume has on the disk, if there is an image.
pub(crate) fn reservation(volume: &VolumeName) -> Option<Reservation> {
    let metadata = fs::metadata(file(volume)).ok()?;
    Some(Reservation {
        size: metadata.len(),
        allocated: metadata.blocks() * 512,
    })
}

/// Whether the directory is a link that leads out of fleetd's sandbox, as into `/home`. Only tasks then
/// notice that an image is missing or too small.
pub(crate) fn are_hidden() -> bool {
    Path::new(DIRECTORY).is_symlink() && !Path::new(DIRECTORY).exists()
}

pub(crate) fn may_exist(volume: &VolumeName) -> bool {
    size(volume).is_some() || are_hidden()
}

pub(crate) fn is_mounted(volume: &VolumeName) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    device(&root(volume)).is_some_and(|root_device| Some(root_device) != device(DIRECTORY.as_ref()))
}

/// Whether btrfs has made the image read-only, as it does after an error of the disk.
pub(crate) fn has_failed(volume: &VolumeName) -> bool {
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let root = fs::canonicalize(root(volume)).ok();
    // read the options of the file system in the last field, not those of the mount, which the
    // sandbox may make read-only
    String::from_utf8_lossy(&mounts).lines().any(|line| {
        let mut fields = line.split(' ');
        fields.nth(4).map(Path::new) == root.as_deref()
            && fields
                .next_back()
                .is_some_and(|options| options.starts_with("ro,"))
    })
}

/// The space of the disk that has the images, or will have them.
pub(crate) fn disk() -> Option<Space> {
    Path::new(DIRECTORY)
        .ancestors()
        .find_map(|path| space(path).ok())
        .filter(|_| !are_hidden())
}
