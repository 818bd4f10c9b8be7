//! Tells whether a unit declares a resource with a dedicated option, such as `ContainerName=`.
//!
//! Sharing a resource can be forbidden only if both units declare it. Release 1.3.0 accepts other
//! ways to share one, such as a mount in `PodmanArgs=`, so those get only a warning.

use std::collections::BTreeSet;

use quadlet::{Invocation, MountSource, Quadlet, QuadletKind};
use unitfile::UnitFile;

use super::footprint::Footprint;
use super::resource::Resource;
use super::tenant::{Tenant, Use};

/// The options of systemd and of `[X-Fleet]` that declare a path.
const PATH_OPTIONS: &str = "BindPaths ListenDatagram ListenFIFO ListenSequentialPacket ListenStream PIDFile \
    ReadWritePaths StandardError StandardOutput VolumePath";

impl Use<'_> {
    pub(super) fn is_declared(self) -> bool {
        let Tenant {
            name: unit, file, ..
        } = self.unit;
        let expand = |text: &str| unitfile::expand_specifiers(text, unit);
        let quadlet = Quadlet::of(file);
        let is_named = |kind, name: &str| {
            quadlet.as_ref().is_some_and(|quadlet| {
                quadlet.kind() == kind && expand(&quadlet.podman_name()) == name
            })
        };
        match self.resource {
            Resource::Manifest(_) => true,
            Resource::Port { number, .. } => self
                .unit
                .requirements()
                .ports
                .iter()
                .any(|port| port.number == *number),
            Resource::Host { name, .. } => {
                let mut aliases = quadlet
                    .iter()
                    .flat_map(|quadlet| quadlet.words("NetworkAlias"));
                aliases.any(|alias| expand(&alias).eq_ignore_ascii_case(name))
            }
            Resource::Container(name) => {
                let starts_it = |command: &str| {
                    Invocation::in_command(&expand(command))
                        .iter()
                        .any(|run| run.values("--name").any(|declared| declared == name))
                };
                is_named(QuadletKind::Container, name)
                    || file.values("Service", "ExecStart").any(starts_it)
            }
            Resource::Volume(name) if is_named(QuadletKind::Volume, name) => true,
            Resource::Volume(_) | Resource::Path(_) => {
                let mut mounted = quadlet
                    .iter()
                    .flat_map(Quadlet::mounts)
                    .filter_map(|mount| match mount.source {
                        MountSource::Volume(name) => Some(Resource::Volume(expand(&name))),
                        MountSource::Path(path) => Resource::path(&expand(&path)),
                        _ => None,
                    });
                mounted.any(|resource| resource == *self.resource)
                    || declared_paths(self.unit).contains(self.resource)
            }
            _ => false,
        }
    }
}

fn declared_paths(unit: &Tenant<'_>) -> BTreeSet<Resource> {
    let mut options = unit.file.read_options().to_vec();
    options.retain(|option| PATH_OPTIONS.split(' ').any(|name| name == option.name));
    let footprint = UnitFile::from_options(options).map(|file| Footprint::of(unit.name, &file));
    footprint.unwrap_or_default().claims().cloned().collect()
}
