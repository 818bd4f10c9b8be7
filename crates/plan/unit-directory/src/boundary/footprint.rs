//! Collects a unit's *footprint*: the paths, ports and names that it uses in systemd and podman.

use std::collections::{BTreeMap, BTreeSet};

use model::Requirements;
use model::files::words;
use quadlet::{Invocation, Mount, MountSource, NETWORK_MODES, Quadlet, QuadletKind};
use unitfile::{UnitFile, UnitName, UnitOption};

use super::resource::Resource;
use crate::namespace::directory_root;

/// The beginnings of the names of disks in `/dev`. Other devices may serve several programs.
const DISKS: &str = "disk/ dm- loop mapper/ md mmcblk nbd nvme rbd sd vd xvd zvol/";

/// How a unit uses a resource, from the weakest use to the strongest. A footprint keeps the
/// strongest use of each resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    /// The unit's file does not mention the name, but its image may have it built in.
    MayName,
    /// The unit reads the resource, or refers to it.
    Names,
    /// The unit's program is given the resource, and may write to it.
    MayWrite,
    /// The unit creates the resource, writes to it, or answers on it.
    Claims,
}

/// The resources of one unit.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    pub(super) resources: BTreeMap<Resource, Usage>,
    /// The networks in which its containers look up names.
    pub(super) networks: BTreeSet<String>,
    /// Claims that may do no harm: they are brief, only read, or differ between machines.
    pub(super) doubtful: BTreeSet<Resource>,
}

impl Footprint {
    pub(super) fn of(unit: &UnitName, file: &UnitFile) -> Footprint {
        let (mut found, file) = (Footprint::default(), &model::expanded(unit, file));
        found.claim([Resource::Unit(unit.to_string())]);
        file.read_options()
            .iter()
            .for_each(|option| found.add_option(option));
        let Requirements {
            addresses, ports, ..
        } = Requirements::from_unit_file(unit, file);
        found.claim(
            addresses
                .iter()
                .map(|address| Resource::Address(address.ip())),
        );
        // a unit with an address is expected to listen only there
        let ports = ports.iter().filter(|_| addresses.is_empty());
        let is_udp = false;
        found.claim(ports.filter_map(|port| Resource::port(&port.number.to_string(), is_udp)));
        if let Some(quadlet) = Quadlet::of(file) {
            found.add_invocation(quadlet.kind(), &Invocation::of_quadlet(unit, &quadlet));
            if quadlet.kind() == QuadletKind::Kube {
                found.claim([Resource::Manifest(written_name(unit, file).to_owned())]);
            }
        }
        found
    }

    pub(super) fn add(&mut self, usage: Usage, resources: impl IntoIterator<Item = Resource>) {
        for resource in resources {
            if usage == Usage::Claims {
                self.doubtful.remove(&resource);
            }
            let known = self.resources.entry(resource).or_insert(usage);
            *known = usage.max(*known);
        }
    }

    fn claim(&mut self, resources: impl IntoIterator<Item = Resource>) {
        self.add(Usage::Claims, resources);
    }

    /// Runs `find` on an empty footprint, and adds its resources as doubtful. A resource that the
    /// unit already uses at least as strongly stays as it is.
    fn add_doubtful(&mut self, find: impl FnOnce(&mut Footprint)) {
        let mut found = Footprint::default();
        find(&mut found);
        self.networks.extend(found.networks);
        for (resource, usage) in found.resources {
            if self.resources.get(&resource) < Some(&usage) {
                self.resources.insert(resource.clone(), usage);
                self.doubtful.insert(resource);
            }
        }
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = &Resource> {
        self.resources
            .iter()
            .filter(|(_, usage)| **usage == Usage::Claims)
            .map(|(resource, _)| resource)
    }

    fn add_option(
        &mut self,
        UnitOption {
            section,
            name,
            value,
        }: &UnitOption,
    ) {
        if name.starts_with("Exec") && section != "Container" {
            for invocation in Invocation::in_command(value) {
                let add = |footprint: &mut Footprint| {
                    footprint.add_invocation(QuadletKind::Container, &invocation)
                };
                if name == "ExecStart" {
                    add(self)
                } else {
                    self.add_doubtful(add)
                }
            }
            if is_opaque(value) {
                self.add(Usage::MayWrite, [Resource::Command(value.clone())]);
            }
        }
        for word in words(value) {
            let (first, rest) = word.split_once(':').unwrap_or((&word, ""));
            match name.as_str() {
                "Alias" => self.claim([Resource::Unit(word)]),
                "BindPaths"
                | "PIDFile"
                | "ReadWriteDirectories"
                | "ReadWritePaths"
                | "Symlinks" => self.claim(Resource::path(first)),
                "StandardError" | "StandardOutput" => self.claim(Resource::path(rest)),
                "DeviceAllow" => self.add(Usage::MayWrite, Resource::path(first)),
                "VolumePath" => self.add_volume_at(&word),
                _ if name.starts_with("Listen") => {
                    self.claim(
                        Resource::path(&word).or(Resource::port(&word, name == "ListenDatagram")),
                    );
                }
                _ => self.claim(
                    directory_root(name)
                        .and_then(|root| Resource::path(&format!("{root}/{first}"))),
                ),
            }
        }
    }

    fn add_invocation(&mut self, kind: QuadletKind, podman: &Invocation) {
        let name = podman.values("--name").last();
        self.claim(name.map(str::to_owned).and_then(|name| match kind {
            QuadletKind::Container => Some(Resource::Container(name)),
            QuadletKind::Pod => Some(Resource::Pod(name)),
            QuadletKind::Volume => Some(Resource::Volume(name)),
            _ => None,
        }));
        let hosts =
            ["--hostname", "--network-alias", "--ip", "--ip6"].map(|option| podman.values(option));
        let name = name.filter(|_| matches!(kind, QuadletKind::Container | QuadletKind::Pod));
        let hosts = Vec::from_iter(hosts.into_iter().flatten().chain(name));
        for (option, value) in podman.options() {
            let (first, rest) = value.split_once(':').unwrap_or((value, ""));
            match option {
                // such as `--network container:db`
                _ if first == "container" => {
                    self.add(Usage::Names, [Resource::Container(rest.to_owned())])
                }
                "--volumes-from" | "--requires" | "--link" => {
                    self.add(Usage::Names, [Resource::Container(first.to_owned())])
                }
                "--pod" if first == "new" => self.claim([Resource::Pod(rest.to_owned())]),
                "--pod" => self.add(Usage::Names, [Resource::Pod(value.to_owned())]),
                "--network" => first
                    .split(',')
                    .for_each(|network| self.join(network, rest, &hosts)),
                "--subnet" => self.claim([Resource::Subnet(value.to_owned())]),
                "--publish" => self.claim(
                    value
                        .rsplit_once(':')
                        .and_then(|(host, inner)| Resource::port(host, inner.ends_with("/udp"))),
                ),
                "--volume" => {
                    let upper = value
                        .split(',')
                        .filter_map(|option| option.strip_prefix("upperdir="));
                    self.add(Usage::MayWrite, upper.filter_map(Resource::path));
                    self.add_mount(Mount::of_volume(value));
                }
                "--label" if value.starts_with("traefik.") && value.contains(".rule=") => {
                    self.add(Usage::MayWrite, [Resource::Label(value.to_owned())])
                }
                "--device" if rest.rsplit(':').next() == Some("r") => {
                    self.add(Usage::Names, Resource::path(first))
                }
                "--mount" => self.add_mount(Mount::of_mount(value)),
                // with `:O`, writes go to an overlay and leave the directory as it is
                "--rootfs" if rest != "O" => self.add(Usage::MayWrite, Resource::path(first)),
                "--device" => self.add_device(first),
                _ => {}
            }
        }
        self.add_backing(podman);
    }

    /// Joins a network, and claims the container's names in it: those in `options`, such as
    /// `alias=db`, and the `hosts` that it has in every network.
    fn join(&mut self, network: &str, options: &str, hosts: &[&str]) {
        if NETWORK_MODES.contains(&network) {
            return;
        }
        let options = options
            .split(',')
            .filter_map(|option| option.split_once('='));
        let own = options
            .filter(|(key, _)| ["alias", "ip", "ip6"].contains(key))
            .map(|(_, value)| value);
        self.claim(own.chain(hosts.iter().copied()).map(|name| Resource::Host {
            network: network.to_owned(),
            name: name.to_lowercase(),
        }));
        self.networks.insert(network.to_owned());
    }

    fn add_mount(&mut self, mount: Option<Mount>) {
        let Some(mount) = mount else { return };
        let usage = if mount.writes_to_machine() {
            Usage::Claims
        } else if mount.is_writable {
            Usage::MayWrite
        } else {
            Usage::Names
        };
        match mount.source {
            MountSource::Volume(name) if !name.contains(':') => {
                let add = |footprint: &mut Footprint| footprint.claim([Resource::Volume(name)]);
                if mount.is_writable {
                    add(self)
                } else {
                    self.add_doubtful(add)
                }
            }
            MountSource::Path(path) => self.add(usage, Resource::path(&path)),
            _ => {}
        }
    }

    /// Adds the directory, the disk or the network share that has the data of a volume.
    fn add_backing(&mut self, podman: &Invocation) {
        let options = podman
            .values("--opt")
            .chain(podman.values("-o"))
            .flat_map(|list| list.split(','));
        let options =
            Vec::from_iter(options.map(|option| option.strip_prefix("o=").unwrap_or(option)));
        let value = |key: &str| options.iter().find_map(|option| option.strip_prefix(key));
        let Some(device) = value("device=").filter(|device| device.contains(['/', '='])) else {
            return;
        };
        if options.contains(&"ro") {
            self.add(Usage::Names, Resource::path(device));
        } else {
            self.add_volume_at(&format!("{}{device}", value("addr=").unwrap_or_default()));
        }
    }

    fn add_volume_at(&mut self, place: &str) {
        let path = Resource::path(place);
        let name = match &path {
            Some(Resource::Path(path)) => path.display().to_string(),
            _ => place.to_owned(),
        };
        self.claim([Resource::Volume(name)]);
        self.claim(path);
    }

    fn add_device(&mut self, path: &str) {
        let name = path.split_once("/dev/").unwrap_or_default().1;
        let is_disk = DISKS.split(' ').any(|prefix| name.starts_with(prefix));
        self.add(
            if is_disk {
                Usage::Claims
            } else {
                Usage::MayWrite
            },
            Resource::path(path),
        );
    }
}

/// Whether a command has podman or Docker create or connect things that its words do not name.
fn is_opaque(command: &str) -> bool {
    let has_any = |parts: &[&str]| parts.iter().any(|part| command.contains(part));
    has_any(&["podman", "docker"])
        && has_any(&["kube play", "play kube", "compose ", "network connect"])
}

/// The name of a unit without the prefix of its namespace.
pub(super) fn written_name<'a>(unit: &'a UnitName, file: &UnitFile) -> &'a str {
    model::Namespace::of(file).map_or(unit.as_str(), |namespace| namespace.plain(unit.as_str()))
}
