//! Brings a snapshot up to date with the records, one changed item at a time.
//!
//! A unit's *spec* is what it asks of its machines. It changes in two steps: `update_unit` only
//! reports that it differs, and `apply_spec` replaces it. In between, the caller takes the unit off
//! its machines, because the old spec says what to subtract from them.

use std::collections::{BTreeMap, BTreeSet};

use model::condition::{Cause, Subject};
use model::{Cluster, MachineId, Order, Progress, Protocols, Rollout, UnitRecord};
use smallvec::SmallVec;
use unitfile::{Hash, UnitName};

use super::UnusablePort;
use super::spec::SpecSource;
use super::{MachineKey, Member, Snapshot, SpecChange, UnitKey, Units};

/// How a unit's records differ from the snapshot before the update.
pub(crate) struct UnitChange {
    /// The unit asks its machines for something else; see [`Snapshot::apply_spec`].
    pub(crate) new_spec: bool,
    source: Option<SpecSource>,
}

impl Snapshot {
    /// Adds all units of `cluster` by name, so that updating them does not have to search.
    pub(crate) fn with_units(cluster: &Cluster) -> Self {
        Snapshot {
            units: Units::new(cluster.units.keys()),
            ..Snapshot::default()
        }
    }

    /// The key of a unit name, which is added if it is new.
    pub(crate) fn unit_key(&mut self, name: &UnitName) -> UnitKey {
        self.units.find_or_add(name)
    }

    /// Updates a machine. Returns its key, and whether it differs from before.
    pub(crate) fn update_machine(
        &mut self,
        cluster: &Cluster,
        id: &MachineId,
    ) -> (MachineKey, bool) {
        let key = self.machines.find_or_add(id);
        let member = cluster.machines.get(id).map(|machine| Member {
            leaving: machine.leaving,
            restarting: machine.restarting,
            is_witness: machine.witness,
            cordon: cluster.cordons.get(id).cloned(),
            metadata: cluster.effective_metadata(machine),
            capacity: machine.capacity,
            incompatible_release: (!machine.protocols.overlap(Protocols::SUPPORTED))
                .then(|| machine.version.clone()),
            podman: machine.podman,
            networks: machine.networks.clone().unwrap_or_default(),
            disconnected_networks: machine.disconnected_networks.clone(),
            unusable_addresses: machine.unusable_addresses.clone(),
            network_problem: machine.network_problem().map(str::to_owned),
        });
        let machine = self.machines.get_mut(key);
        let mut changed = machine.member != member;
        machine.member = member;
        changed |= self.update_own_units(key, cluster.machines.get(id));
        (key, changed)
    }

    /// Takes in the results of a machine's checks: unusable ports, listeners, and the needs of
    /// units that are present or missing. They make no machine feasible or infeasible.
    pub(crate) fn update_conditions(&mut self, cluster: &Cluster, id: &MachineId) {
        self.unusable_ports.retain(|port| port.found_by != *id);
        let Some(key) = self.machines.find(id) else {
            return;
        };
        let (machine, record) = (self.machines.get_mut(key), cluster.machines.get(id));
        machine.address =
            record.and_then(|record| record.network_address().or(record.address.parse().ok()));
        machine.present.clear();
        machine.missing.clear();
        machine.listeners.clear();
        // only the conditions of a registered machine count
        for (subject, found) in record.and(cluster.conditions.get(id)).into_iter().flatten() {
            match subject {
                Subject::Path(port) if found.is_false() => {
                    self.unusable_ports.push(UnusablePort {
                        address: *port,
                        is_taken: found.cause() == Cause::PortTaken,
                        found_by: id.clone(),
                    });
                }
                Subject::Listener(..) | Subject::PrivateListener(..) => {
                    machine.listeners.push(subject.clone())
                }
                _ if !subject.is_need() => {}
                _ if found.is_true() => _ = machine.present.insert(subject.clone()),
                _ if found.is_false() => {
                    _ = machine.missing.insert(subject.clone(), found.true_until)
                }
                _ => {}
            }
        }
    }

    /// Updates the machine's own units, whose names it refuses. Returns whether they have changed.
    fn update_own_units(&mut self, key: MachineKey, machine: Option<&model::Machine>) -> bool {
        let own_units = machine.map(|machine| &machine.own_units);
        let own_units = own_units.filter(|units| !units.is_empty());
        let changed = self.own_units.get(&key) != own_units;
        match own_units {
            Some(units) => drop(self.own_units.insert(key, units.clone())),
            None => drop(self.own_units.remove(&key)),
        }
        changed
    }

    /// Updates a unit's assignment to a machine.
    pub(crate) fn update_assignment(&mut self, cluster: &Cluster, id: &MachineId, name: &UnitName) {
        let (unit, machine) = (self.units.find_or_add(name), self.machines.find_or_add(id));
        let assignments = cluster.schedule.get(id);
        let assignment = assignments.and_then(|assignments| assignments.get(name));
        let entry = self.units.get_mut(unit);
        entry.set_assignment(machine, assignment.cloned());
        self.update_recorded_units(unit, machine);
    }

    /// Updates a unit's own records. `record` is its entry in `cluster.units`.
    pub(crate) fn update_unit(
        &mut self,
        cluster: &Cluster,
        key: UnitKey,
        record: Option<&model::Unit>,
    ) -> UnitChange {
        let name = self.units[key].name.clone();
        let target = cluster
            .targets
            .get(&name)
            .map(|id| self.machines.find_or_add(id));
        let rescheduled = cluster.reschedules.get(&name);
        let unit = self.units.get_mut(key);
        let previous_target = std::mem::replace(&mut unit.target, target);
        unit.destroyed = cluster.destroyed_units.contains_key(&name);
        unit.record = record.map(UnitRecord::from);
        let current = rescheduled
            .filter(|rescheduled| record.is_some_and(|record| record.hash == rescheduled.hash));
        unit.failed_attempts =
            current.map_or_else(BTreeMap::new, |current| current.attempts.clone());
        if unit.failed_attempts.is_empty() {
            self.units_with_failed_attempts.remove(&key)
        } else {
            self.units_with_failed_attempts.insert(key)
        };
        match cluster.move_requests.get(&name) {
            Some(request) => drop(self.move_requests.insert(key, request.machine.clone())),
            None => drop(self.move_requests.remove(&key)),
        }
        for machine in previous_target.into_iter().chain(target) {
            self.update_recorded_units(key, machine);
        }
        if !cluster.rollouts.is_empty() || !self.rollout_versions.is_empty() {
            self.update_rollout_versions(cluster, key);
        }
        if !cluster.rollouts.is_empty() || !self.rollout_orders.is_empty() {
            self.update_rollout_orders(cluster, key);
        }
        let source = record.and_then(|record| SpecSource::new(record, target.is_some()));
        let new_spec = match (&self.units[key].spec, &source) {
            (Some(spec), Some(source)) => !source.describes(spec),
            (None, None) => false,
            _ => true,
        };
        UnitChange { new_spec, source }
    }

    /// Updates the versions that machines run of a global unit during its rollout.
    fn update_rollout_versions(&mut self, cluster: &Cluster, key: UnitKey) {
        let name = &self.units[key].name;
        let rollout = cluster.rollouts.get(&Rollout::service(name));
        let versions: BTreeMap<MachineId, Hash> = rollout
            .into_iter()
            .flat_map(|rollout| rollout.targets_of(name))
            .filter_map(|(id, target)| Some((id.machine.clone()?, target.current)))
            .collect();
        if versions.is_empty() {
            self.rollout_versions.remove(&key)
        } else {
            self.rollout_versions.insert(key, versions)
        };
    }

    /// Updates the machines whose turn it is to restart or reload a global unit.
    fn update_rollout_orders(&mut self, cluster: &Cluster, key: UnitKey) {
        let name = &self.units[key].name;
        let rollout = cluster.rollouts.get(&Rollout::service(name));
        let orders: BTreeMap<MachineId, Order> = rollout
            .into_iter()
            .flat_map(|rollout| rollout.open_targets_of(name))
            .filter(|(_, target)| target.state == Progress::InProgress)
            .filter_map(|(id, _)| Some((id.machine.clone()?, rollout?.order?)))
            .collect();
        if orders.is_empty() {
            self.rollout_orders.remove(&key)
        } else {
            self.rollout_orders.insert(key, orders)
        };
    }

    /// Indexes what a unit asks for now. The unit must be on no machine.
    pub(crate) fn apply_spec(&mut self, unit: UnitKey, change: UnitChange) -> SpecChange {
        self.replace_spec(unit, change.source)
    }

    /// Finds out again which units may evict one another.
    pub(crate) fn update_replacement(&mut self) {
        self.replacement_is_stale = false;
        self.replacement_components = self.find_replacement_components();
    }

    /// Notes which machines are unresponsive. Returns those that respond again.
    pub(crate) fn update_unresponsive(
        &mut self,
        machines: &BTreeSet<MachineId>,
    ) -> Vec<MachineKey> {
        let previous = std::mem::replace(&mut self.unresponsive_machines, machines.clone());
        previous
            .difference(machines)
            .filter_map(|id| self.machines.find(id))
            .collect()
    }

    /// Notes which machines are unstable. That makes no machine feasible or infeasible.
    pub(crate) fn update_unstable(&mut self, cluster: &Cluster) {
        let is_unstable = |id: &&MachineId| cluster.instability(id, self.departures.now).is_some();
        self.unstable_machines = cluster.losses.keys().filter(is_unstable).cloned().collect();
    }

    pub(super) fn update_recorded_units(&mut self, unit: UnitKey, machine: MachineKey) {
        let is_recorded = self.units[unit].is_recorded_on(machine);
        let units = &mut self.machines.get_mut(machine).recorded_units;
        if is_recorded {
            units.insert(unit)
        } else {
            units.remove(&unit)
        };
    }

    /// Forgets a unit that no record mentions and that is on no machine.
    pub(crate) fn remove_unit(&mut self, unit: UnitKey) {
        self.replace_reports(unit, SmallVec::new());
        self.failing_units.remove(&unit);
        self.failed_services.remove(&unit);
        self.skipped_units.remove(&unit);
        self.first_runs.remove(&unit);
        self.units_with_failed_attempts.remove(&unit);
        self.move_requests.remove(&unit);
        self.rollout_versions.remove(&unit);
        self.rollout_orders.remove(&unit);
        self.units.remove(unit);
    }

    /// Forgets a machine that is no member, and that no unit refers to.
    pub(crate) fn remove_machine(&mut self, machine: MachineKey) {
        self.machines.remove(machine);
    }
}
