//! Podman's Quadlets, as far as the cluster must know them.
//!
//! `web.container` is the unit `web.service`. Its stored text is the source, and `Quadlet=` in its
//! `[X-Fleet]` section names the source's file. The crate `quadlet` reads the rest.

mod mount;

use std::fmt;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

pub use mount::{Mount, MountSource, normalize};

/// What a Quadlet describes. Each kind may need those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuadletKind {
    /// A named volume.
    Volume,
    /// A network of containers on one machine.
    Network,
    /// An image from a registry.
    Image,
    /// An image that the machine builds.
    Build,
    /// Containers that share their network.
    Pod,
    /// A container.
    Container,
    /// The pods of a Kubernetes manifest.
    Kube,
}

impl QuadletKind {
    const ALL: [QuadletKind; 7] = [
        QuadletKind::Volume,
        QuadletKind::Network,
        QuadletKind::Image,
        QuadletKind::Build,
        QuadletKind::Pod,
        QuadletKind::Container,
        QuadletKind::Kube,
    ];

    /// The kind whose files have this suffix.
    pub fn from_suffix(suffix: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.suffix() == suffix)
    }

    /// The suffix of its files, without the dot.
    pub fn suffix(self) -> &'static str {
        self.names().0
    }

    /// The section that podman reads.
    pub fn section(self) -> &'static str {
        self.names().1
    }

    fn names(self) -> (&'static str, &'static str) {
        match self {
            QuadletKind::Volume => ("volume", "Volume"),
            QuadletKind::Network => ("network", "Network"),
            QuadletKind::Image => ("image", "Image"),
            QuadletKind::Build => ("build", "Build"),
            QuadletKind::Pod => ("pod", "Pod"),
            QuadletKind::Container => ("container", "Container"),
            QuadletKind::Kube => ("kube", "Kube"),
        }
    }

    /// The name that podman gives the service of the file with this stem. It may be invalid.
    pub fn service_of(self, stem: &str) -> String {
        match self {
            QuadletKind::Container | QuadletKind::Kube => format!("{stem}.service"),
            _ => format!("{stem}-{}.service", self.suffix()),
        }
    }
}

/// The name of a Quadlet's file, such as `web@.container`. It has no slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuadletName {
    /// What the suffix stands for.
    pub kind: QuadletKind,
    stem: String,
    service: UnitName,
}

impl QuadletName {
    /// Parses the name of a file. `None` if it is no Quadlet, or its service has no valid name.
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, suffix) = name.rsplit_once('.')?;
        let kind = QuadletKind::from_suffix(suffix).filter(|_| !stem.is_empty())?;
        Some(QuadletName {
            kind,
            stem: stem.to_owned(),
            service: UnitName::parse(&kind.service_of(stem)).ok()?,
        })
    }

    /// The name without its suffix.
    pub fn stem(&self) -> &str {
        &self.stem
    }

    /// The name of its service, unless the file has `ServiceName=`.
    pub fn default_service(&self) -> &UnitName {
        &self.service
    }

    /// The name with another instance: `web@2.container` for `web@.container`, and the template for
    /// an empty one. `None` if the name has no `@`.
    pub fn with_instance(&self, instance: &str) -> Option<Self> {
        let (prefix, _) = self.stem.split_once('@')?;
        Self::parse(&format!("{prefix}@{instance}.{}", self.kind.suffix()))
    }
}

impl fmt::Display for QuadletName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.stem, self.kind.suffix())
    }
}

/// The major and the minor number of a version of podman.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodmanVersion(pub u16, pub u16);

impl PodmanVersion {
    /// The earliest version whose generator is used: that of Ubuntu 24.04.
    pub const EARLIEST: PodmanVersion = PodmanVersion(4, 9);

    /// Parses `5.4` or `5.4.2-dev`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim().split('.').map(str::parse);
        Some(PodmanVersion(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

impl fmt::Display for PodmanVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}
