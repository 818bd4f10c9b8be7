//! The directories in which an application keeps files.
//!
//! A unit has one replicated volume. The first directory is the whole volume, so that its data stays
//! in place when a later conversion adds another. Each further directory is in [`FURTHER`], which the
//! first one does not show.

use std::collections::BTreeMap;

use model::files::check_path;

use crate::runtime::{APP, Runtime};
use crate::{Converter, Place, Problem, safe_name};

pub(crate) const EXPECTED: &str = "expected a directory without special characters, such as media";
pub(crate) const EXPECTED_ABSOLUTE: &str = "expected the whole path in the container, such as /app/media, because the Dockerfile has no plain WORKDIR";

const FURTHER: &str = ".further-uploads";

/// Each directory with its path in the volume, which is empty for the first. A directory is absolute
/// in an image, and relative otherwise.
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
    /// Gives each directory a place in the volume. Those of the earlier conversion keep theirs, and with it their data.
    pub(crate) fn read_uploads(&mut self) -> Result<(), Problem> {
        let place = Place::of_file("--uploads");
        self.uploads = self.earlier_uploads()?;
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
            if self.project.has(&path) && self.project.read(&path) != Ok(None) {
                return Err(place.says(format!(
                    "{path} is a file; move it to a directory of its own, and name that"
                )));
            }
            // after a change of WORKDIR, the directory keeps its data
            let workdir = directory.strip_suffix(&path).unwrap_or_default();
            let has_moved =
                |old: &&String| old.ends_with(&format!("/{path}")) && !old.starts_with(workdir);
            if let Some(old) = self.uploads.keys().find(has_moved).cloned()
                && !self.uploads.contains_key(&directory)
                && let Some(inner) = self.uploads.remove(&old)
            {
                self.uploads.insert(directory.clone(), inner);
            }
            if self.uploads.contains_key(&directory) {
                continue;
            }
            let mut names = [String::new(), format!("{FURTHER}/{}", safe_name(&path))].into_iter();
            let name = names.find(|name| !self.uploads.values().any(|taken| taken == name));
            let name = name.ok_or(place.says(format!(
                "{path} is too similar to another directory; rename one"
            )))?;
            if !name.is_empty() && matches!(self.runtime, Runtime::Image(_)) {
                self.note(
                    place,
                    format!("{path} needs podman 5.4 on the servers, as in Debian 13"),
                );
            }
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
        let (earlier, volume) = (
            &self.options.earlier,
            format!("{}-uploads", self.options.name),
        );
        let read = |prefix: String, separator: &str| {
            let mounts = earlier
                .values(&prefix)
                .filter_map(|rest| rest.split_once(separator));
            Uploads::from_iter(mounts.map(|(inner, target)| {
                let target = target
                    .strip_prefix(APP)
                    .map_or(target, |it| it.trim_start_matches('/'));
                let target = target.split([':', ',']).next().unwrap_or(target);
                (target.to_owned(), inner.trim_start_matches('/').to_owned())
            }))
        };
        let of_services = read(format!("BindPaths=/var/lib/{volume}"), ":");
        let mut of_containers = read(format!("Volume={volume}"), ":");
        of_containers.extend(read(
            format!("Mount=type=volume,source={volume},subpath="),
            ",destination=",
        ));
        let (own, other) = match self.runtime {
            Runtime::Image(_) => (of_containers, of_services),
            Runtime::Files => (of_services, of_containers),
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

    /// The lines of `[Service]` that give a shipped project its uploads.
    pub(crate) fn service_mounts(&self) -> Vec<String> {
        let volume = format!("{}-uploads", self.options.name);
        let mount = |(path, inner): (&String, &String)| match inner.as_str() {
            "" => {
                let hidden = (self.uploads.len() > 1)
                    .then(|| format!("\nInaccessiblePaths={APP}/{path}/{FURTHER}"));
                format!(
                    "StateDirectory={volume}\nStateDirectoryMode=0700\nBindPaths=/var/lib/{volume}:{APP}/{path}{}",
                    hidden.unwrap_or_default()
                )
            }
            _ => format!(
                "StateDirectory={volume}/{inner}\nBindPaths=/var/lib/{volume}/{inner}:{APP}/{path}"
            ),
        };
        self.uploads.iter().map(mount).collect()
    }

    /// The lines of `[Container]` for the uploads, and those of `[Service]` that create the directories.
    pub(crate) fn container_mounts(&self) -> (Vec<String>, Vec<String>) {
        let volume = format!("{}-uploads", self.options.name);
        let (mut mounts, mut commands) = (Vec::new(), Vec::new());
        for (path, inner) in &self.uploads {
            if inner.is_empty() {
                mounts.push(format!("Volume={volume}:{path}:U,z"));
                mounts.extend(
                    (self.uploads.len() > 1)
                        .then(|| format!("Tmpfs={path}/{FURTHER}:ro,notmpcopyup")),
                );
            } else {
                mounts.push(format!(
                    "Mount=type=volume,source={volume},subpath={inner},destination={path},U=true"
                ));
                commands.push(format!(
                    "ExecStartPre=/bin/sh -ec 'podman volume create --ignore {volume}; data=$$(podman volume mount {volume}); mkdir -p \"$$data/{inner}\"'"
                ));
            }
        }
        (mounts, commands)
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
