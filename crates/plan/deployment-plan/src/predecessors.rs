//! Which pruned services must stop before a new version starts, because only one of them can run.
//!
//! The unit files show this for an address, a port, `Conflicts=` and an unchanged command. The leader
//! finds the other cases when the start fails, such as a lock that two different commands take.
//!
//! A *pruned* unit is one that the deployment removes. A *group* is the services that change at the
//! same time, given by its index. If `old.service` is renamed to `new.service` with the same port,
//! it gets the group of `new.service`, and stops just before that group starts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use unitfile::{UnitFile, UnitName};

use crate::request::Files;
use model::deployment::{Action, Content, DeployedUnit};
use model::{Cluster, DesiredState, Kind, Requirements, Rollout, glob};

/// What two services cannot have at the same time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Address(IpAddr),
    Port(u16),
    /// The `ExecStart=` of a service, or what a socket listens on.
    Command(Vec<String>),
}

/// When and how a pruned unit makes room for its successors.
#[derive(Clone, Copy)]
struct Handover {
    /// The first group that needs the unit's place.
    group: usize,
    /// Whether the unit must leave its machine, because of `Conflicts=`.
    unloads: bool,
}

/// Gives each pruned unit the first group that takes its place.
pub(crate) fn mark_predecessors(content: &mut Content, files: &Files, cluster: &Cluster) {
    let may_be_in_the_way = |unit: &DeployedUnit| {
        let is_job = |file: &UnitFile| Kind::of(&unit.name, file).is_job();
        // a deployment that this one replaces may have changed the state of an `inherited` unit
        let may_be_placed = unit.state != DesiredState::Inactive || unit.inherited;
        unit.action == Action::Remove
            && may_be_placed
            && files.get(&unit.hash).is_some_and(|file| !is_job(file))
    };
    if !content.units.iter().any(may_be_in_the_way) {
        return;
    }
    let successors = Successors::new(content, files, cluster);
    // All pruned instances of a service get the earliest group that needs the place of any of them,
    // and all are unloaded if one must be.
    let mut by_service: BTreeMap<UnitName, Handover> = BTreeMap::new();
    for unit in content.units.iter().filter(|unit| may_be_in_the_way(unit)) {
        let stored = cluster.units.get(&unit.name);
        let requirements = stored.and_then(|stored| stored.requirements.as_deref());
        let found = requirements.and_then(|requirements| {
            successors.handover_of(&unit.name, &files[&unit.hash], requirements)
        });
        if let Some(handover) = found {
            let service = Rollout::service(&unit.name);
            let merged = by_service.entry(service).or_insert(handover);
            merged.group = merged.group.min(handover.group);
            merged.unloads |= handover.unloads;
        }
    }
    for unit in content.units.iter_mut() {
        if let Some(&Handover { group, unloads }) = by_service.get(&Rollout::service(&unit.name))
            && unit.action == Action::Remove
        {
            (unit.group, unit.unloads) = (Some(group), unloads);
        }
    }
}

/// The units that start with something that they did not have before, each with its first group.
#[derive(Default)]
struct Successors<'a> {
    resources: BTreeMap<Resource, usize>,
    /// The patterns in `Conflicts=` of new units.
    conflicts: BTreeMap<String, usize>,
    /// The units that were not launched before.
    new_units: Vec<(&'a UnitName, usize)>,
}

impl<'a> Successors<'a> {
    fn new(content: &'a Content, files: &Files, cluster: &Cluster) -> Self {
        let mut successors = Successors::default();
        let launched = content.units.iter();
        let launched = launched
            .filter(|unit| unit.exists_afterwards() && unit.state == DesiredState::Launched);
        for unit in launched {
            let (Some(group), Some(file)) = (unit.group, files.get(&unit.hash)) else {
                continue;
            };
            let requirements = Requirements::from_unit_file(&unit.name, file);
            let stored = cluster.units.get(&unit.name);
            let is_launched = stored.is_some_and(|stored| stored.desired == DesiredState::Launched);
            let launched_version = unit.before.as_ref().filter(|_| is_launched);
            let previous_file = launched_version.and_then(|version| files.get(&version.hash));
            let previous_resources = previous_file.map_or(Vec::new(), |file| {
                let requirements = Requirements::from_unit_file(&unit.name, file);
                resources(&unit.name, file, &requirements)
            });
            for resource in resources(&unit.name, file, &requirements) {
                if !previous_resources.contains(&resource) {
                    keep_first(&mut successors.resources, resource, group);
                }
            }
            if launched_version.is_none() {
                successors.new_units.push((&unit.name, group));
                for pattern in requirements.conflicts {
                    keep_first(&mut successors.conflicts, pattern, group);
                }
            }
        }
        successors
    }

    /// The handover of a pruned unit; none if no successor needs its place.
    fn handover_of(
        &self,
        name: &UnitName,
        file: &UnitFile,
        requirements: &Requirements,
    ) -> Option<Handover> {
        // `Conflicts=` counts both ways: a new unit may name the pruned one, or the reverse
        let naming_pruned = self.conflicts.iter();
        let naming_pruned =
            naming_pruned.filter(|(pattern, _)| glob::matches(pattern, name.as_str()));
        let named_by_pruned = requirements.conflicts.iter().flat_map(|pattern| {
            let new_units = self.new_units.iter();
            new_units.filter(|(unit, _)| glob::matches(pattern, unit.as_str()))
        });
        let conflicting = naming_pruned
            .map(|(_, group)| *group)
            .chain(named_by_pruned.map(|(_, group)| *group))
            .min();
        let resources = resources(name, file, requirements);
        let needing = resources
            .iter()
            .filter_map(|resource| self.resources.get(resource));
        let first = needing.copied().chain(conflicting).min()?;
        Some(Handover {
            group: first,
            unloads: conflicting.is_some(),
        })
    }
}

fn keep_first<K: Ord>(groups: &mut BTreeMap<K, usize>, key: K, group: usize) {
    let first = groups.entry(key).or_insert(group);
    *first = group.min(*first);
}

fn resources(name: &UnitName, file: &UnitFile, requirements: &Requirements) -> Vec<Resource> {
    let addresses = requirements.addresses.iter();
    let addresses = addresses.map(|address| Resource::Address(address.ip()));
    let ports = requirements.ports.iter();
    let ports = ports.map(|port| Resource::Port(port.number));
    let sockets = file.section("Socket");
    let sockets = sockets.filter(|option| option.name.starts_with("Listen"));
    let command: Vec<String> = file
        .values("Service", "ExecStart")
        .map(str::to_owned)
        .chain(sockets.map(|option| option.value.clone()))
        .collect();
    // instances of one command, and units with a stand-in, are made to run side by side
    let is_exclusive = name.instance().is_none()
        && !requirements.update_order.has_stand_in()
        && !command.is_empty();
    let command = is_exclusive.then_some(Resource::Command(command));
    addresses.chain(ports).chain(command).collect()
}
