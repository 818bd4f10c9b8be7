//! The options of a Quadlet, as podman reads them.

use model::credentials::is_credential_name;
use model::files::words;
use model::quadlet::normalize;
use model::requirements::SECTION;
use unitfile::{NameError, UnitFile, UnitName};

use crate::{MountSource, PodmanVersion, QuadletKind, QuadletName};

/// The options of `[Unit]` in which podman 5.5 and later accept the names of Quadlets.
pub const DEPENDENCIES: [&str; 10] = [
    "After",
    "Before",
    "BindsTo",
    "Conflicts",
    "OnFailure",
    "OnSuccess",
    "PartOf",
    "Requires",
    "Requisite",
    "Wants",
];

/// Common options that the earliest version lacks. A machine's generator reports the others.
const LATER_OPTIONS: [(PodmanVersion, &[&str]); 3] = [
    (PodmanVersion(5, 0), &["Pod", "Entrypoint", "StopTimeout"]),
    (
        PodmanVersion(5, 2),
        &["LogOpt", "NetworkAlias", "StopSignal"],
    ),
    (
        PodmanVersion(5, 3),
        &["AddHost", "CgroupsMode", "ServiceName", "StartWithPod"],
    ),
];

/// The values of `Network=` that name no network which containers could share.
pub const NETWORK_MODES: [&str; 8] = [
    "bridge",
    "default",
    "host",
    "none",
    "ns",
    "pasta",
    "podman",
    "slirp4netns",
];

/// A Quadlet with its drop-ins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quadlet {
    /// The name of its file.
    pub name: QuadletName,
    /// Its options.
    pub file: UnitFile,
}

impl Quadlet {
    /// Reads a stored unit. `None` if it is no Quadlet.
    pub fn of(file: &UnitFile) -> Option<Quadlet> {
        Some(Quadlet {
            name: QuadletName::of(file)?,
            file: file.clone(),
        })
    }

    /// What it describes.
    pub fn kind(&self) -> QuadletKind {
        self.name.kind
    }

    /// The values of an option of its own section. An empty one resets the list.
    pub fn values(&self, option: &'static str) -> Vec<&str> {
        let lines = self.lines(option).into_iter();
        lines.map(|line| line.trim_matches('"')).collect()
    }

    /// The last value of an option of its own section.
    pub fn value(&self, option: &'static str) -> Option<&str> {
        self.values(option).pop()
    }

    /// The words of all values of an option of its own section.
    pub fn words(&self, option: &'static str) -> Vec<String> {
        self.lines(option).into_iter().flat_map(words).collect()
    }

    fn lines(&self, option: &'static str) -> Vec<&str> {
        let mut lines = Vec::from_iter(self.file.values(self.kind().section(), option));
        let reset = lines.iter().rposition(|line| line.is_empty());
        lines.split_off(reset.map_or(0, |index| index + 1))
    }

    /// Whether `[X-Fleet]` has the option.
    pub fn has_fleet_option(&self, option: &str) -> bool {
        let last = self.file.values(SECTION, option).last();
        last.is_some_and(|value| !value.is_empty())
    }

    /// Whether it is a container or a manifest that ends by itself.
    pub fn is_job(&self) -> bool {
        self.file.values("Service", "Type").last() == Some("oneshot")
    }

    /// The name of its service.
    ///
    /// # Errors
    /// `ServiceName=` is not the name of a unit.
    pub fn service(&self) -> Result<UnitName, NameError> {
        let Some(name) = self.value("ServiceName") else {
            return Ok(self.name.default_service().clone());
        };
        let name = name.strip_suffix(".service").unwrap_or(name);
        match self.name.default_service().instance() {
            Some(instance) => {
                let prefix = name.split('@').next().unwrap_or(name);
                UnitName::parse(&format!("{prefix}@{instance}.service"))
            }
            None => UnitName::parse(&format!("{name}.service")),
        }
    }

    /// The name under which podman knows the container, pod, volume, network or image. It may have
    /// specifiers.
    pub fn podman_name(&self) -> String {
        let named = self.value(name_option(self.kind()));
        match (self.kind(), named) {
            (QuadletKind::Image, _) => self.value("ImageTag").or(named).unwrap_or_default().into(),
            (QuadletKind::Build, _) => self.values("ImageTag").first().map_or("", |it| it).into(),
            // during an update, a second copy runs as `web@stand-in.service`; podman would refuse
            // the `@` in its `%N`
            (QuadletKind::Container, _)
                if !self.name.stem().contains('@')
                    && model::Requirements::update_order_of(&self.file).has_stand_in() =>
            {
                named.unwrap_or("systemd-%N").replace("%N", "%p%i")
            }
            (_, Some(name)) => name.to_owned(),
            (QuadletKind::Container, None) if self.name.stem().contains('@') => {
                "systemd-%p_%i".to_owned()
            }
            (QuadletKind::Container, None) => "systemd-%N".to_owned(),
            (_, None) => format!("systemd-{}", self.name.stem()),
        }
    }

    /// The values of `Network=`, without their options.
    pub fn networks(&self) -> Vec<&str> {
        let values = self.values("Network").into_iter();
        let names = values.map(|value| match value.split_once(':') {
            Some((name, _)) if name != "container" => name,
            _ => value,
        });
        names.collect()
    }

    /// The networks that it names as podman does, and not by their Quadlets.
    pub fn named_networks(&self) -> Vec<&str> {
        let mut names = self.networks();
        names.retain(|name| !NETWORK_MODES.contains(name) && QuadletName::parse(name).is_none());
        names
    }

    /// The pod that it is a member of.
    pub fn pod(&self) -> Option<QuadletName> {
        QuadletName::parse(self.value("Pod")?)
    }

    /// The Quadlets that its own section names. Its service requires theirs.
    pub fn references(&self) -> Vec<QuadletName> {
        let image = self
            .value("Image")
            .filter(|_| self.kind() != QuadletKind::Image);
        let named = self.networks().into_iter().chain(image);
        let mounted = self
            .mounts()
            .into_iter()
            .filter_map(|mount| match mount.source {
                MountSource::Quadlet(name) => Some(name),
                _ => None,
            });
        let named = named.filter_map(QuadletName::parse);
        let mut names = Vec::from_iter(named.chain(mounted).chain(self.pod()));
        names.sort();
        names.dedup();
        names
    }

    /// The secrets that the cluster's credentials serve. A name with a specifier is left to the
    /// machine's podman.
    pub fn secrets(&self) -> Vec<String> {
        if self.kind() != QuadletKind::Container {
            return Vec::new();
        }
        let secrets = self.words("Secret");
        let names = secrets.iter().filter_map(|secret| secret_name(secret));
        let mut names = Vec::from_iter(names.map(str::to_owned));
        names.sort();
        names.dedup();
        names
    }

    /// The credentials that its own section names: its secrets, and paths such as `%d/app.env`.
    pub fn credentials(&self) -> Vec<String> {
        let mounted = self
            .mounts()
            .into_iter()
            .filter_map(|mount| match mount.source {
                MountSource::Path(path) => Some(path),
                _ => None,
            });
        let paths = self.words("EnvironmentFile").into_iter().chain(mounted);
        let names = paths.filter_map(|path| Some(path.strip_prefix("%d/")?.to_owned()));
        let names = names.filter(|name| is_credential_name(name));
        self.secrets().into_iter().chain(names).collect()
    }

    /// The paths that podman reads beside the Quadlet, apart from mounts. `.` is its directory.
    pub fn relative_paths(&self) -> Vec<String> {
        let paths = match self.kind() {
            QuadletKind::Container => self.words("EnvironmentFile"),
            QuadletKind::Kube => [self.words("Yaml"), self.words("ConfigMap")].concat(),
            QuadletKind::Build => Vec::from_iter(self.build_context()),
            _ => Vec::new(),
        };
        let is_relative =
            |path: &&String| !path.starts_with(['/', '%', '$']) && !path.contains("://");
        let relative = paths.iter().filter(is_relative);
        relative.map(|path| normalize(path)).collect()
    }

    pub(crate) fn build_context(&self) -> Option<String> {
        let context = match self.value("SetWorkingDirectory")? {
            "unit" => ".",
            "file" => self
                .value("File")?
                .rsplit_once('/')
                .map_or(".", |(directory, _)| directory),
            path => path,
        };
        Some(context.to_owned()).filter(|it| !it.is_empty())
    }

    /// The earliest version of podman that understands it.
    pub fn required_version(&self) -> PodmanVersion {
        let of_kind = match self.kind() {
            QuadletKind::Build => PodmanVersion(5, 2),
            QuadletKind::Pod => PodmanVersion(5, 0),
            // 4.9 takes this for "no"
            _ if self.value("Notify") == Some("healthy") => PodmanVersion(5, 0),
            _ => PodmanVersion::EARLIEST,
        };
        let is_used =
            |options: &[&'static str]| options.iter().any(|option| self.value(option).is_some());
        let later = LATER_OPTIONS.iter().filter(|(_, options)| is_used(options));
        later.map(|(version, _)| *version).fold(of_kind, Ord::max)
    }
}

/// The option that gives podman's object its name.
pub(crate) fn name_option(kind: QuadletKind) -> &'static str {
    match kind {
        QuadletKind::Volume => "VolumeName",
        QuadletKind::Network => "NetworkName",
        QuadletKind::Image => "Image",
        QuadletKind::Build => "ImageTag",
        QuadletKind::Pod => "PodName",
        QuadletKind::Container | QuadletKind::Kube => "ContainerName",
    }
}

/// The name in `NAME,type=env` or `source=NAME,type=env`, if a credential can have it.
pub(crate) fn secret_name(secret: &str) -> Option<&str> {
    let mut fields = secret.split(',');
    let name = fields.find_map(|field| {
        field
            .strip_prefix("source=")
            .or((!field.contains('=')).then_some(field))
    });
    name.filter(|name| is_credential_name(name))
}
