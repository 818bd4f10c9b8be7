//! The volumes and bind mounts of a Quadlet.

use std::path::Path;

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

    /// Whether the Quadlet says what becomes of a `VOLUME` of its image: it mounts something there, or
    /// inside it. A mount around it does not count, as podman puts an anonymous volume on top.
    pub fn provides(&self, volume: &str) -> bool {
        let mounts = self.mounts();
        let temporary = self
            .values("Tmpfs")
            .into_iter()
            .filter_map(|value| value.split(':').next());
        let mut targets = mounts.iter().filter_map(Mount::target).chain(temporary);
        self.value("ImageVolume").is_some()
            || targets.any(|target| Path::new(target).starts_with(volume))
    }

    /// Whether a relative path is among the files that travel with the unit, or has some of them.
    pub(crate) fn has_file(&self, path: &str) -> bool {
        let is_below =
            |inner: &str, outer: &str| outer == "." || Path::new(inner).starts_with(outer);
        let files = named_paths(&self.file);
        files
            .iter()
            .any(|shipped| is_below(path, shipped) || is_below(shipped, path))
    }

    /// Whether `Files=` names a relative path as a directory, with a slash at its end.
    pub(crate) fn has_directory(&self, path: &str) -> bool {
        let mut files = self.file.values(SECTION, FILES).flat_map(words);
        files.any(|shipped| shipped.ends_with('/') && normalize(&shipped) == path)
    }
}
