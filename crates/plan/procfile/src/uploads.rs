//! The directories in which an application keeps files. Each is a volume.

use std::collections::BTreeMap;

use model::files::check_path;

use crate::runtime::{APP, Runtime};
use crate::{Converter, Place, Problem, safe_name};

pub(crate) const EXPECTED: &str = "expected a directory without special characters, such as media";
pub(crate) const EXPECTED_ABSOLUTE: &str = "expected the whole path in the container, such as /app/media, because the Dockerfile has no plain WORKDIR";

/// The names of the volumes by their directories: absolute in an image, and relative otherwise.
pub(crate) type Uploads = BTreeMap<String, String>;

/// The plain spelling of a directory; none if it is not valid.
pub(crate) fn plain(typed: &str) -> Option<String> {
    let path = typed.trim_start_matches("./").trim_end_matches('/');
    let is_plain = path
        .chars()
        .all(|char| char.is_alphanumeric() || "/._-".contains(char));
    (is_plain && check_path(path.strip_prefix('/').unwrap_or(path)).is_ok())
        .then(|| path.to_owned())
}

impl Converter<'_> {
    /// Gives each directory a volume. Those of the earlier conversion keep theirs, and with it their data.
    pub(crate) fn read_uploads(&mut self) -> Result<(), Problem> {
        let place = Place::of_file("--uploads");
        self.uploads = self.earlier_uploads()?;
        let first = format!("{}-uploads", self.options.name);
        for typed in self.options.uploads.clone() {
            let path = plain(&typed).ok_or(place.says(EXPECTED))?;
            let directory = match &self.runtime {
                Runtime::Image(image) => {
                    image.absolute(&path).ok_or(place.says(EXPECTED_ABSOLUTE))?
                }
                Runtime::Files if path.starts_with('/') => {
                    return Err(
                        place.says("expected a directory relative to the project, such as media")
                    );
                }
                Runtime::Files => path.clone(),
            };
            if self.uploads.contains_key(&directory) {
                continue;
            }
            let mut names = [first.clone(), format!("{first}-{}", safe_name(&path))].into_iter();
            let name = names.find(|name| !self.uploads.values().any(|taken| taken == name));
            let name = name.ok_or(place.says(format!(
                "{path} is too similar to another directory; rename one"
            )))?;
            self.uploads.insert(directory, name);
            if !path.starts_with('/') && self.project.has(&path) {
                let copy = format!(
                    "tar -c {path} | fleetctl exec {}-web tar -x",
                    self.options.name
                );
                self.note(
                    place,
                    format!(
                        "{path} starts empty in the cluster; to copy its files, run \"{copy}\""
                    ),
                );
            }
        }
        Ok(())
    }

    fn earlier_uploads(&self) -> Result<Uploads, Problem> {
        let (earlier, prefix) = (
            &self.options.earlier,
            format!("{}-uploads", self.options.name),
        );
        let mounts = |option| {
            let values = earlier
                .values(option)
                .filter_map(|value| value.split_once(':'));
            let own = values.filter(|(volume, _)| volume.starts_with(&prefix));
            Uploads::from_iter(own.map(|(volume, target)| {
                let target = target
                    .strip_prefix(APP)
                    .map_or(target, |it| it.trim_start_matches('/'));
                (
                    target.split(':').next().unwrap_or(target).to_owned(),
                    volume.to_owned(),
                )
            }))
        };
        let (own, other) = match self.runtime {
            Runtime::Image(_) => (mounts("Volume="), mounts("BindPaths=/var/lib/")),
            Runtime::Files => (mounts("BindPaths=/var/lib/"), mounts("Volume=")),
        };
        match other.keys().next() {
            None => Ok(own),
            Some(path) => Err(Place::of_file("--uploads").says(format!(
                "a container and a service keep {path} in different places, so it would start empty; save it with \
                 \"fleetctl exec {0}-web tar -c {path} >uploads.tar\", delete the units of the processes, convert \
                 and apply again, and restore it with \"fleetctl exec {0}-web tar -x <uploads.tar\"",
                self.options.name
            ))),
        }
    }

    /// The directories that are within the project, relative to it.
    pub(crate) fn uploads_in_project(&self) -> Vec<String> {
        let relative = |path: &String| match &self.runtime {
            Runtime::Image(image) => Some(path.strip_prefix(&image.absolute("")?)?.to_owned()),
            Runtime::Files => Some(path.clone()),
        };
        self.uploads.keys().filter_map(relative).collect()
    }
}
