//! What the unit files on this machine require in `[X-Fleet]`.

use std::collections::BTreeSet;
use std::fs;

use fleet::requirements::JobWait;
use fleet::run::activated_unit;
use fleet::{Requirements, requirements};
use unitfile::{UnitFile, UnitName, expand_specifiers};

use super::UnitFiles;

/// The options of `[Unit]` that name units which systemd starts together with a unit.
const STARTED_TOGETHER: [&str; 4] = ["Requires", "BindsTo", "Wants", "Upholds"];

impl UnitFiles {
    /// Returns a unit's requirements; the default if it has none.
    pub(crate) fn requirements(&self, name: &UnitName) -> Requirements {
        self.file_with_requirements(name)
            .map(|(_, requirements)| requirements)
            .unwrap_or_default()
    }

    /// Returns a unit's file if the unit is fenced (`Fence=yes`).
    pub(crate) fn fenced_file(&self, name: &UnitName) -> Option<UnitFile> {
        let (file, requirements) = self.file_with_requirements(name)?;
        requirements.fence.then_some(file)
    }

    /// Returns how long the running unit may continue before it is replaced or moved; none if it is no
    /// job. `has_timer`: it is among the [`timer_jobs`](Self::timer_jobs).
    pub(crate) fn job_wait(&self, name: &UnitName, has_timer: bool) -> Option<JobWait> {
        if name.suffix() != "service" {
            return None;
        }
        let by_timer = has_timer && !self.marked_phase(name).is_launched();
        JobWait::from_unit_file(name, &self.read(name)?, by_timer)
    }

    /// Returns the units that the timers among `units` start.
    pub(crate) fn timer_jobs<'a>(
        &self,
        units: impl IntoIterator<Item = &'a UnitName>,
    ) -> BTreeSet<UnitName> {
        let timers = units.into_iter().filter(|name| name.suffix() == "timer");
        timers
            .filter_map(|timer| self.activated_unit(timer))
            .collect()
    }

    /// Returns the units that systemd starts together with a unit.
    pub(crate) fn dependencies(&self, name: &UnitName) -> Vec<UnitName> {
        let text = fs::read_to_string(self.path(name)).unwrap_or_default();
        // parsing all files would be expensive
        if !STARTED_TOGETHER.iter().any(|option| text.contains(option)) {
            return Vec::new();
        }
        let file = UnitFile::from_canonical(&text).unwrap_or_default();
        let lines = STARTED_TOGETHER
            .iter()
            .flat_map(|option| file.values("Unit", option));
        let names = lines.flat_map(str::split_whitespace);
        names
            .filter_map(|unit| UnitName::parse(&expand_specifiers(unit, name)).ok())
            .collect()
    }

    /// Returns the cluster's units on this machine whose stop stops a unit, directly or through others.
    pub(crate) fn stop_dependencies(&self, name: &UnitName) -> BTreeSet<UnitName> {
        let mut found = BTreeSet::new();
        let mut open = vec![name.clone()];
        while let Some(unit) = open.pop() {
            let file = self.read(&unit).unwrap_or_default();
            let names = requirements::stop_dependencies(&unit, &file);
            let names = names.iter().filter_map(|name| UnitName::parse(name).ok());
            open.extend(names.filter(|name| self.is_managed(name) && found.insert(name.clone())));
        }
        found
    }

    /// Returns the unit that a socket, timer or path unit starts.
    pub(crate) fn activated_unit(&self, name: &UnitName) -> Option<UnitName> {
        activated_unit(name, &self.read(name)?)
    }

    fn read(&self, name: &UnitName) -> Option<UnitFile> {
        UnitFile::parse(&fs::read(self.path(name)).ok()?).ok()
    }

    pub(super) fn file_with_requirements(
        &self,
        name: &UnitName,
    ) -> Option<(UnitFile, Requirements)> {
        self.file_with(name, requirements::SECTION)
    }

    /// Whether a unit is a job (`Type=oneshot`).
    pub(crate) fn is_job(&self, name: &UnitName) -> bool {
        let file = self.file_with(name, "oneshot");
        file.is_some_and(|(_, requirements)| requirements.is_job)
    }

    /// Returns a unit's file if it contains `word`. Parsing all files would be expensive.
    pub(crate) fn file_with(
        &self,
        name: &UnitName,
        word: &str,
    ) -> Option<(UnitFile, Requirements)> {
        let text = fs::read_to_string(self.path(name)).ok()?;
        if !text.contains(word) {
            return None;
        }
        let file = UnitFile::from_canonical(&text).ok()?;
        let requirements = Requirements::from_unit_file(name, &file);
        Some((file, requirements))
    }
}
