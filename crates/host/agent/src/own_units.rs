//! Units that the machine has of its own: those of packages, of its administrator, or from
//! `/etc/fstab`. fleetd never replaces, starts, stops or removes them.
//!
//! A unit of the cluster with such a name is refused. The machine registers the refused names, so that
//! the leader runs these units elsewhere.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use systemd::{Systemd, SystemdError};
use tokio::sync::watch;
use unitfile::UnitName;

use crate::unit_files::UnitFiles;

/// How often to check whether refused names are free now, because a package was removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Units that exist without a file.
const BUILT_IN: [&str; 2] = ["-.slice", "system.slice"];

/// Types of units that systemd also has for what was mounted by hand, without a file.
const TYPES_WITHOUT_FILE: [&str; 2] = ["mount", "swap"];

/// Names of refused units, each with the *origin* of the machine's own unit: the path of its file,
/// or a text such as `mounted by hand`.
pub type OwnUnits = BTreeMap<UnitName, String>;

/// Finds the machine's own units, and keeps the names that were refused because of them.
#[derive(Debug)]
pub(crate) struct OwnUnitGuard {
    systemd: Arc<dyn Systemd>,
    files: Arc<UnitFiles>,
    /// Where systemd looks for unit files, apart from the directory that fleetd writes to.
    other_directories: Vec<PathBuf>,
    refused: watch::Sender<OwnUnits>,
}

impl OwnUnitGuard {
    pub(crate) fn new(
        systemd: Arc<dyn Systemd>,
        files: Arc<UnitFiles>,
        other_directories: Vec<PathBuf>,
    ) -> Self {
        OwnUnitGuard {
            systemd,
            files,
            other_directories,
            refused: watch::Sender::default(),
        }
    }

    /// Returns the units that this machine refuses because of their names.
    pub(crate) fn refused(&self) -> watch::Receiver<OwnUnits> {
        self.refused.subscribe()
    }

    /// Returns the names that belong to this machine, and registers them as refused.
    pub(crate) async fn refuse(&self, names: Vec<UnitName>) -> Result<OwnUnits, SystemdError> {
        let own_units = self.find_own_units(names).await?;
        self.refused.send_if_modified(|known| {
            let count = known.len();
            known.extend(own_units.clone());
            known.len() != count
        });
        Ok(own_units)
    }

    /// Removes those of the new `[Install]` links that give a unit the name of one of the machine's
    /// own (`Alias=`). systemd would treat the two as one unit.
    pub(crate) fn remove_taken_aliases(&self, links: &mut Vec<PathBuf>) {
        links.retain(|link| {
            let Some(origin) = self.own_unit_hidden_by(link) else {
                return true;
            };
            tracing::warn!(
                ?link,
                origin,
                "ignoring Alias=: the machine has a unit of this name"
            );
            if let Err(error) = fs::remove_file(link) {
                tracing::warn!(?link, %error, "cannot remove alias");
            }
            false
        });
    }

    /// If a link is an alias with the name of one of the machine's own units, returns the origin of
    /// that unit.
    fn own_unit_hidden_by(&self, link: &Path) -> Option<String> {
        // other links are one level down, as in `multi-user.target.wants/`
        let mut directories = self.other_directories.iter();
        let is_alias = directories.any(|directory| link.parent() == Some(directory.as_path()));
        if !is_alias {
            return None;
        }
        let alias = UnitName::parse(link.file_name()?.to_str()?).ok()?;
        self.find_own_unit(&alias, Some(link), &mut BTreeMap::new())
    }

    /// Accepts refused names again that are free now. Never returns.
    pub(crate) async fn release_names(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let refused: Vec<UnitName> = self.refused.borrow().keys().cloned().collect();
            if let Ok(own_units) = self.find_own_units(refused.clone()).await {
                let released = refused.iter().filter(|name| !own_units.contains_key(*name));
                self.refused.send_if_modified(|known| {
                    let count = known.len();
                    released.for_each(|name| drop(known.remove(name)));
                    known.len() != count
                });
            }
        }
    }

    async fn find_own_units(&self, names: Vec<UnitName>) -> Result<OwnUnits, SystemdError> {
        let mut own_units = OwnUnits::new();
        let (mut without_file, mut templates) = (Vec::new(), BTreeMap::new());
        for name in names {
            match self.find_own_unit(&name, None, &mut templates) {
                Some(origin) => drop(own_units.insert(name, origin)),
                None if TYPES_WITHOUT_FILE.contains(&name.suffix()) => without_file.push(name),
                None => {}
            }
        }
        if !without_file.is_empty() {
            let status = self.systemd.status(&without_file).await?;
            let active = status.into_iter().filter(|(_, status)| status.is_up());
            own_units.extend(active.map(|(name, _)| (name, "mounted by hand".to_owned())));
        }
        Ok(own_units)
    }

    /// Returns the file of the machine's own unit with this name, or of the template that it is an
    /// instance of. `templates` keeps what was found for the other instances.
    fn find_own_unit(
        &self,
        name: &UnitName,
        ignored: Option<&Path>,
        templates: &mut BTreeMap<UnitName, Option<String>>,
    ) -> Option<String> {
        if BUILT_IN.contains(&name.as_str()) {
            return Some("built into systemd".to_owned());
        }
        if let Some(file) = self.find_own_file(name, ignored) {
            return Some(file);
        }
        let template = name.template().or_else(|| template_of_slice(name))?;
        templates
            .entry(template)
            .or_insert_with_key(|template| self.find_own_file(template, ignored))
            .clone()
    }

    /// Finds the machine's own file for a unit. An alias has a file, too: a link. Directories with
    /// drop-ins do not count, nor does the path `ignored`.
    fn find_own_file(&self, name: &UnitName, ignored: Option<&Path>) -> Option<String> {
        if self.files.is_managed(name) {
            return None;
        }
        let in_fleet_directory = self.files.path(name);
        let exists = |path: &PathBuf| path.symlink_metadata().is_ok();
        let others = self.other_directories.iter();
        let found = others
            .map(|directory| directory.join(name.as_str()))
            .filter(exists)
            .find(|path| !is_link_to(path, &in_fleet_directory) && ignored != Some(path));
        // fleetd does not manage this unit, so even a file in its directory is the machine's own
        let found = found.or(Some(in_fleet_directory).filter(exists))?;
        Some(found.display().to_string())
    }
}

/// Returns the template whose instances systemd puts into a slice: `getty@.service` for
/// `system-getty.slice`.
fn template_of_slice(name: &UnitName) -> Option<UnitName> {
    let prefix = name
        .as_str()
        .strip_prefix("system-")?
        .strip_suffix(".slice")?;
    UnitName::parse(&format!("{}@.service", prefix.replace(r"\x2d", "-"))).ok()
}

/// Whether fleetd has made this link, because systemd does not look into its directory.
fn is_link_to(link: &Path, file: &Path) -> bool {
    fs::read_link(link).is_ok_and(|destination| destination == file)
}
