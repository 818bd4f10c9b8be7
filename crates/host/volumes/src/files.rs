//! Walks through the files of a volume, while its unit may change them.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use volume_plan::space::Space;

/// What a walk through a directory has found.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The space on the disk.
    pub(crate) bytes: u64,
    /// The entries whose inodes have changed at the given time or later, relative to the directory.
    pub(crate) changed: Vec<PathBuf>,
}

/// Measures a directory, and finds what has changed `since` a time after the Unix epoch.
pub(crate) fn survey(directory: &Path, since: Duration) -> io::Result<Survey> {
    let (mut space, mut changed) = (Usage::default(), Vec::new());
    walk(directory, |path, metadata| {
        space.add(metadata);
        if change_time(metadata) >= since {
            changed.extend(path.strip_prefix(directory).map(Path::to_owned));
        }
        ControlFlow::Continue(())
    })?;
    Ok(Survey {
        bytes: space.bytes,
        changed,
    })
}

/// The space that a directory takes on the disk; none if that cannot be found out in time.
pub(crate) fn size(directory: &Path, deadline: Instant) -> Option<u64> {
    let (mut space, mut is_late) = (Usage::default(), false);
    let walked = walk(directory, |_, metadata| {
        space.add(metadata);
        is_late = Instant::now() > deadline;
        if is_late {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    (walked.is_ok() && !is_late).then_some(space.bytes)
}

/// The space of the file system with `path`.
pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let stats = nix::sys::statvfs::statvfs(path)?;
    Ok(Space {
        free: stats.blocks_available() * stats.fragment_size(),
        total: stats.blocks() * stats.fragment_size(),
    })
}

/// Calls `visit` for a directory and all below it, a directory before its entries.
pub(crate) fn visit_all(
    root: &Path,
    mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut result = Ok(());
    walk(root, |path, metadata| {
        result = visit(path, metadata);
        if result.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    result
}

/// Whether a directory exists and has entries.
pub(crate) fn has_entries(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

/// Adds up disk space, counting a file with several hard links once.
#[derive(Default)]
struct Usage {
    bytes: u64,
    linked: HashSet<u64>,
}

impl Usage {
    fn add(&mut self, metadata: &Metadata) {
        if metadata.is_dir() || metadata.nlink() < 2 || self.linked.insert(metadata.ino()) {
            self.bytes += metadata.blocks() * 512;
        }
    }
}

fn change_time(metadata: &Metadata) -> Duration {
    let seconds = metadata.ctime().try_into().unwrap_or(0);
    Duration::new(seconds, metadata.ctime_nsec().try_into().unwrap_or(0))
}

/// Visits a directory and all below it. It follows no links below it, and skips what has disappeared.
fn walk(root: &Path, mut visit: impl FnMut(&Path, &Metadata) -> ControlFlow<()>) -> io::Result<()> {
    if visit(root, &fs::metadata(root)?).is_break() {
        return Ok(());
    }
    let mut open = vec![root.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in unless_gone(fs::read_dir(directory))?.into_iter().flatten() {
            let entry = entry?;
            let Some(metadata) = unless_gone(entry.metadata())? else {
                continue;
            };
            if visit(&entry.path(), &metadata).is_break() {
                return Ok(());
            }
            open.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    Ok(())
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match result {
        Err(error) if [NotFound, NotADirectory].contains(&error.kind()) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_survey_counts_hard_links_once_and_follows_no_link() {
        let (volume, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(other.path().join("foreign"), vec![1; 1 << 20]).unwrap();
        fs::write(volume.path().join("a"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(volume.path().join("a"), volume.path().join("b")).unwrap();
        std::os::unix::fs::symlink(other.path(), volume.path().join("link")).unwrap();

        let mut all = survey(volume.path(), Duration::ZERO).unwrap();
        all.changed.sort();
        assert_eq!(all.changed, ["", "a", "b", "link"].map(PathBuf::from));
        assert_eq!(all.bytes >> 20, 1);
        assert!(
            survey(volume.path(), Duration::MAX)
                .unwrap()
                .changed
                .is_empty()
        );
    }
}
