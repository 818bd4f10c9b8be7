//! What the files of Docker and podman say about their containers. No engine is asked: the guard must
//! find a container even if dockerd hangs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use model::container::{Container, Engine, MARK};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Where the Docker of Ubuntu's snap has its data.
const SNAP_DATA: &str = "/var/snap/docker/common/var-lib-docker";

/// The files of both engines. Each has a directory for every container, named by its ID.
#[derive(Debug, Default)]
pub(super) struct EngineFiles {
    /// The directory that has `etc`, `run` and `var`.
    pub(super) root: PathBuf,
    docker_directories: OnceLock<Vec<PathBuf>>,
    podman_directories: OnceLock<Vec<PathBuf>>,
}

/// An entry of podman's `containers.json`.
#[derive(Deserialize)]
struct PodmanEntry {
    id: String,
    #[serde(default)]
    image: String,
    #[serde(default)]
    names: Vec<String>,
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl EngineFiles {
    pub(super) fn below(root: &Path) -> EngineFiles {
        EngineFiles {
            root: root.to_owned(),
            ..EngineFiles::default()
        }
    }

    /// Returns all containers of an engine by their IDs, whether they run or not.
    pub(super) fn all(&self, engine: Engine) -> impl Iterator<Item = Container> {
        let entries = self.directories(engine).iter().flat_map(os::file::entries);
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names
            .filter(|name| is_id(name))
            .filter_map(move |id| Container::new(engine, &id))
    }

    /// Returns the value of a container's [mark](MARK).
    pub(super) fn mark(&self, container: &Container) -> Option<String> {
        let (file, pointer) = match container.engine {
            Engine::Docker => ("config.v2.json", "/Config/Env"),
            Engine::Podman => ("userdata/config.json", "/process/env"),
        };
        let settings = self.read(container, file)?;
        let variables = settings.pointer(pointer)?.as_array()?.iter();
        let mut values =
            variables.filter_map(|it| it.as_str()?.strip_prefix(MARK)?.strip_prefix('='));
        values.next_back().map(str::to_owned)
    }

    /// Whether the container was created with `--rm`.
    pub(super) fn is_temporary(&self, container: &Container) -> bool {
        match container.engine {
            Engine::Docker => self
                .read(container, "hostconfig.json")
                .is_some_and(|it| it["AutoRemove"] == true),
            Engine::Podman => self
                .read(container, "userdata/config.json")
                .is_some_and(|it| it["annotations"]["io.podman.annotations.autoremove"] == "TRUE"),
        }
    }

    /// Returns the container with a name, by its ID. podman may be installed as `docker`.
    pub(super) fn find(&self, named: &Container) -> Option<Container> {
        let of_docker = self.all(Engine::Docker).find(|container| {
            let settings = self.read(container, "config.v2.json").unwrap_or_default();
            named.engine == Engine::Docker && settings["Name"] == format!("/{}", named.name())
        });
        of_docker.or_else(|| {
            let entry = self
                .podman_entries()
                .find(|entry| entry.names.iter().any(|name| name == named.name()))?;
            Container::new(Engine::Podman, &entry.id)
        })
    }

    /// Whether a container has its mark from its image, as after `docker commit`.
    pub(super) fn image_has_mark(&self, container: &Container, mark: &str) -> bool {
        let files = || -> Option<Vec<PathBuf>> {
            let directory = self.directory(container)?;
            let data = directory.parent()?.parent()?;
            Some(match container.engine {
                Engine::Docker => {
                    let settings = self.read(container, "config.v2.json")?;
                    let image = settings["Image"].as_str()?.replace(':', "/");
                    let drivers = os::file::entries(data.join("image"));
                    drivers
                        .map(|it| it.path().join("imagedb/content").join(&image))
                        .collect()
                }
                Engine::Podman => {
                    let image = self
                        .podman_entries()
                        .find(|it| it.id == container.name())?
                        .image;
                    let images = os::file::entries(data).map(|it| it.path().join(&image));
                    let images = images.filter(|_| is_id(&image));
                    images
                        .flat_map(os::file::entries)
                        .map(|it| it.path())
                        .collect()
                }
            })
        };
        let assignment = format!("\"{MARK}={mark}\"");
        let mut texts = files().into_iter().flatten().flat_map(fs::read_to_string);
        texts.any(|text| text.contains(&assignment))
    }

    /// The containers that were started with `--rm` are in the second list.
    fn podman_entries(&self) -> impl Iterator<Item = PodmanEntry> {
        let lists = self
            .directories(Engine::Podman)
            .iter()
            .flat_map(|directory| {
                ["containers.json", "volatile-containers.json"].map(|list| directory.join(list))
            });
        lists
            .filter_map(|list| read_json::<Vec<PodmanEntry>>(&list))
            .flatten()
    }

    /// Whether a container of Docker publishes a port of the machine.
    pub(super) fn publishes(&self, container: &Container, port: u16) -> bool {
        let [settings, state] = ["hostconfig.json", "config.v2.json"]
            .map(|file| self.read(container, file).unwrap_or_default());
        // only the state has the ports that Docker has chosen
        let tables = [
            &settings["PortBindings"],
            &state["NetworkSettings"]["Ports"],
        ];
        let lists = tables
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|table| table.values());
        let mut bindings = lists.filter_map(Value::as_array).flatten();
        bindings.any(|binding| binding["HostPort"] == *port.to_string())
    }

    /// Returns the directory of a container.
    pub(super) fn directory(&self, container: &Container) -> Option<PathBuf> {
        self.paths(container).find(|path| path.exists())
    }

    fn read(&self, container: &Container, file: &str) -> Option<Value> {
        self.paths(container)
            .find_map(|path| read_json(&path.join(file)))
    }

    fn paths(&self, container: &Container) -> impl Iterator<Item = PathBuf> {
        self.directories(container.engine)
            .iter()
            .map(|it| it.join(container.name()))
    }

    fn directories(&self, engine: Engine) -> &[PathBuf] {
        match engine {
            Engine::Docker => self
                .docker_directories
                .get_or_init(|| self.find_docker_directories()),
            Engine::Podman => self
                .podman_directories
                .get_or_init(|| self.find_podman_directories()),
        }
    }

    /// With `userns-remap`, Docker has its containers in `UID.GID/containers`.
    fn find_docker_directories(&self) -> Vec<PathBuf> {
        let data = self.docker_data();
        let remapped = os::file::entries(data.clone())
            .map(|entry| entry.path())
            .filter(|path| path.extension().is_some());
        [data]
            .into_iter()
            .chain(remapped)
            .map(|path| path.join("containers"))
            .collect()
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

    /// podman has a directory `DRIVER-containers` below both `graphroot` and `runroot`.
    fn find_podman_directories(&self) -> Vec<PathBuf> {
        let settings = fs::read_to_string(self.root.join("etc/containers/storage.conf"));
        let settings = settings.unwrap_or_default();
        let configured = settings.lines().filter_map(|line| {
            let (key, value) = line.split_once('=')?;
            let is_directory = ["graphroot", "runroot"].contains(&key.trim());
            value.split('"').nth(1).filter(|_| is_directory)
        });
        let usual = ["/var/lib/containers/storage", "/run/containers/storage"];
        let directories = configured.chain(usual).map(|path| self.below_root(path));
        let paths = directories.flat_map(os::file::entries).map(|it| it.path());
        paths
            .filter(|path| path.to_string_lossy().ends_with("-containers"))
            .collect()
    }

    fn below_root(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}
