//! Prepares the place of a volume for another directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Result, ensure};

use super::command::{create_directory, run};
use super::pool::Pool;
use crate::place::Place;

/// Creates the work directory, which only root can enter.
pub(super) fn create_work(place: &Place) -> Result<&Path> {
    let outer = place.work.parent().unwrap_or(&place.work);
    create_directory(outer, 0o700)?;
    let metadata = fs::symlink_metadata(outer)?;
    ensure!(
        metadata.is_dir() && metadata.uid() == 0,
        "{} must be a directory that root owns",
        outer.display()
    );
    create_directory(&place.work, 0o700)?;
    Ok(&place.work)
}

/// Fails if the directory cannot be renamed, because it is a file system of the machine.
pub(super) fn require_replaceable(place: &Place) -> Result<()> {
    let is_own = place.has_subvolume() && Pool::exists(&place.name);
    let path = place.directory.display();
    ensure!(
        is_own || !place.is_mount_point(),
        "{path} is a mount point; use a directory inside it"
    );
    Ok(())
}

/// Unmounts the subvolume `live` from the volume's path, if it is mounted there.
pub(super) fn unmount(place: &Place) -> Result<()> {
    if place.has_subvolume() {
        run!("umount", "--lazy", &place.directory)?;
    }
    Ok(())
}
