//! A *tenant* is a unit together with the resources that it uses.
//!
//! Units whose names differ only in the namespace, such as `db.service` and `staging--db.service`,
//! are *copies* of each other.

use std::collections::{BTreeMap, BTreeSet};

use model::{Cluster, MachineId, Namespace, Requirements};
use quadlet::NAMES_NETWORK;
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

impl Use<'_> {
    /// Whether the resource is the directory of one of the unit's volumes.
    pub(super) fn is_data(self) -> bool {
        let requirements = self.unit.requirements();
        let mut paths = requirements
            .volume_names()
            .iter()
            .filter_map(|name| Resource::path(&name.to_string()));
        paths.any(|path| path == *self.resource)
    }

    /// Whether the unit is sure to use exactly this resource. It is not if the use is doubtful, if
    /// the unit is a template, or if the name has a variable or specifier that the machine expands.
    pub(super) fn is_certain(self) -> bool {
        let name = self.resource.to_string().to_lowercase();
        !self.unit.name.is_template()
            && !self.unit.footprint.doubtful.contains(self.resource)
            && !["$", "%h", "%l", "%m"]
                .iter()
                .any(|placeholder| name.contains(placeholder))
    }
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

    /// The unit's name without the prefix of its namespace. All copies of a unit share it.
    pub(super) fn written_name(&self) -> &str {
        written_name(self.name, self.file)
    }

    /// Whether two units ask for different machines. A managed volume that both name overrules that: it
    /// exists once in the cluster.
    pub(super) fn selects_other_machines(&self, other: &Tenant<'_>) -> bool {
        let (a, b) = (self.requirements(), other.requirements());
        let is_managed = a.managed_volumes().or(b.managed_volumes()).is_some();
        if is_managed
            && a.volume_names()
                .iter()
                .any(|name| b.volume_names().contains(name))
        {
            return false;
        }
        let pins = a.machine_id.as_ref().zip(b.machine_id.as_ref());
        let are_pinned_apart = pins.is_some_and(|(a, b)| !a.starts_with(b) && !b.starts_with(a));
        // different selectors keep the units apart only if both units have one
        are_pinned_apart
            || (a.selector != b.selector && ![a.selector, b.selector].contains(&Default::default()))
    }

    /// The machines that the unit's file selects.
    pub(super) fn machines<'c>(&self, cluster: &'c Cluster) -> BTreeSet<&'c MachineId> {
        let options = self.requirements();
        let selected = cluster.machines.values().filter(|machine| {
            !machine.witness
                && options
                    .selector
                    .matches(&cluster.effective_metadata(machine))
                && options.other_machine_id(&machine.id).is_none()
        });
        selected.map(|machine| &machine.id).collect()
    }

    pub(super) fn requirements(&self) -> Requirements {
        Requirements::from_unit_file(self.name, self.file)
    }
}

/// Gives a container the networks of the pod or the container that it joins.
pub(super) fn share_networks(units: &mut [Tenant<'_>]) {
    let hosts = units.iter().flat_map(Tenant::uses).filter(|used| {
        used.usage == Usage::Claims
            && matches!(used.resource, Resource::Pod(_) | Resource::Container(_))
    });
    let networks = BTreeMap::from_iter(
        hosts.map(|host| (host.resource.clone(), host.unit.footprint.networks.clone())),
    );
    for Tenant { footprint, .. } in units {
        let joined = footprint
            .resources
            .keys()
            .filter_map(|resource| networks.get(resource));
        footprint.networks.extend(joined.flatten().cloned());
    }
}

/// Notes the host names with which `units` might reach a copy in another namespace by mistake.
///
/// For example, `db` has the alias `db` in a network that `staging--web` joins too. If the image of
/// `web` has that name built in, it reaches `db` instead of `staging--db`.
pub(super) fn add_names_of_copies(units: &mut [Tenant<'_>], others: &[Tenant<'_>]) {
    let written = BTreeSet::from_iter(
        units
            .iter()
            .map(|tenant| written_name(tenant.name, tenant.file)),
    );
    let copies = others
        .iter()
        .filter(|tenant| written.contains(tenant.written_name()));
    for resource in copies.flat_map(|tenant| tenant.footprint.claims()) {
        // skip generated names such as `systemd-db`: no image has them built in
        if let Resource::Host { network, name } = resource
            && !name.starts_with("systemd-")
            && network != NAMES_NETWORK
        {
            let joined = units
                .iter_mut()
                .filter(|tenant| tenant.footprint.networks.contains(network));
            joined.for_each(|tenant| tenant.footprint.add(Usage::MayName, [resource.clone()]));
        }
    }
}
