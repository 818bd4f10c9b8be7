//! `QuadletUses=`: what a stored Quadlet remembers about the Quadlets that it refers to.
//!
//! With `Volume=data.volume`, podman's generator needs the file `data.volume`, but reads only names
//! from it. `QuadletUses=data.volume data-volume.service systemd-data` records those names. A
//! version of a unit thus always gives the same service, even after `data.volume` has changed.

use std::fmt;

use model::requirements::{QUADLET_USES, SECTION};
use unitfile::{UnitName, expand_specifiers};

use crate::NameServers;
use crate::source::name_option;
use crate::{Quadlet, QuadletKind, QuadletName};

/// A Quadlet that another one names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Used {
    /// The name of its file.
    pub name: QuadletName,
    /// Its service.
    pub service: UnitName,
    /// The name of its volume, network, image, pod or container in podman.
    pub podman_name: String,
    /// The name servers of the containers in its network.
    pub name_servers: NameServers,
}

impl Used {
    /// Describes a Quadlet with this service.
    pub fn new(quadlet: &Quadlet, service: &UnitName) -> Used {
        Used {
            name: quadlet.name.clone(),
            service: service.clone(),
            podman_name: expand_specifiers(&quadlet.podman_name(), service),
            name_servers: NameServers::of_network(quadlet),
        }
    }

    fn parse(value: &str) -> Option<Used> {
        let mut words = value.split_whitespace();
        Some(Used {
            name: QuadletName::parse(words.next()?)?,
            service: UnitName::parse(words.next()?).ok()?,
            podman_name: words.next()?.to_owned(),
            name_servers: NameServers::parse(words.next().unwrap_or_default()),
        })
    }

    /// Returns a minimal Quadlet with the same names, which the generator gets instead of the real
    /// one.
    pub(crate) fn stand_in(&self) -> String {
        let kind = self.name.kind;
        let (section, option) = (kind.section(), name_option(kind));
        let mut text = format!("[{section}]\n{option}={}\n", self.podman_name);
        text += match kind {
            QuadletKind::Container => "Image=localhost/unused\n",
            QuadletKind::Build => "SetWorkingDirectory=unit\n",
            QuadletKind::Kube => "Yaml=unused\n",
            _ => "",
        };
        if self.service != *self.name.default_service() {
            text += &format!("ServiceName={}\n", self.service.stem());
        }
        text
    }
}

/// Prints the value of the option.
impl fmt::Display for Used {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.service, self.podman_name)?;
        (self.name_servers.to_word()).map_or(Ok(()), |word| write!(f, " {word}"))
    }
}

impl Quadlet {
    /// The Quadlets that a stored one names.
    pub fn uses(&self) -> Vec<Used> {
        let values = self.file.values(SECTION, QUADLET_USES);
        values.filter_map(Used::parse).collect()
    }
}
