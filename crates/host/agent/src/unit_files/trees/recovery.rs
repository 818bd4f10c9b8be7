//! Takes the data of Quadlets out of the trees of their files.
//!
//! A *tree* is the directory with the shipped files of one version. db.container finds its tree
//! through the *usual link* `/opt/fleet/db`, and keeps its data in `/var/opt/fleet/db`. On some
//! machines, `/opt/fleet` and `/var/opt/fleet` are *joined*: they are one directory. Before release
//! 1.6.0, the container then wrote through the link into the tree, and each new version began
//! without the data.
//!
//! The recovery has three steps:
//!
//! 1. The service switches to the *link apart*, `/opt/fleet/.files/db`.
//! 2. The usual link is removed.
//! 3. The data moves from the tree to the freed path.
//!
//! Each step can be repeated, and a container keeps running: its mount follows the directory.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::Version;
use os::program::Task;
use quadlet::{FILES_APART, Quadlet, with_files_apart};
use systemd::Systemd;

use super::{PREVIOUS, Tree, Trees, linked_manifest};
use crate::agent::AgentError;
use crate::failure::with_causes;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, create_directory, remove_file, replace_file};

const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

impl UnitFiles {
    /// Moves the data of all Quadlets out of their trees. If that fails for a unit, it keeps its
    /// present tree and cannot switch to another.
    pub(crate) async fn recover_data(&self, systemd: &dyn Systemd) -> Result<(), AgentError> {
        if !self.trees.places.are_joined() {
            return Ok(());
        }
        let found = self.scan()?.into_values();
        let mut versions = Vec::from_iter(found.filter_map(|it| it.file.version().cloned()));
        versions.retain(|version| self.trees.has_link_apart(&version.spec));
        let mut must_reload = false;
        let warn = |version: &Arc<Version>, error: &FileError| {
            let unit = &version.spec.names.record;
            tracing::error!(%unit, error = %with_causes(error), "cannot separate data from shipped files");
        };
        let mut switched = Vec::new();
        for version in &versions {
            match self.switch_to_link_apart(version) {
                Ok(has_rewritten_service) => {
                    must_reload |= has_rewritten_service;
                    switched.push(version);
                }
                Err(error) => warn(version, &error),
            }
        }
        if must_reload {
            systemd.reload().await?;
        }
        for version in switched {
            if let Err(error) = self.trees.move_data(version).await {
                warn(version, &error);
            }
        }
        Ok(())
    }

    /// Makes a unit's service use the link in `.files/`, so that the usual path is free for its
    /// data. Returns false, and does nothing, if the unit has no link at the usual path.
    fn switch_to_link_apart(&self, version: &Version) -> Result<bool, FileError> {
        let unit = &version.spec.names.record;
        let Some(manifest) = linked_manifest(&self.trees.places.usual_link(unit)) else {
            return Ok(false);
        };
        let tree = self.trees.tree(manifest);
        if tree.is_mount_point() {
            return Err(FileError::HasData(tree.path));
        }
        self.trees.link_in(FILES_APART, unit, manifest)?;
        let path = self.path(unit);
        let service = fs::read_to_string(&path).or_file_error("read", &path)?;
        replace_file(&path, &with_files_apart(unit, &service)).map(|()| true)
    }
}

impl Trees {
    /// Replaces a unit's usual link with the data from its present and its previous tree. The
    /// present tree comes first, so its data gets the path that the container mounts. Data whose
    /// path is taken is kept in `.recovered-DIGEST`.
    async fn move_data(&self, version: &Version) -> Result<(), FileError> {
        let unit = &version.spec.names.record;
        let data = self.places.usual_link(unit);
        let had_link = linked_manifest(&data).is_some();
        if had_link {
            remove_file(&data)?;
        }
        let previous = linked_manifest(&self.link_path_in(PREVIOUS, unit)).map(|it| self.tree(it));
        for path in data_paths(version) {
            let destination = data.join(&path);
            if let Some(tree) = self.tree_of(unit) {
                // a link in the tree means that another instance has shared this directory and has
                // moved it out already; keep sharing it
                if had_link && let Ok(shared) = fs::read_link(tree.path.join(&path)) {
                    tracing::warn!(%unit, path = %shared.display(), "sharing the data of another unit, as before");
                    create_directory(destination.parent().unwrap_or(&data), 0o755)?;
                    super::replace_link(&destination, &shared.display().to_string())?;
                }
                let is_free = os::file::entries(&destination).next().is_none();
                tree.move_out(&path, &data, is_free).await?;
            }
            if let Some(tree) = previous.as_ref().filter(|tree| tree.has_data_at(&path)) {
                let is_free = !destination.exists();
                tree.move_out(&path, &data, is_free).await?;
            }
        }
        if let Some(tree) = self.tree_of(unit).filter(|it| had_link && it.has_data()) {
            tracing::error!(%unit, path = %tree.path.display(), "further data is among the shipped files; move it yourself");
        }
        Ok(())
    }
}

fn data_paths(version: &Version) -> Vec<String> {
    let quadlet = Quadlet::of(&version.file);
    quadlet.map_or_else(Vec::new, |it| it.data_paths(&version.spec.names.record))
}

impl Tree {
    /// Whether data that a unit mounts is still in the tree. The unit would start without it.
    pub(super) fn has_data_of(&self, version: &Version) -> bool {
        data_paths(version)
            .iter()
            .any(|path| self.has_data_at(path))
    }

    /// Moves a directory that the manifest does not list to `data/PATH`, and leaves a link to it in
    /// the tree. `is_free` says whether that destination may be used. Otherwise the directory goes
    /// to `data/.recovered-DIGEST/PATH`.
    async fn move_out(&self, path: &str, data: &Path, is_free: bool) -> Result<(), FileError> {
        if !self.has_own_directory_at(path) {
            return Ok(());
        }
        let (from, mut to) = (self.path.join(path), data.to_owned());
        if !is_free {
            to.push(format!(".recovered-{:.12}", self.manifest().to_string()));
        }
        to.push(path);
        create_directory(to.parent().unwrap_or(data), 0o755)?;
        rename(&from, &to).await.or_file_error("move", &from)?;
        tracing::warn!(from = %from.display(), to = %to.display(), "moved data out of shipped files");
        super::replace_link(&from, &to.display().to_string())
    }
}

/// Renames a directory durably. If fleetd lacks the permission, as for another user's directory,
/// `mv` runs outside of its sandbox.
async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let line = ["mv", "-T", &from.to_string_lossy(), &to.to_string_lossy()];
            let mut process = Task::new("Move data out of shipped files", &line).start()?;
            process.wait(MOVE_TIMEOUT).await?.checked().map(drop)
        }
        renamed => renamed,
    }?;
    os::file::sync_parent(to)
}
