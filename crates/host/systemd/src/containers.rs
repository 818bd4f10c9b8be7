//! Tells which unit owns a [container](model::container) of Docker or podman.
//!
//! The ID in the name of the control group `docker-ID.scope` leads to the engine's files of that
//! container, and the mark in those to web.service.

mod engine_files;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use model::container::{Container, Engine, OWNERS_DIRECTORY};

use self::engine_files::{EngineFiles, is_id};

/// The units that run containers.
#[derive(Debug, Default)]
pub struct ContainerUnits {
    /// For each unit, the IDs of the containers that it owns without a mark.
    units: BTreeMap<String, BTreeSet<String>>,
    files: EngineFiles,
    has_earlier_runs: bool,
}

impl ContainerUnits {
    /// Reads which of the selected units of this machine run containers.
    pub fn of(is_selected: impl Fn(&str) -> bool) -> ContainerUnits {
        ContainerUnits::below("/".as_ref(), is_selected)
    }

    pub(crate) fn below(root: &Path, is_selected: impl Fn(&str) -> bool) -> ContainerUnits {
        let names = |directory: PathBuf| {
            os::file::entries(directory).filter_map(|entry| entry.file_name().into_string().ok())
        };
        let owners = root.join("run/fleet").join(OWNERS_DIRECTORY);
        let selected = names(owners.clone()).filter(|unit| is_selected(unit));
        let units = selected.map(|unit| (unit.clone(), names(owners.join(unit)).collect()));
        ContainerUnits {
            units: units.collect(),
            files: EngineFiles::below(root),
            has_earlier_runs: false,
        }
    }

    /// Includes the containers that earlier runs of a job have left.
    #[must_use]
    pub fn with_earlier_runs(self) -> ContainerUnits {
        ContainerUnits {
            has_earlier_runs: true,
            ..self
        }
    }

    /// Whether none of the units runs containers.
    pub fn is_empty(&self) -> bool {
        self.units.is_empty()
    }

    /// Returns the container whose control group has this name, and its unit. The name is
    /// `libpod-ID.scope`, `docker-ID.scope`, or Docker's bare ID.
    pub fn find_group(&self, name: &str) -> Option<(Container, &str)> {
        if self.is_empty() {
            return None;
        }
        let container = container_of_group(name)?;
        self.owner(&container).map(|unit| (container, unit))
    }

    /// Returns the unit for whose container Docker publishes a port of the machine. Of several, it is the
    /// one that has changed last.
    pub fn publisher(&self, port: u16) -> Option<&str> {
        let publishers = self
            .owned(Engine::Docker)
            .filter(|(it, _)| self.files.publishes(it, port));
        let with_times = publishers.filter_map(|(container, unit)| {
            let metadata = self.files.directory(&container)?.metadata().ok()?;
            Some((metadata.modified().ok()?, unit))
        });
        with_times.max().map(|(_, unit)| unit)
    }

    /// Returns the containers of the units that were created with `--rm`, and still exist.
    pub fn temporary(&self) -> BTreeSet<Container> {
        let all = [Engine::Docker, Engine::Podman]
            .into_iter()
            .flat_map(|it| self.owned(it));
        all.map(|(container, _)| container)
            .filter(|it| self.files.is_temporary(it))
            .collect()
    }

    /// Returns the container that has a name now, by its ID.
    pub fn resolve(&self, named: &Container) -> Option<Container> {
        self.files.find(named)
    }

    /// Returns the ID of a unit's present run; none if the unit is down.
    pub fn invocation(&self, unit: &str) -> Option<String> {
        let link = self
            .files
            .root
            .join(format!("run/systemd/units/invocation:{unit}"));
        fs::read_link(link)
            .ok()?
            .into_os_string()
            .into_string()
            .ok()
    }

    fn owned(&self, engine: Engine) -> impl Iterator<Item = (Container, &str)> {
        let all = (!self.is_empty())
            .then(|| self.files.all(engine))
            .into_iter()
            .flatten();
        all.filter_map(|container| self.owner(&container).map(|unit| (container, unit)))
    }

    fn owner(&self, container: &Container) -> Option<&str> {
        let mut units = self.units.iter();
        if let Some((unit, _)) = units.find(|(_, ids)| ids.contains(container.name())) {
            return Some(unit);
        }
        let mark = self.files.mark(container)?;
        let [name, kind, run] = Vec::from_iter(mark.split('/'))[..] else {
            return None;
        };
        // a shell removes the backslashes from a name such as `a\x2db.service`
        let is_named = |unit: &&String| *unit == name || unit.replace('\\', "") == name;
        let unit = self.units.keys().find(is_named)?;
        let is_current = || self.invocation(unit).is_some_and(|it| it == run);
        let is_owned = kind != "job" || self.has_earlier_runs || is_current();
        (is_owned && !self.files.image_has_mark(container, &mark)).then_some(unit)
    }
}

pub(crate) fn container_of_group(name: &str) -> Option<Container> {
    let name = name.strip_suffix(".scope").unwrap_or(name);
    let (engine, id) = match name.strip_prefix("libpod-") {
        Some(id) => (Engine::Podman, id),
        None => (Engine::Docker, name.strip_prefix("docker-").unwrap_or(name)),
    };
    Container::new(engine, id).filter(|_| is_id(id))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_unit_owns_a_container_by_its_mark_and_a_job_only_during_its_run() {
        let root = tempfile::tempdir().unwrap();
        let directory = |path: &str| {
            fs::create_dir_all(root.path().join(path)).unwrap();
            root.path().join(path)
        };
        let owner = |letter: &str, mark: &str| {
            let id = letter.repeat(64);
            let text = format!(r#"{{"Image": "sha256:{id}", "Config": {{"Env": ["{mark}"]}}}}"#);
            let files = directory(&format!("var/lib/docker/containers/{id}"));
            fs::write(files.join("config.v2.json"), text).unwrap();
            let units = ContainerUnits::below(root.path(), |_| true);
            units
                .find_group(&format!("docker-{id}.scope"))
                .map(|(_, unit)| unit.to_owned())
        };
        let owned = directory("run/fleet/container-owners/web.service");
        fs::write(owned.join("e".repeat(64)), "").unwrap();
        let link = directory("run/systemd/units").join("invocation:web.service");
        std::os::unix::fs::symlink("now", link).unwrap();
        let web = Some("web.service".to_owned());
        assert_eq!(
            owner("a", "FLEET_CONTAINER_OWNER=web.service/service/earlier"),
            web
        );
        assert_eq!(owner("b", "FLEET_CONTAINER_OWNER=web.service/job/now"), web);
        assert_eq!(
            owner("c", "FLEET_CONTAINER_OWNER=web.service/job/earlier"),
            None
        );
        assert_eq!(owner("d", "NAME=web.service"), None);
        let images = directory("var/lib/docker/image/overlay2/imagedb/content/sha256");
        let committed = "FLEET_CONTAINER_OWNER=web.service/service/old";
        fs::write(images.join("f".repeat(64)), format!(r#"["{committed}"]"#)).unwrap();
        assert_eq!(owner("f", committed), None);
        assert_eq!(
            owner("f", "FLEET_CONTAINER_OWNER=web.service/service/now"),
            web
        );
        assert_eq!(owner("e", "ADOPTED=yes"), web);
    }
}
