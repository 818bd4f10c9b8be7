//! Finds data that a volume only links to.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use model::volume::OutsideLink;

use crate::files::has_entries;

/// The search is part of every inventory, so it reads only the entries nearest to the top.
const MAX_ENTRIES: usize = 1000;
const MAX_ENTRIES_PER_DIRECTORY: usize = 50;

/// These hold programs, settings, logs and temporary files.
const WITHOUT_DATA: [&str; 12] = [
    "/dev",
    "/etc",
    "/nix",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/usr",
    "/var/cache",
    "/var/log",
    "/var/tmp",
    model::files::DIRECTORY,
];

/// Returns a symbolic link below `volume` that leads to data outside of it, such as `pg_wal ->
/// /mnt/wal`. Skips targets that the cluster manages too (`is_managed`).
pub(crate) fn find(volume: &Path, is_managed: impl Fn(&Path) -> bool) -> Option<OutsideLink> {
    find_outside(volume, |target| holds_no_data(target) || is_managed(target))
}

fn holds_no_data(path: &Path) -> bool {
    WITHOUT_DATA.iter().any(|place| path.starts_with(place))
}

fn find_outside(volume: &Path, is_exempt: impl Fn(&Path) -> bool) -> Option<OutsideLink> {
    let root = volume.canonicalize().ok()?;
    let is_elsewhere = |target: &Path| {
        !target.starts_with(&root) && !root.starts_with(target) && !is_exempt(target)
    };
    let (mut open, mut count) = (VecDeque::from([root.clone()]), 0);
    while let Some(directory) = open.pop_front().filter(|_| count < MAX_ENTRIES) {
        for entry in os::file::entries(directory).take(MAX_ENTRIES_PER_DIRECTORY) {
            count += 1;
            let (path, kind) = (entry.path(), entry.file_type().ok()?);
            if kind.is_dir() {
                open.push_back(path);
            } else if kind.is_symlink()
                && let Ok(target) = path.canonicalize()
                && is_elsewhere(&target)
                && is_own_data(&path, &target)
            {
                return Some(OutsideLink {
                    path: printable(path.strip_prefix(&root).ok()?),
                    target: printable(&target),
                });
            }
        }
    }
    None
}

/// Whether the target of a link is not empty, and has the same owner as the directory with the
/// link. Another user's directory is not the program's data, and must not be revealed.
fn is_own_data(link: &Path, target: &Path) -> bool {
    let owner = |path: &Path| {
        fs::symlink_metadata(path)
            .ok()
            .map(|metadata| metadata.uid())
    };
    link.parent().and_then(owner) == owner(target) && has_entries(target)
}

fn printable(path: &Path) -> String {
    format!("{:.200}", path.to_string_lossy()).replace(char::is_control, "?")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_link_to_other_data_counts() {
        let root = tempfile::tempdir().unwrap();
        let (volume, disk) = (root.path().join("volume"), root.path().join("disk"));
        for directory in [volume.join("data/spaces"), disk.join("tables")] {
            fs::create_dir_all(directory).unwrap();
        }
        symlink("data", volume.join("current")).unwrap();
        symlink("/usr/lib", volume.join("lib64")).unwrap();
        assert_eq!(find(&volume, |_| false), None);

        symlink(&disk, volume.join("data/spaces/1")).unwrap();
        assert_eq!(
            find_outside(&volume, |target| target.starts_with("/usr"))
                .unwrap()
                .path,
            "data/spaces/1"
        );
        assert_eq!(find_outside(&volume, |_| true), None);
    }
}
