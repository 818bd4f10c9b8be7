//! Turns the names of units and machines into DNS labels.

use std::collections::BTreeMap;

use unitfile::{UnitName, UnitType};

use super::{ANY, MEMBER};
use crate::{Cluster, Machine};

/// The greatest length of a label (RFC 1035).
const MAX_LENGTH: usize = 63;

/// Returns a text in lower case, with hyphens for all but letters and digits, and none at its ends.
pub(super) fn label(text: &str) -> Option<String> {
    let replace = |c: char| match c {
        'a'..='z' | 'A'..='Z' | '0'..='9' => c.to_ascii_lowercase(),
        _ => '-',
    };
    let trimmed = text.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    let label: String = trimmed.chars().map(replace).collect();
    (1..=MAX_LENGTH).contains(&label.len()).then_some(label)
}

/// Returns the names of a machine: by its ID, by the short form of that, and by its host name.
pub(super) fn machine_names(machine: &Machine) -> impl Iterator<Item = String> {
    let host = machine.hostname.split('.').next().unwrap_or_default();
    let labels = [machine.id.as_str(), machine.id.short(), host].map(label);
    labels
        .into_iter()
        .flatten()
        .map(|it| format!("{it}.{MEMBER}"))
}

/// Why a unit has no name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Nameless {
    #[error("only services and sockets have names")]
    Type,
    #[error("a label needs a letter or digit, and has at most {MAX_LENGTH} characters")]
    Invalid,
    #[error("the label {MEMBER} is reserved for machines")]
    Reserved,
    #[error("{0} has the same label; rename one of the units")]
    Taken(String),
}

/// The names of the units of a cluster.
///
/// Two units whose names differ must not get each other's requests. If they have the same label, it
/// belongs to the one that is spelled like it, or else to the first in ASCII order.
pub(super) struct UnitNaming<'a> {
    /// The spelling of the prefix or instance to which each name belongs.
    owners: BTreeMap<String, &'a str>,
}

impl<'a> UnitNaming<'a> {
    pub(super) fn of(cluster: &'a Cluster) -> Self {
        let units = || cluster.units.keys().chain(&cluster.units_missing_record);
        let mut naming = UnitNaming {
            owners: BTreeMap::new(),
        };
        for unit in units() {
            if let Ok(name) = service_label(unit) {
                naming.claim(name, unit.prefix());
            }
        }
        for unit in units() {
            if let Some((instance, Ok(name))) = unit.instance().zip(naming.wanted_by_instance(unit))
            {
                naming.claim(name, instance);
            }
        }
        naming
    }

    /// Returns the names of all services and instances.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.owners.keys()
    }

    /// Returns the name that a unit shares with the other instances of its template.
    pub(super) fn service(&self, unit: &UnitName) -> Result<String, Nameless> {
        self.owned(service_label(unit)?, unit.prefix())
    }

    /// Returns the name of an instance; none for other units.
    pub(super) fn instance(&self, unit: &UnitName) -> Option<Result<String, Nameless>> {
        let (instance, name) = unit.instance().zip(self.wanted_by_instance(unit))?;
        Some(name.and_then(|name| self.owned(name, instance)))
    }

    /// Returns the name that includes the copies that are not ready; none if an instance has it.
    pub(super) fn any(&self, name: &str) -> Option<String> {
        Some(format!("{ANY}.{name}")).filter(|it| !self.owners.contains_key(it))
    }

    fn wanted_by_instance(&self, unit: &UnitName) -> Option<Result<String, Nameless>> {
        let instance = unit.instance().filter(|instance| !instance.is_empty())?;
        Some(self.service(unit).and_then(|service| {
            let label = label(instance).ok_or(Nameless::Invalid)?;
            Ok(format!("{label}.{service}"))
        }))
    }

    /// Gives a name to the units with this `spelling`, unless another spelling ranks first. For the
    /// name `my-app`, the order is `my-app`, `My-App`, `my_app`.
    fn claim(&mut self, name: String, spelling: &'a str) {
        let rank = |it: &'a str| (name.split('.').next() != Some(it), it);
        let owner = self.owners.get(&name);
        if owner.is_none_or(|owner| rank(spelling) < rank(owner)) {
            self.owners.insert(name, spelling);
        }
    }

    fn owned(&self, name: String, spelling: &str) -> Result<String, Nameless> {
        match self.owners.get(&name) {
            Some(owner) if *owner != spelling => Err(Nameless::Taken((*owner).to_owned())),
            _ => Ok(name),
        }
    }
}

/// Returns the label that a unit asks for; none if it can have no name.
pub fn label_of(unit: &UnitName) -> Option<String> {
    service_label(unit).ok()
}

/// Whether `NameCheck=` accepts this name. It must be a label without `--`, which would look like
/// the prefix of a namespace.
pub(crate) fn is_further_name(text: &str) -> bool {
    label(text).as_deref() == Some(text) && text != MEMBER && !text.contains("--")
}

fn service_label(unit: &UnitName) -> Result<String, Nameless> {
    if !matches!(unit.unit_type(), UnitType::Service | UnitType::Socket) {
        return Err(Nameless::Type);
    }
    match label(unit.prefix()) {
        Some(label) if label == MEMBER => Err(Nameless::Reserved),
        Some(label) => Ok(label),
        None => Err(Nameless::Invalid),
    }
}
