//! Mounts of the project's own files and directories.
//!
//! With Docker, all containers see one directory tree. In the cluster, each unit has its own relative
//! directories, so those that containers share become volumes.

use std::collections::{BTreeMap, BTreeSet};

use model::quadlet::normalize;

use crate::mounts::{Mount, looks_like_file};
use crate::service::build_context;
use crate::unit::Unit;
use crate::yaml::Node;
use crate::{Converter, Entry, Output, STANDS_FOR};

/// The services that mount a path of the project.
#[derive(Default)]
pub(crate) struct Users {
    readers: BTreeSet<String>,
    writers: BTreeSet<String>,
}

impl Converter<'_> {
    pub(crate) fn find_project_paths(&self) -> BTreeMap<String, Users> {
        let mut paths = BTreeMap::<String, Users>::new();
        for (name, service) in &self.services {
            for mount in service
                .get("volumes")
                .into_iter()
                .flat_map(Node::children)
                .map(Mount::of)
            {
                if let Some(path) = self.project_path(&mount.source) {
                    let Users { readers, writers } = paths.entry(path).or_default();
                    let users = if mount.is_writable() {
                        writers
                    } else {
                        readers
                    };
                    users.insert(name.clone());
                }
            }
        }
        paths
    }

    /// Returns the path without `./`, if a source is below the project's directory.
    fn project_path(&self, source: &str) -> Option<String> {
        let path = match source.strip_prefix("~/") {
            // `~/data` is treated as `./data` if neither has any files
            Some(below) => {
                let in_home = format!("{}/{below}", self.project.variable("HOME")?);
                [&in_home, below]
                    .iter()
                    .all(|path| self.project.entry(path) == Entry::Nothing)
                    .then_some(below)
            }
            None => source.starts_with('.').then_some(source),
        };
        path.map(normalize)
            .filter(|path| path != "." && path.split('/').all(|part| part != ".."))
    }

    /// Converts the source of a mount such as `./data` for the service `name`, and returns the
    /// source for `Volume=`: a volume if containers share the data, and otherwise a relative path.
    pub(crate) fn project_source(
        &mut self,
        name: &str,
        item: &Node,
        mount: &Mount,
        unit: &mut Unit,
    ) -> String {
        let source = &mount.source;
        let build = self
            .services
            .get(name)
            .and_then(|service| service.get("build"));
        if source == "." && build.is_some_and(|build| build_context(build) == ".") {
            return format!("./build/{}", self.own_name(name));
        }
        let Some(path) = self.project_path(source) else {
            self.report(item, format!("{source} cannot travel with the unit; mount a subdirectory, or an absolute path of the machine"));
            return source.clone();
        };
        let entry = self.project.entry(&path);
        if entry == Entry::Nothing && !mount.creates_source {
            self.note(
                item,
                format!("{source} has no files, and starts empty despite create_host_path"),
            );
        }
        let is_volume = self.is_shared_data(&path);
        // the path in the output that travels with the unit; none if nothing is shipped
        let shipped = match entry {
            Entry::Nothing if looks_like_file(&path) => {
                self.note(
                    item,
                    format!(
                        "{source} does not exist; if it is a file, create it and convert again"
                    ),
                );
                None
            }
            Entry::Nothing if is_volume || mount.is_writable() => None,
            Entry::Nothing => {
                self.note(
                    item,
                    format!("{source} has no files, so the container gets an empty directory"),
                );
                self.write(item.line, path.clone(), Output::Directory);
                Some(path.clone())
            }
            Entry::File | Entry::Directory => self.ship(name, item, mount, &path),
        };
        for inner in self.mount_inner_paths(name, item, mount, &path, unit) {
            // podman cannot create a mount point among the files of a unit
            if let Some(shipped) = &shipped {
                self.write(item.line, format!("{shipped}/{inner}"), Output::Directory);
            }
        }
        if is_volume {
            return self.volume_for(item, &path);
        }
        format!("./{}", shipped.unwrap_or(path))
    }

    /// Writes the volume that stands for a directory, and returns its name.
    fn volume_for(&mut self, item: &Node, path: &str) -> String {
        let header = format!("{STANDS_FOR}{}\n", path.replace(char::is_control, " "));
        self.implied_volume(item, path, &header)
    }

    /// Whether a path has no files, and several containers or kinds of mounts see it, directly or
    /// through a directory around it. Such a path becomes a volume.
    ///
    /// For example, an empty `./site/uploads` that `app` mounts is shared if `web` mounts `./site`.
    fn is_shared_data(&self, path: &str) -> bool {
        let around = Vec::from_iter(self.mounts_around(path));
        let readers = BTreeSet::from_iter(around.iter().flat_map(|(_, mount)| &mount.readers));
        let writers = BTreeSet::from_iter(around.iter().flat_map(|(_, mount)| &mount.writers));
        let is_empty = |path: &str| self.project.entry(path) == Entry::Nothing;
        let has_several_users = readers.len() + writers.len() > 1;
        let has_replicated_writer = || writers.iter().any(|writer| self.replicas(writer) > 1);
        let is_among_files = || !around.iter().all(|(path, _)| is_empty(path));
        is_empty(path) && (has_several_users || has_replicated_writer() || is_among_files())
    }

    /// The mounted paths that contain a path, including itself.
    fn mounts_around(&self, path: &str) -> impl Iterator<Item = (&String, &Users)> {
        let around = std::path::Path::new(path).ancestors();
        around.filter_map(|ancestor| self.project_paths.get_key_value(ancestor.to_str()?))
    }

    /// Mounts the volumes that stand for directories within `path`. Returns their paths below it.
    fn mount_inner_paths(
        &mut self,
        name: &str,
        item: &Node,
        mount: &Mount,
        path: &str,
        unit: &mut Unit,
    ) -> Vec<String> {
        let prefix = format!("{path}/");
        let below = self
            .project_paths
            .range(prefix.clone()..)
            .map(|(path, _)| path);
        let shared = below
            .take_while(|inner| inner.starts_with(&prefix))
            .filter(|inner| self.is_shared_data(inner));
        let shared = Vec::from_iter(shared.map(|inner| inner[prefix.len()..].to_owned()));
        for inner in &shared {
            let target = format!("{}/{inner}", mount.target.trim_end_matches('/'));
            let own = self
                .services
                .get(name)
                .and_then(|service| service.get("volumes"));
            if own
                .into_iter()
                .flat_map(Node::children)
                .any(|volume| Mount::of(volume).target == target)
            {
                continue;
            }
            self.note(item, format!("./{path}/{inner} becomes a volume of its own, so hard links and renames cannot cross into {target}"));
            let source = self.volume_for(item, &format!("{path}/{inner}"));
            unit.add(
                "Volume",
                &Mount {
                    source,
                    target,
                    ..mount.clone()
                }
                .to_value(),
            );
        }
        shared
    }

    /// Copies a path of the project into the output, so that it travels with the unit, and returns
    /// the path of the copy. `None` if it may hold data, which every viewer of the cluster could
    /// then read, or if it is in `credentials/`.
    fn ship(&mut self, name: &str, item: &Node, mount: &Mount, path: &str) -> Option<String> {
        let (source, is_directory) = (&mount.source, self.project.entry(path) == Entry::Directory);
        let is_writable_directory = is_directory && mount.is_writable();
        if is_writable_directory && !self.project.is_public_text(path) {
            self.report(item, format!("{source} may hold data, and is not copied; add :ro to ship it with the unit, or bring the data to the unit's machine"));
            return None;
        }
        if path.split('/').next() == Some("credentials") {
            self.report(
                item,
                format!("{source} would become a credential; use \"secrets\""),
            );
            return None;
        }
        if is_writable_directory {
            self.note(item, format!("{source} travels with the unit, and every viewer can read it; the container's changes stay on its machine"));
        } else if mount.is_writable() {
            self.note(
                item,
                format!("{source} travels with the unit, and is mounted read-only"),
            );
        }
        let shares = |users: &Users| {
            users.writers.iter().any(|writer| writer != name)
                || (is_writable_directory && users.readers.iter().any(|reader| reader != name))
        };
        if is_directory && self.mounts_around(path).any(|(_, mount)| shares(mount)) {
            self.note(item, format!("the containers that mount {source} do not see each other's changes; use a volume if they must"));
        }
        // only one unit may write to a relative directory, so each further writer gets a copy
        let first = self
            .project_paths
            .get(path)
            .and_then(|users| users.writers.first());
        let copy = if is_writable_directory && first.is_some_and(|writer| writer != name) {
            format!("copies/{}/{path}", self.own_name(name))
        } else {
            path.to_owned()
        };
        self.write(item.line, copy.clone(), Output::Copy(path.to_owned()));
        Some(copy)
    }
}
