//! The volumes and bind mounts of a Quadlet.

use model::files::{named_paths, words};
use model::quadlet::normalize;
use model::requirements::{FILES, SECTION};

use crate::{Mount, Quadlet};

impl Quadlet {
    /// Its mounts, without anonymous volumes: podman removes those with the container.
    pub fn mounts(&self) -> Vec<Mount> {
        let volumes = self.values("Volume").into_iter();
        let mounts = self.words("Mount");
        let mounts = mounts.iter().filter_map(|value| Mount::of_mount(value));
        volumes.filter_map(Mount::of_volume).chain(mounts).collect()
    }

    /// Whether a relative path is among the files that travel with the unit, or has some of them.
    pub(crate) fn has_file(&self, path: &str) -> bool {
        let is_below = |inner: &str, outer: &str| {
            let rest = inner.strip_prefix(outer);
            outer == "." || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let files = named_paths(&self.file);
        files
            .iter()
            .any(|it| is_below(path, it) || is_below(it, path))
    }

    /// Whether `Files=` names a relative path as a directory, with a slash at its end.
    pub(crate) fn has_directory(&self, path: &str) -> bool {
        let mut files = self.file.values(SECTION, FILES).flat_map(words);
        files.any(|it| it.ends_with('/') && normalize(&it) == path)
    }
}
