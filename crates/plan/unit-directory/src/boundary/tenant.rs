//! A unit with the resources that it uses.

use std::collections::BTreeMap;

use model::{Namespace, Requirements};
use unitfile::{UnitFile, UnitName};

use super::footprint::{Footprint, Usage, written_name};
use super::resource::Resource;

/// A unit with its resources.
pub(super) struct Tenant<'a> {
    pub(super) name: &'a UnitName,
    pub(super) file: &'a UnitFile,
    pub(super) namespace: Option<Namespace>,
    pub(super) footprint: Footprint,
}

/// One unit's use of a resource.
#[derive(Clone, Copy)]
pub(super) struct Use<'a> {
    pub(super) unit: &'a Tenant<'a>,
    pub(super) resource: &'a Resource,
    pub(super) usage: Usage,
}

impl<'a> Tenant<'a> {
    pub(super) fn new(name: &'a UnitName, file: &'a UnitFile) -> Self {
        Tenant {
            name,
            file,
            namespace: Namespace::of(file),
            footprint: Footprint::of(name, file),
        }
    }

    pub(super) fn uses(&self) -> impl Iterator<Item = Use<'_>> {
        self.footprint
            .resources
            .iter()
            .map(|(resource, &usage)| Use {
                unit: self,
                resource,
                usage,
            })
    }

    /// Copies of one unit in several namespaces have the same.
    pub(super) fn written_name(&self) -> &str {
        written_name(self.name, self.file)
    }

    pub(super) fn requirements(&self) -> Requirements {
        Requirements::from_unit_file(self.name, self.file)
    }
}

/// Gives a container the networks of the pod or the container that it joins.
pub(super) fn share_networks(units: &mut [Tenant<'_>]) {
    let hosts = units.iter().flat_map(Tenant::uses).filter(|it| {
        it.usage == Usage::Claims
            && matches!(it.resource, Resource::Pod(_) | Resource::Container(_))
    });
    let networks = BTreeMap::from_iter(
        hosts.map(|it| (it.resource.clone(), it.unit.footprint.networks.clone())),
    );
    for Tenant { footprint, .. } in units {
        let joined = footprint.resources.keys().filter_map(|it| networks.get(it));
        footprint.networks.extend(joined.flatten().cloned());
    }
}
