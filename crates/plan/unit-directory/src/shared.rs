//! What the units of a directory would share with those of other sets and namespaces.
//!
//! | both have | in one namespace, or in none | in two namespaces |
//! |---|---|---|
//! | the name of a container | refused if they must share a machine; otherwise a warning | refused |
//! | a volume | a warning | refused |
//! | a `Port=`, or a published port on loopback | | refused if they must share a machine |
//! | a name in a network | | refused |
//! | a path that they write to, a `.kube` | | refused if they are copies of one unit |
//!
//! Only what a unit does not have in the cluster yet is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use api_types::warning::{Warning, WarningKind};
use model::deployment::Content;
use model::files::words;
use model::requirements::stop_dependencies;
use model::{Cluster, DesiredState, Namespace, Requirements, Unit};
use quadlet::{MountSource, Quadlet, QuadletKind, QuadletName};
use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::{DesiredUnit, UnitDirectory};

/// The options with paths that a unit writes to. A part after a colon is a path within the unit.
const WRITTEN_PATHS: [&str; 9] = [
    "BindPaths",
    "ListenDatagram",
    "ListenFIFO",
    "ListenSequentialPacket",
    "ListenStream",
    "PIDFile",
    "ReadWritePaths",
    "StandardError",
    "StandardOutput",
];

/// Directories that all programs of a machine share.
const COMMON_PATHS: [&str; 6] = ["/run", "/tmp", "/var/log", "/var/run", "/var/tmp", "%t"];

/// Something that exists once on a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Container(String),
    Volume(String),
    Alias { network: String, name: String },
    Path(String),
    Port(u16),
    LoopbackPort(SocketAddr),
    Manifest(String),
}

/// What an operator must know before a deployment.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) refusals: Vec<String>,
    pub(crate) warnings: Vec<Warning>,
}

/// A deployment, and the cluster that it changes.
pub(crate) struct Comparison<'a> {
    pub(crate) set: &'a str,
    pub(crate) directory: &'a UnitDirectory,
    pub(crate) units: &'a BTreeMap<UnitName, DesiredUnit>,
    pub(crate) content: &'a Content,
    pub(crate) cluster: &'a Cluster,
    pub(crate) allow_shared: bool,
}

impl Comparison<'_> {
    pub(crate) fn findings(&self) -> Findings {
        let mut findings = Findings::default();
        self.shared_resources(&mut findings);
        findings.refusals.extend(self.removed_networks());
        self.paths_in_credentials(&mut findings);
        findings.warnings.extend(self.outside_dependencies());
        findings.refusals.sort();
        findings.refusals.dedup();
        findings.warnings.sort();
        findings.warnings.dedup();
        findings
    }

    fn shared_resources(&self, findings: &mut Findings) {
        let mut wanted: BTreeMap<Resource, Vec<&DesiredUnit>> = BTreeMap::new();
        for unit in self.units.values().filter(|it| !it.name.is_template()) {
            let present = self.cluster.units.get(&unit.name);
            let present = present.and_then(|it| Some(resources(&it.name, self.file(it)?)));
            for new in resources(&unit.name, &unit.file).difference(&present.unwrap_or_default()) {
                wanted.entry(new.clone()).or_default().push(unit);
            }
        }
        let others = self.others().filter(|_| !wanted.is_empty());
        for (other, file) in others.filter(|(it, _)| it.desired != DesiredState::Inactive) {
            for resource in resources(&other.name, file) {
                for unit in wanted.get(&resource).into_iter().flatten() {
                    self.judge(&resource, unit, (other, file), findings);
                }
            }
        }
    }

    fn judge(
        &self,
        resource: &Resource,
        unit: &DesiredUnit,
        (other, file): (&Unit, &UnitFile),
        findings: &mut Findings,
    ) {
        let of_set = other.set.as_ref().map(|it| format!(" of the set {it:?}"));
        let (name, of_set) = (&unit.name, of_set.unwrap_or_default());
        let both = format!("{name} and {}{of_set} both have {resource}", other.name);
        let is_copy = plain(name, &unit.file) == plain(&other.name, file);
        let is_separate = Namespace::of(&unit.file) != Namespace::of(file);
        match resource {
            Resource::Path(_) | Resource::Manifest(_) if !is_copy => {}
            Resource::Port(_) | Resource::LoopbackPort(_) if !is_separate || !self.must_share_machine(unit, other) => {}
            _ if is_separate && self.allow_shared => {}
            _ if is_separate => findings.refusals.push(format!(
                "{both}, which a namespace does not separate: {}, or accept this with --allow-shared",
                resource.remedy()
            )),
            Resource::Container(_) if self.must_share_machine(unit, other) => {
                let refusal = format!("{both}, and would replace each other's container: rename one");
                findings.refusals.push(refusal);
            }
            Resource::Container(_) => findings.warnings.push(WarningKind::SharedResource.says(format!(
                "{both}; on one machine they replace each other's container: rename one"
            ))),
            Resource::Volume(_) => {
                let warning = WarningKind::SharedResource.says(format!("{both}; on one machine they share its data"));
                findings.warnings.push(warning);
            }
            _ => {}
        }
    }

    fn must_share_machine(&self, unit: &DesiredUnit, other: &Unit) -> bool {
        let (own, machine) = (unit.requirements(), self.cluster.targets.get(&other.name));
        let is_there = |id: &String| machine.is_some_and(|it| it.as_str().starts_with(id));
        let is_anywhere = |it: &Requirements| {
            it.global && it.selector.metadata.is_empty() && it.selector.constraints.is_empty()
        };
        own.machine_id.as_ref().is_some_and(is_there)
            || is_anywhere(&own)
            || other.requirements.as_deref().is_some_and(is_anywhere)
            || (own.machine_id.is_none() && machine.is_some() && self.cluster.machines.len() == 1)
    }

    /// A network that the directory lacks may be another set's, but not one that this deployment removes.
    fn removed_networks(&self) -> impl Iterator<Item = String> {
        let is_removed = |name: &UnitName| {
            let planned = self.content.unit(name.as_str());
            planned.is_some_and(|it| it.action.is_removal())
        };
        self.units.values().filter_map(move |unit| {
            let mut uses = Quadlet::of(&unit.file)?.uses().into_iter();
            let lost =
                uses.find(|it| it.name.kind == QuadletKind::Network && is_removed(&it.service));
            let (name, network) = (&unit.name, lost?.name);
            Some(format!(
                "{name} joins {network}, which the directory no longer has"
            ))
        })
    }

    /// A credential reaches its unit as it is written.
    fn paths_in_credentials(&self, findings: &mut Findings) {
        let Some(scope) = self.directory.scope().filter(|_| !self.allow_shared) else {
            return;
        };
        for (name, value) in &self.directory.credentials {
            if let Some((path, own)) = scope.foreign_path(&String::from_utf8_lossy(value)) {
                findings.refusals.push(format!(
                    "credential {name} names {path}, which is {own} in this namespace: write \
                     {{{{NAME}}}} in its place and set that with --var, or accept this with \
                     --allow-shared"
                ));
            }
        }
    }

    /// A warning for each unit outside the namespace that one of its units requires.
    fn outside_dependencies(&self) -> Vec<Warning> {
        let Some(namespace) = self.directory.scope().map(|it| it.namespace()) else {
            return Vec::new();
        };
        let is_outside = |name: &String| {
            let file = self
                .cluster
                .units
                .get(name.as_str())
                .and_then(|it| self.file(it));
            let is_network =
                |it| QuadletName::of(it).is_some_and(|it| it.kind == QuadletKind::Network);
            file.is_some_and(|it| Namespace::of(it).is_none() && !is_network(it))
        };
        let warnings = self.units.values().flat_map(|unit| {
            let required = stop_dependencies(&unit.name, &unit.file).into_iter();
            required.filter(is_outside).map(move |other| {
                WarningKind::OutsideNamespace.says(format!(
                    "{} requires {other}, which is not in the namespace {namespace}",
                    unit.name
                ))
            })
        });
        warnings.collect()
    }

    /// The units of the cluster that are in no set or in another one, and stay there.
    fn others(&self) -> impl Iterator<Item = (&Unit, &UnitFile)> {
        let others = self.cluster.units.values().filter(|unit| {
            unit.set.as_deref() != Some(self.set) && self.content.unit(unit.name.as_str()).is_none()
        });
        others.filter_map(|unit| Some((unit, self.file(unit)?)))
    }

    fn file(&self, unit: &Unit) -> Option<&UnitFile> {
        Some(&self.cluster.files.get(&unit.hash)?.file)
    }
}

fn plain<'a>(name: &'a UnitName, file: &UnitFile) -> &'a str {
    Namespace::of(file).map_or(name.as_str(), |it| it.plain(name.as_str()))
}

fn resources(unit: &UnitName, file: &UnitFile) -> BTreeSet<Resource> {
    let expand = |text: &str| expand_specifiers(text, unit);
    let (mut found, mut paths) = (BTreeSet::new(), Vec::new());
    for option in file.read_options() {
        if WRITTEN_PATHS.contains(&option.name.as_str()) {
            paths.extend(
                words(&option.value)
                    .iter()
                    .filter_map(|it| written_path(it)),
            );
        } else if option.name == "VolumePath" && !option.value.trim().is_empty() {
            found.insert(Resource::Volume(expand(option.value.trim())));
        } else if option.name == "ExecStart" {
            found.extend(run_container(&expand(&option.value)).map(Resource::Container));
        }
    }
    let requirements = Requirements::from_unit_file(unit, file);
    if requirements.addresses.is_empty() {
        found.extend(
            requirements
                .ports
                .iter()
                .map(|it| Resource::Port(it.number)),
        );
    }
    if let Some(quadlet) = Quadlet::of(file) {
        let name = expand(&quadlet.podman_name());
        found.extend(match quadlet.kind() {
            QuadletKind::Container => Some(Resource::Container(name)),
            QuadletKind::Volume => Some(Resource::Volume(name)),
            QuadletKind::Kube => Some(Resource::Manifest(plain(unit, file).to_owned())),
            _ => None,
        });
        let published = quadlet.values("PublishPort").into_iter();
        found.extend(published.filter_map(|it| loopback_port(&expand(it))));
        for mount in quadlet.mounts() {
            match &mount.source {
                MountSource::Volume(name) => drop(found.insert(Resource::Volume(expand(name)))),
                MountSource::Path(path) if mount.writes_to_machine() => paths.push(path.clone()),
                _ => {}
            }
        }
        let uses = quadlet.uses().into_iter();
        let joined = uses.filter(|it| it.name.kind == QuadletKind::Network);
        let named = quadlet.named_networks().into_iter().map(str::to_owned);
        for network in joined.map(|it| it.podman_name).chain(named) {
            found.extend(
                quadlet
                    .words("NetworkAlias")
                    .iter()
                    .map(|name| Resource::Alias {
                        network: network.clone(),
                        name: expand(name),
                    }),
            );
        }
    }
    found.extend(paths.iter().map(|path| Resource::Path(expand(path))));
    found
}

/// The TCP port of the machine in `127.0.0.1:8080:80`, which implies no `Port=`.
fn loopback_port(published: &str) -> Option<Resource> {
    let address: SocketAddr = published.rsplit_once(':')?.0.parse().ok()?;
    let is_fixed = address.port() != 0 && !published.ends_with("/udp");
    (is_fixed && address.ip().is_loopback()).then_some(Resource::LoopbackPort(address))
}

/// The path of the machine in `-/srv/data:/data` or `append:/var/log/app`.
fn written_path(word: &str) -> Option<String> {
    let mut fields = word.trim_start_matches(['-', '+']).split(':');
    let path = fields.find(|it| {
        it.starts_with('/')
            || ["%S", "%t", "%L", "%C"]
                .iter()
                .any(|root| it.starts_with(root))
    })?;
    let path = path.trim_end_matches('/');
    let is_of_kernel = ["/dev/", "/proc/", "/sys/"]
        .iter()
        .any(|it| path.starts_with(it));
    (!is_of_kernel && !COMMON_PATHS.contains(&path)).then(|| path.to_owned())
}

/// The name in `docker run --name NAME`.
fn run_container(command: &str) -> Option<String> {
    let words = words(&command.replace("--name=", "--name "));
    let is_engine = |word: &String| word.ends_with("podman") || word.ends_with("docker");
    let after_engine = words.into_iter().skip_while(|word| !is_engine(word));
    let name = after_engine.skip_while(|word| word != "--name").nth(1);
    name.filter(|it| !it.contains(['$', '%']))
}

impl Resource {
    fn remedy(&self) -> &'static str {
        match self {
            Resource::Container(_) => "name it %N",
            Resource::Volume(_) => "give each its own",
            Resource::Alias { .. } => "remove NetworkAlias= or set it with --var",
            Resource::Path(_) => "use StateDirectory= or a volume, put %N into the path",
            Resource::Port(_) => "use Port=NAME:auto",
            Resource::LoopbackPort(_) => "set it with --var",
            Resource::Manifest(_) => "use a .pod and .container files",
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Container(name) => write!(f, "the container {name}"),
            Resource::Volume(name) => write!(f, "the volume {name}"),
            Resource::Alias { network, name } => {
                write!(f, "the name {name} in the network {network}")
            }
            Resource::Path(path) => write!(f, "the writable path {path}"),
            Resource::Port(port) => write!(f, "the port {port} on one machine"),
            Resource::LoopbackPort(port) => write!(f, "the port {port} on one machine"),
            Resource::Manifest(_) => f.write_str("the pods and volumes of one manifest"),
        }
    }
}
