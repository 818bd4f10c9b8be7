//! Whether a unit may have its addresses (`Address=`) and its domains.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::address::{
    MachineAddresses, MachineMetadata, conflict_with_machine, conflict_with_unit,
};
use model::{Cluster, DesiredState, Requirements, Rollout};
use unitfile::UnitName;

use super::domains::{Owners, owner};
use super::{RequestError, UnitChange};

/// A unit as a change would leave it.
pub(crate) struct ChangedUnit<'a> {
    name: &'a UnitName,
    requirements: Arc<Requirements>,
    desired: DesiredState,
    /// Whether the change launches the unit, or gives a launched one another address.
    takes_addresses: bool,
    /// Whether the change stores a unit file.
    has_new_file: bool,
    /// The set that the request names.
    set: Option<&'a str>,
}

impl<'a> ChangedUnit<'a> {
    /// `stored` has the records of the unit.
    pub(crate) fn new(
        name: &'a UnitName,
        set: Option<&'a str>,
        change: &UnitChange,
        stored: &Cluster,
    ) -> Self {
        let unit = stored.units.get(name);
        let previous = unit.and_then(|unit| unit.requirements.clone());
        let previous = previous.unwrap_or_default();
        let requirements = match change.file() {
            Some(file) => Arc::new(Requirements::from_unit_file(name, file)),
            None => Arc::clone(&previous),
        };
        let desired = change.desired_state();
        let was_launched = unit.is_some_and(|unit| unit.desired == DesiredState::Launched);
        let mut addresses = requirements.addresses.iter();
        let had_addresses = was_launched
            && addresses.all(|new| {
                previous
                    .addresses
                    .iter()
                    .any(|address| address.ip() == new.ip())
            });
        ChangedUnit {
            name,
            set,
            requirements,
            desired,
            has_new_file: change.file().is_some(),
            takes_addresses: desired == DesiredState::Launched && !had_addresses,
        }
    }

    /// Whether [`check_addresses`] may refuse the change. It never refuses to stop a unit.
    pub(crate) fn needs_check(&self) -> bool {
        let Requirements {
            addresses, domains, ..
        } = &*self.requirements;
        ((self.takes_addresses || self.has_new_file) && !addresses.is_empty())
            || (self.has_new_file && !domains.is_empty())
    }
}

/// Decides the changes of one request, and returns a result for each. `cluster` has all machines and
/// units. Of two units that ask for one address, the later one is refused.
pub(crate) fn check_addresses(
    changes: &[ChangedUnit<'_>],
    cluster: &Cluster,
    machines: &MachineAddresses,
) -> Vec<Result<(), RequestError>> {
    let stored = cluster.units.values();
    let stored = stored.filter_map(|unit| Some((&unit.name, &**unit.requirements.as_ref()?)));
    let changed = changes.iter().map(|unit| (unit.name, &*unit.requirements));
    let units: BTreeMap<&UnitName, &Requirements> = stored.chain(changed).collect();
    let mut launched = launched_with_addresses(changes, cluster);
    let registered = cluster.machines.values();
    let metadata: MachineMetadata = registered
        .map(|machine| (machine.id.to_string(), cluster.effective_metadata(machine)))
        .collect();
    let check = |unit: &'_ ChangedUnit<'_>, launched: &[&UnitName]| {
        if !unit.needs_check() {
            return Ok(());
        }
        let mut addresses = unit.requirements.addresses.iter();
        let conflict = addresses.find_map(|address| conflict_with_machine(address.ip(), machines));
        let rivals = launched.iter().copied().filter(|_| unit.takes_addresses);
        match conflict.or_else(|| conflict_with_unit(unit.name, rivals, &units, &metadata)) {
            Some(conflict) => Err(RequestError::conflict(conflict)),
            None => Ok(()),
        }
    };
    let mut owners = Owners::of(
        cluster,
        &changes
            .iter()
            .map(|change| Rollout::service(change.name))
            .collect(),
    );
    // each accepted unit takes its domains and addresses before the next one is checked
    let mut results = Vec::new();
    for unit in changes {
        let mut result = check(unit, &launched);
        if result.is_ok() && unit.needs_check() {
            result = owners.claim(&unit.requirements, &owner(cluster, unit.name, unit.set));
        }
        if result.is_ok() && unit.takes_addresses {
            launched.push(unit.name);
        }
        results.push(result);
    }
    results
}

/// The launched units that keep their addresses after the changes.
fn launched_with_addresses<'a>(
    changes: &[ChangedUnit<'_>],
    cluster: &'a Cluster,
) -> Vec<&'a UnitName> {
    let launched = cluster.units.values().filter(|unit| {
        let has_addresses = unit
            .requirements
            .iter()
            .any(|requirements| !requirements.addresses.is_empty());
        let change = || changes.iter().find(|change| *change.name == unit.name);
        let keeps_them = |change: &ChangedUnit<'_>| {
            change.desired == DesiredState::Launched && !change.takes_addresses
        };
        unit.desired == DesiredState::Launched && has_addresses && change().is_none_or(keeps_them)
    });
    launched.map(|unit| &unit.name).collect()
}
