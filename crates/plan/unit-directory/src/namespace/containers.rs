//! Adds the prefix of a namespace to the names of containers, pods, volumes, networks and built
//! images.
//!
//! To *translate* a value is to prefix the names in it that the namespace defines. In `staging`,
//! `Volume=data:/srv` becomes `Volume=staging--data:/srv`, while `Network=host` stays as it is.

use std::collections::BTreeSet;

use quadlet::{Quadlet, QuadletKind, QuadletName};
use unitfile::{UnitName, UnitOption, expand_specifiers};

use super::Scope;

/// Begins the name that podman derives from the name of a Quadlet.
const DERIVED: &str = "systemd-";

/// What the Quadlets of a namespace are called in podman.
#[derive(Debug, Clone, Default)]
pub(super) struct PodmanNames {
    /// Containers and pods.
    pub(super) containers: BTreeSet<String>,
    pub(super) volumes: BTreeSet<String>,
    networks: BTreeSet<String>,
    /// Without their tags.
    images: BTreeSet<String>,
}

impl PodmanNames {
    pub(super) fn add(&mut self, unit: &UnitName, quadlet: &Quadlet) {
        let name = quadlet.podman_name();
        let names = [expand_specifiers(&name, unit), name];
        match quadlet.kind() {
            QuadletKind::Container | QuadletKind::Pod => self.containers.extend(names),
            QuadletKind::Volume => self.volumes.extend(names),
            QuadletKind::Network => self.networks.extend(names),
            QuadletKind::Build => {
                let tags = quadlet.values("ImageTag").into_iter();
                self.images.extend(tags.map(repository));
            }
            QuadletKind::Image | QuadletKind::Kube => {}
        }
        let mounts = quadlet.mounts().into_iter();
        self.volumes
            .extend(mounts.filter_map(|mount| match mount.source {
                quadlet::MountSource::Volume(name) => Some(name),
                _ => None,
            }));
    }
}

/// The name of an image without its tag, and without the registry of local images.
fn repository(image: &str) -> String {
    let image = image.strip_prefix("localhost/").unwrap_or(image);
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name.to_owned(),
        _ => image.to_owned(),
    }
}

impl Scope {
    /// Translates an option of a Quadlet's own section. Paths inside the container stay as they are.
    pub(super) fn podman_value(&self, option: &UnitOption) -> String {
        let value = option.value.trim_matches('"');
        let translated = match option.name.as_str() {
            "ContainerName" | "PodName" | "VolumeName" | "NetworkName" => {
                self.prefixed_podman_name(value)
            }
            "ServiceName" => self.prefixed(value),
            "Pod" => self.prefixed_if(self.is_unit_of_namespace(value), value),
            "Image" | "ImageTag" if option.section != "Image" => self.translate_image(value),
            "Network" => self.translate_network(value),
            "EnvironmentFile" | "Device" | "Rootfs" => self.translate_paths(value),
            "Volume" => match value.split_once(':') {
                Some((source, rest)) => format!("{}:{rest}", self.translate_mount_source(source)),
                None => value.to_owned(),
            },
            "Mount" => self.translate_mount(value),
            _ => return option.value.clone(),
        };
        option.value.replacen(value, &translated, 1)
    }

    /// Translates `QuadletUses=FILE SERVICE NAME`.
    pub(super) fn used_quadlet(&self, value: &str) -> String {
        let words = Vec::from_iter(value.split_whitespace());
        let [file, service, name] = words.as_slice() else {
            return value.to_owned();
        };
        let name = match QuadletName::parse(file).filter(|_| self.is_unit_of_namespace(file)) {
            None => return value.to_owned(),
            Some(source) if source.kind == QuadletKind::Image => (*name).to_owned(),
            Some(source) if source.kind == QuadletKind::Build => self.translate_image(name),
            Some(_) => self.prefixed_podman_name(name),
        };
        format!("{} {} {name}", self.prefixed(file), self.prefixed(service))
    }

    /// Adds the prefix to a name in podman. `db` becomes `staging--db`, but `systemd-db` becomes
    /// `systemd-staging--db`, as podman would derive it from the renamed Quadlet.
    pub(super) fn prefixed_podman_name(&self, name: &str) -> String {
        match name.strip_prefix(DERIVED) {
            Some(stem) => format!("{DERIVED}{}", self.prefixed(stem)),
            None => self.prefixed(name),
        }
    }

    fn translate_image(&self, image: &str) -> String {
        if self.podman.images.contains(&repository(image)) {
            let (path, name) = image.split_at(image.rfind('/').map_or(0, |slash| slash + 1));
            format!("{path}{}", self.prefixed(name))
        } else {
            self.prefixed_if(self.units.contains(image), image)
        }
    }

    fn translate_network(&self, value: &str) -> String {
        let (name, options) = value.split_at(value.find(':').unwrap_or(value.len()));
        let container = options.strip_prefix(':').filter(|_| name == "container");
        match container {
            Some(container) if self.podman.containers.contains(container) => {
                format!("container:{}", self.prefixed_podman_name(container))
            }
            None if self.podman.networks.contains(name) => {
                self.prefixed_podman_name(name) + options
            }
            _ => self.prefixed_if(self.is_unit_of_namespace(name), name) + options,
        }
    }

    fn translate_mount(&self, value: &str) -> String {
        let is_image = value.split(',').any(|field| field == "type=image");
        let fields = value.split(',').map(|field| match field.split_once('=') {
            Some((key @ ("source" | "src"), source)) if is_image => {
                format!("{key}={}", self.translate_image(source))
            }
            Some((key @ ("source" | "src"), source)) => {
                format!("{key}={}", self.translate_mount_source(source))
            }
            _ => field.to_owned(),
        });
        Vec::from_iter(fields).join(",")
    }

    fn translate_mount_source(&self, source: &str) -> String {
        if self.podman.volumes.contains(source) {
            self.prefixed_podman_name(source)
        } else if self.is_unit_of_namespace(source) {
            self.prefixed(source)
        } else {
            self.translate_paths(source)
        }
    }
}
