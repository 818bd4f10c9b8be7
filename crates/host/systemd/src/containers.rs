//! Finds the control groups and the ports of the containers that ordinary services run.
//!
//! Two lookups lead from the control group `docker-ID.scope` to web.service. The files of the
//! engine, Docker or podman, give the container's name for the ID. A symbolic link that the agent
//! has made below `/run/fleet` gives the unit for that name. No engine is asked: the guard must
//! find a container even if dockerd hangs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use model::container::{Container, Engine, OWNERS_DIRECTORY};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Where the Docker of Ubuntu's snap has its data.
const SNAP_DATA: &str = "/var/snap/docker/common/var-lib-docker";

/// The units of containers.
#[derive(Debug, Default)]
pub struct ContainerUnits {
    units: BTreeMap<Container, String>,
    /// The directory that has `etc`, `run` and `var`.
    root: PathBuf,
    docker_directories: OnceLock<Vec<PathBuf>>,
}

/// The part of Docker's `config.v2.json` that has the name.
#[derive(Deserialize)]
struct DockerConfiguration {
    #[serde(rename = "Name")]
    name: String,
}

/// An entry of podman's `containers.json`.
#[derive(Deserialize)]
struct PodmanEntry {
    id: String,
    #[serde(default)]
    names: Vec<String>,
}

impl ContainerUnits {
    /// Reads which containers the selected units of this machine have.
    pub fn of(is_selected: impl Fn(&str) -> bool) -> ContainerUnits {
        ContainerUnits::below("/".as_ref(), is_selected)
    }

    pub(crate) fn below(root: &Path, is_selected: impl Fn(&str) -> bool) -> ContainerUnits {
        let links = os::file::entries(root.join("run/fleet").join(OWNERS_DIRECTORY));
        let units = links.filter_map(|link| {
            let container = Container::parse(link.file_name().to_str()?)?;
            let unit = fs::read_link(link.path()).ok()?.to_str()?.to_owned();
            is_selected(&unit).then_some((container, unit))
        });
        ContainerUnits {
            units: units.collect(),
            root: root.to_owned(),
            docker_directories: OnceLock::new(),
        }
    }

    /// Whether none of the units has a container.
    pub fn is_empty(&self) -> bool {
        self.units.is_empty()
    }

    /// Returns the container whose control group has this name, and its unit. The name is
    /// `libpod-ID.scope`, `docker-ID.scope`, or Docker's bare ID.
    pub fn find_group(&self, name: &str) -> Option<(&Container, &str)> {
        if self.is_empty() {
            return None;
        }
        let name = name.strip_suffix(".scope").unwrap_or(name);
        let (engine, id) = match name.strip_prefix("libpod-") {
            Some(id) => (Engine::Podman, id),
            None => (Engine::Docker, name.strip_prefix("docker-").unwrap_or(name)),
        };
        let is_container_id = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_container_id {
            return None;
        }
        let container = match engine {
            Engine::Docker => self
                .docker_directories()
                .find_map(|directory| docker_container(&directory.join(id))),
            Engine::Podman => self.podman_container(id),
        };
        let container = container?;
        // podman may be installed as `docker`
        let as_docker = || {
            self.units
                .get_key_value(&Container::new(Engine::Docker, container.name())?)
        };
        let (container, unit) = self.units.get_key_value(&container).or_else(as_docker)?;
        Some((container, unit))
    }

    /// Returns the unit for whose container Docker publishes a port of the machine. Of several, it is the
    /// one that has changed last.
    pub fn publisher(&self, port: u16) -> Option<&str> {
        if self.is_empty() {
            return None;
        }
        let port = port.to_string();
        let publishers = self
            .docker_directories()
            .flat_map(os::file::entries)
            .filter_map(|entry| {
                let unit = self.units.get(&docker_container(&entry.path())?)?;
                if !docker_publishes(&entry.path(), &port)? {
                    return None;
                }
                let modified = entry.metadata().ok()?.modified().ok()?;
                Some((modified, unit.as_str()))
            });
        publishers.max().map(|(_, unit)| unit)
    }

    /// The directories in which Docker has a directory for each container. With `userns-remap`, that
    /// is `UID.GID/containers`.
    fn docker_directories(&self) -> impl Iterator<Item = &PathBuf> {
        let find = || {
            let data = self.docker_data();
            let remapped = os::file::entries(data.clone())
                .map(|entry| entry.path())
                .filter(|path| path.extension().is_some());
            [data]
                .into_iter()
                .chain(remapped)
                .map(|path| path.join("containers"))
                .collect()
        };
        self.docker_directories.get_or_init(find).iter()
    }

    fn docker_data(&self) -> PathBuf {
        let configured = || {
            let settings: Value = read_json(&self.root.join("etc/docker/daemon.json"))?;
            settings["data-root"].as_str().map(str::to_owned)
        };
        let data = self.data_root_of_dockerd().or_else(configured);
        let of_snap = Some(SNAP_DATA).filter(|path| self.below_root(path).exists());
        let data = data.as_deref().or(of_snap).unwrap_or("/var/lib/docker");
        self.below_root(data)
    }

    fn data_root_of_dockerd(&self) -> Option<String> {
        let pid = fs::read_to_string(self.root.join("run/docker.pid")).ok()?;
        let line =
            fs::read_to_string(self.root.join(format!("proc/{}/cmdline", pid.trim()))).ok()?;
        let mut words = line
            .split(['\0', '='])
            .skip_while(|it| *it != "--data-root");
        words.nth(1).map(str::to_owned)
    }

    /// Looks up an ID in podman's lists of containers. Those started with `--rm` are in
    /// `volatile-containers.json`, below either `graphroot` or `runroot`.
    fn podman_container(&self, id: &str) -> Option<Container> {
        let settings = fs::read_to_string(self.root.join("etc/containers/storage.conf"));
        let settings = settings.unwrap_or_default();
        let configured = settings.lines().filter_map(|line| {
            let (key, value) = line.split_once('=')?;
            let is_directory = ["graphroot", "runroot"].contains(&key.trim());
            value.split('"').nth(1).filter(|_| is_directory)
        });
        let usual = ["/var/lib/containers/storage", "/run/containers/storage"];
        let directories = configured.chain(usual).map(|path| self.below_root(path));
        let of_drivers = directories.flat_map(os::file::entries).map(|it| it.path());
        let lists = of_drivers.flat_map(|it| {
            ["containers.json", "volatile-containers.json"].map(|list| it.join(list))
        });
        let mut entries = lists
            .filter_map(|list| read_json::<Vec<PodmanEntry>>(&list))
            .flatten();
        let entry = entries.find(|entry| entry.id == id)?;
        Container::new(Engine::Podman, entry.names.first()?)
    }

    fn below_root(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }
}

fn docker_container(directory: &Path) -> Option<Container> {
    let configuration: DockerConfiguration = read_json(&directory.join("config.v2.json"))?;
    Container::new(Engine::Docker, configuration.name.trim_start_matches('/'))
}

/// Whether the container with this directory publishes a port; none if its files are unreadable.
fn docker_publishes(directory: &Path, port: &str) -> Option<bool> {
    let settings: Value = read_json(&directory.join("hostconfig.json"))?;
    // only the state has the ports that Docker has chosen
    let state: Value = read_json(&directory.join("config.v2.json"))?;
    let tables = [
        &settings["PortBindings"],
        &state["NetworkSettings"]["Ports"],
    ];
    let lists = tables
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|table| table.values());
    let mut bindings = lists.filter_map(Value::as_array).flatten();
    Some(bindings.any(|binding| binding["HostPort"] == *port))
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}
