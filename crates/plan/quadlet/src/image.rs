//! The image of a Quadlet, and `ImageVersion=`, which pins it to a digest.

use model::UnitSpec;
use model::requirements::{IMAGE_VERSION, SECTION};
use unitfile::{UnitName, expand_specifiers};

use crate::environment::assignments;
use crate::{Quadlet, QuadletKind, QuadletName, SentImage};

/// The credential with the logins of registries, in the format of containers-auth.json(5).
pub const REGISTRY_LOGIN: &str = "registry-auth.json";

/// The options of `podman pull` that a Quadlet may set: in `PodmanArgs=`, or by these keys of `[Image]`.
const PULL_OPTIONS: [(&str, &str); 8] = [
    ("--arch", "Arch"),
    ("--authfile", "AuthFile"),
    ("--cert-dir", "CertDir"),
    ("--creds", "Creds"),
    ("--os", "OS"),
    ("--platform", "Platform"),
    ("--tls-verify", "TLSVerify"),
    ("--variant", "Variant"),
];

/// The beginnings of images that are in no registry.
const LOCAL: [&str; 7] = [
    "localhost/",
    "containers-storage:",
    "dir:",
    "docker-archive:",
    "docker-daemon:",
    "oci:",
    "oci-archive:",
];

/// An image that a machine pulls from a registry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Image {
    /// The name with a tag or a digest.
    pub reference: String,
    /// Options of `podman pull`.
    pub options: Vec<String>,
    /// The assignments in the service's `Environment=`, which may name a proxy.
    pub environment: Vec<String>,
    /// The paths in its `EnvironmentFile=`. A credential is `%d/NAME`.
    pub environment_files: Vec<String>,
}

impl Quadlet {
    /// The image as its author has named it, here or in an `.image` file. `None` unless it comes from a
    /// registry.
    fn image_name(&self) -> Option<String> {
        let has_image = matches!(self.kind(), QuadletKind::Container | QuadletKind::Image);
        // No registry is involved with `Pull=never`, with `ImageTag=`, which names the image of an
        // archive, or if fleetctl sends the image (`ImageFrom=`).
        let is_local = self.value("Pull") == Some("never")
            || self.value("ImageTag").is_some()
            || self.image_source().is_some();
        let name = self.value("Image").filter(|_| has_image && !is_local)?;
        let name = match self.image_quadlet() {
            Some(quadlet) if quadlet.kind == QuadletKind::Build => return None,
            Some(quadlet) => {
                self.uses()
                    .into_iter()
                    .find(|used| used.name == quadlet)?
                    .podman_name
            }
            None => name.strip_prefix("docker://").unwrap_or(name).to_owned(),
        };
        let is_in_registry = !LOCAL.iter().any(|local| name.starts_with(local));
        (is_in_registry && !name.starts_with('-')).then_some(name)
    }

    /// The `.image` or `.build` file that provides a container's image.
    pub fn image_quadlet(&self) -> Option<QuadletName> {
        let name = self
            .value("Image")
            .filter(|_| self.kind() != QuadletKind::Image)?;
        QuadletName::parse(name)
    }

    /// The image, if it has a tag that stands for different images over time, and is the same for all
    /// instances.
    pub fn moving_image(&self) -> Option<String> {
        self.image_name()
            .filter(|name| !name.contains(['@', '%', '$']))
    }

    /// The image with the digest that belongs to this version of the unit.
    pub fn pinned_image(&self) -> Option<&str> {
        let pin = self.file.values(SECTION, IMAGE_VERSION).last()?;
        (is_digest_reference(pin) || SentImage::id_in(pin).is_some()).then_some(pin)
    }

    /// What a machine pulls for a unit with this file. `None` if only the start of the unit can tell,
    /// or another unit pulls it.
    pub fn image(&self, unit: &UnitName) -> Option<Image> {
        let name = self
            .image_name()
            .filter(|_| self.image_quadlet().is_none())?;
        let reference = self.pinned_image().map_or(name, str::to_owned);
        self.image_named(&reference, unit)
    }

    /// Returns a container's image in `localhost/` if the machine must already have it. `None` if a
    /// command or another unit may still create it during the start.
    pub fn local_image(&self, unit: &UnitName) -> Option<Image> {
        let name = self
            .value("Image")
            .filter(|image| image.starts_with("localhost/"))?;
        let spec = UnitSpec::new(unit, &self.file);
        // Any dependency might build the image, except the container's volumes, networks and pod,
        // and units such as `network-online.target`.
        let mut storage = self.uses();
        storage.retain(|used| {
            matches!(
                used.name.kind,
                QuadletKind::Volume | QuadletKind::Network | QuadletKind::Pod
            )
        });
        let mut earlier = spec.starts.iter().chain(&spec.after);
        let must_exist_already = self.kind() == QuadletKind::Container
            && self.value("GlobalArgs").is_none()
            && self.value("Pull") != Some("never")
            && self.file.values("Service", "ExecStartPre").next().is_none()
            && earlier.all(|dependency| {
                dependency.as_str().starts_with("network")
                    || storage.iter().any(|used| used.service == *dependency)
            });
        self.image_named(name, unit).filter(|_| must_exist_already)
    }

    /// Whether the start of its service may contact a registry.
    pub fn may_pull(&self) -> bool {
        matches!(self.kind(), QuadletKind::Build | QuadletKind::Kube) || self.image_name().is_some()
    }

    /// Returns `reference` with the options and variables for its pull. `None` if it has a
    /// specifier or a variable that only systemd can expand.
    fn image_named(&self, reference: &str, unit: &UnitName) -> Option<Image> {
        // units run as root, so `%h`, `%t` and `%E` stand for the system's directories
        let expand = |text: &str| {
            let parts = text.split("%%").map(|part| expand_specifiers(part, unit));
            let parts = parts.map(|part| {
                part.replace("%h", "/root")
                    .replace("%t", "/run")
                    .replace("%E", "/etc")
            });
            Vec::from_iter(parts).join("%")
        };
        let values = |option| {
            let mut values = Vec::from_iter(self.file.values("Service", option));
            let reset = values.iter().rposition(|value| value.is_empty());
            values
                .split_off(reset.map_or(0, |index| index + 1))
                .into_iter()
        };
        let image = Image {
            reference: expand(reference),
            options: self
                .pull_options()
                .iter()
                .map(|option| expand(option))
                .collect(),
            environment: values("Environment")
                .flat_map(|value| assignments(&expand(value)))
                .collect(),
            environment_files: values("EnvironmentFile")
                .map(|path| expand(path.trim_start_matches('-')))
                .collect(),
        };
        (!image.reference.contains(['%', '$'])).then_some(image)
    }

    /// The image by its tag, even if it is pinned. A machine pulls it to find the tag's present
    /// digest; see [`moving_image`](Self::moving_image).
    pub fn tagged_image(&self, unit: &UnitName) -> Option<Image> {
        Some(Image {
            reference: self.moving_image()?,
            ..self.image(unit)?
        })
    }

    fn pull_options(&self) -> Vec<String> {
        let mut options = Vec::new();
        let mut arguments = self.words("PodmanArgs").into_iter();
        while let Some(argument) = arguments.next() {
            let name = argument.split('=').next().unwrap_or_default();
            if !PULL_OPTIONS.iter().any(|(option, _)| *option == name) {
                continue;
            }
            if argument.contains('=') || name == "--tls-verify" {
                options.push(argument);
            } else {
                options.extend(arguments.next().map(|value| format!("{argument}={value}")));
            }
        }
        for (option, key) in PULL_OPTIONS {
            options.extend(self.value(key).map(|value| format!("{option}={value}")));
        }
        options
    }
}

/// Whether a text is an image with its digest: `REPOSITORY@sha256:DIGITS`.
pub fn is_digest_reference(text: &str) -> bool {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "._-:/[]".contains(c);
    text.split_once("@sha256:").is_some_and(|(name, digest)| {
        name.starts_with(|c: char| is_in_name(c) && c != '-')
            && name.chars().all(is_in_name)
            && digest.len() == 64
            && digest.chars().all(|c| c.is_ascii_hexdigit())
    })
}
