//! A consistent snapshot of the cluster. The submodules have the queries about one subject each.

mod conditions;
mod domains;
mod machines;
mod network;
mod operations;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use unitfile::{Hash, UnitName};

use crate::condition::{Checker, Checks, Conditions, Subject};
use crate::deployment::{Parts, SetRecord};
use crate::fence::Claim;
use crate::maintenance::{Displaced, Reboot};
use crate::operation::{self, Operation};
use crate::rollout::RolloutProgress;
use crate::superseded::{Absence, Boot, Servers};
use crate::volume::VolumeRecords;
use crate::{
    Assignment, ChangeSet, ChangedItem, Cordon, DesiredState, FileRecord, Losses, LostMachine,
    Machine, MachineId, MachineStates, MoveRequest, Phase, RanOn, RecordChange, Requirements,
    Reschedule, Rollout, Unit, UnitRecord, UnitState,
};

/// All records of the cluster at one revision.
///
/// [`Cluster::apply`] keeps the snapshot up to date. The scheduler, the API and the agents read it.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The revision of the registry that the snapshot shows.
    pub revision: i64,
    /// Unit files by the hash of their content.
    pub files: BTreeMap<Hash, FileRecord>,
    /// Units by name.
    pub units: BTreeMap<UnitName, Unit>,
    /// Registered machines: those whose lease is alive.
    pub machines: BTreeMap<MachineId, Machine>,
    /// Metadata set through the API. It overrides the machine's own; an empty value hides a key.
    pub metadata_overrides: BTreeMap<MachineId, BTreeMap<String, String>>,
    /// Cordoned machines, which get no new units. A cordon also applies while the machine is lost.
    pub cordons: BTreeMap<MachineId, Cordon>,
    /// Machines whose lease expired recently, or that still have units assigned.
    pub lost_machines: BTreeMap<MachineId, LostMachine>,
    /// How often machines were lost lately.
    pub losses: BTreeMap<MachineId, Losses>,
    /// Lost machines that an operator has given up with `fleetctl forget`.
    pub forgotten_machines: BTreeSet<MachineId>,
    /// Units that an operator has asked to move, with the machine to move them to.
    pub move_requests: BTreeMap<UnitName, MoveRequest>,
    /// The units assigned to each machine. A lost machine keeps its assignments until the leader
    /// deletes them.
    pub schedule: BTreeMap<MachineId, BTreeMap<UnitName, Assignment>>,
    /// Units that each machine is ordered to stop and remove. An order stays until the machine has
    /// confirmed it: a unit that is merely missing from the schedule keeps running.
    pub removals: BTreeMap<MachineId, BTreeSet<UnitName>>,
    /// Destroyed units whose removal has not been ordered yet, with the revision of the request.
    pub destroyed_units: BTreeMap<UnitName, i64>,
    /// Units that machines report but that have no record, because the record was deleted or an
    /// earlier state of the registry was restored.
    pub units_missing_record: BTreeSet<UnitName>,
    /// The generation of each machine for which its schedule was decided.
    pub scheduled_generations: BTreeMap<MachineId, i64>,
    /// The epoch in which each machine's schedule was decided. A new epoch begins when records were
    /// lost or rolled back.
    pub scheduled_epochs: BTreeMap<MachineId, u64>,
    /// The machine to which each unit is scheduled. Global units have no target.
    pub targets: BTreeMap<UnitName, MachineId>,
    /// Units that were moved because they failed repeatedly.
    pub reschedules: BTreeMap<UnitName, Reschedule>,
    /// The machines on which units with conditions have run.
    pub ran_on: BTreeMap<UnitName, RanOn>,
    /// The latest rollout of each service: a template, or a unit that is no instance.
    pub rollouts: BTreeMap<UnitName, Rollout>,
    /// The latest deployments of each set.
    pub sets: BTreeMap<Arc<str>, SetRecord>,
    /// The contents of deployments.
    pub deployment_parts: Parts,
    /// The running and the recently ended operations, by [`Operation::key`].
    pub operations: BTreeMap<String, Operation>,
    /// The latest request to reboot machines.
    pub reboot: Option<Reboot>,
    /// The units that machines had when they went down.
    pub displaced: BTreeMap<MachineId, Displaced>,
    /// The claims of units with `Fence=yes`.
    pub claims: BTreeMap<UnitName, Claim>,
    /// Where the data of units is.
    pub volumes: VolumeRecords,
    /// The state of each unit, as each machine reports it.
    pub unit_states: BTreeMap<UnitName, MachineStates>,
    /// What the leader has asked the machines to check.
    pub checks: BTreeMap<Checker, Checks>,
    /// What each machine has checked. Read it with [`Cluster::condition`].
    pub conditions: BTreeMap<MachineId, Conditions>,
    /// Where the units of each boot of a machine listen.
    pub servers: BTreeMap<Boot, Servers>,
    /// Which of these servers are superseded.
    pub superseded: BTreeMap<String, Absence>,
    /// For each need of a unit, how many units have it.
    pub needs: BTreeMap<Subject, usize>,
    /// The machine that leads the cluster.
    pub leader: Option<MachineId>,
    /// The units whose files refer to a template that systemd instantiates, by the template.
    pub template_users: BTreeMap<UnitName, BTreeSet<UnitName>>,
    /// The units that systemd stops together with a unit, by that unit.
    pub dependents: BTreeMap<UnitName, BTreeSet<UnitName>>,
    /// For each name in a `PropagatesStopTo=`, the units that have it.
    pub stoppers: BTreeMap<UnitName, BTreeSet<UnitName>>,
    /// For each pattern in a `MachineOf=`, the units that have it.
    pub followers: BTreeMap<String, BTreeSet<UnitName>>,
    /// The units that are [stand-ins](crate::stand_in).
    pub stand_ins: BTreeSet<UnitName>,
    /// Units whose unit file is missing, by the hash of the file.
    pub units_missing_file: BTreeMap<Hash, BTreeSet<UnitName>>,
}

impl Cluster {
    /// Whether a machine may have an address or run a fenced unit.
    pub fn has_claims(&self, machine: &MachineId) -> bool {
        self.claims.values().any(|claim| claim.machine == *machine)
    }

    /// Whether other members may end a machine's lease early. They may not if it has claims: it
    /// keeps its addresses and fenced units until the lease ends by its own clock.
    pub fn may_expire_early(&self, machine: &MachineId) -> bool {
        !self.has_claims(machine) && self.machines.get(machine).is_some_and(|it| it.early_expiry)
    }

    /// Whether a unit with conditions has run on a machine; see [`RanOn`].
    pub fn has_run_on(&self, unit: &UnitName, machine: &MachineId) -> bool {
        let record = self.ran_on.get(unit);
        record.is_some_and(|record| record.machines.contains(machine))
    }

    /// Applies a record change to the snapshot.
    pub fn apply(&mut self, change: RecordChange) {
        self.apply_tracked(change, &mut ChangeSet::All);
    }

    /// The operation that has emptied a machine, for as long as the machine stays drained.
    pub fn finished_drain(&self, machine: &MachineId) -> Option<&Operation> {
        let cordon = self.cordons.get(machine)?;
        let drains = self.operations.values().filter(|operation| {
            operation.kind == operation::Kind::Drain && operation.subject == machine.as_str()
        });
        // exclude the temporary drain of a reboot, which is recognized by its grace period
        let is_for_good = cordon.drain.is_some() && cordon.grace.is_zero();
        let latest = drains.max_by_key(|operation| operation.number)?;
        (is_for_good && latest.state == Phase::Succeeded).then_some(latest)
    }

    /// The offline machine to which `MachineID=` binds a unit.
    pub fn awaited_machine(&self, unit: &UnitName) -> Option<&MachineId> {
        let requirements = self.units.get(unit)?.requirements.as_ref()?;
        requirements.machine_id.as_ref()?;
        let mut known = self
            .lost_machines
            .keys()
            .chain(self.volumes.inventories.keys());
        known.find(|id| {
            !self.machines.contains_key(*id) && requirements.other_machine_id(id).is_none()
        })
    }

    /// Applies a record change to the snapshot, and adds the affected items to `changes`.
    pub fn apply_tracked(&mut self, change: RecordChange, changes: &mut ChangeSet) {
        if let Some(item) = change.changed_item() {
            changes.add(item);
        }
        match change {
            RecordChange::File(hash, file) => {
                for unit in self.apply_file(hash, file) {
                    changes.add(ChangedItem::Unit(unit));
                }
            }
            RecordChange::Unit(name, record) => self.apply_unit(&name, record),
            RecordChange::Machine(id, machine) => set(&mut self.machines, id, machine),
            RecordChange::Metadata(id, key, value) => {
                set_nested(&mut self.metadata_overrides, id, key, value);
            }
            RecordChange::Cordon(id, cordon) => set(&mut self.cordons, id, cordon),
            RecordChange::MoveRequest(unit, request) => set(&mut self.move_requests, unit, request),
            RecordChange::Lost(id, record) => set(&mut self.lost_machines, id, record),
            RecordChange::Losses(id, record) => set(&mut self.losses, id, record),
            RecordChange::Forgotten(id, true) => drop(self.forgotten_machines.insert(id)),
            RecordChange::Forgotten(id, false) => drop(self.forgotten_machines.remove(&id)),
            RecordChange::Assignment(id, unit, assignment) => {
                self.clear_removal(&id, &unit);
                set_nested(&mut self.schedule, id, unit, assignment);
            }
            RecordChange::Removal(id, unit) => {
                set_nested(&mut self.schedule, id.clone(), unit.clone(), None);
                self.removals.entry(id).or_default().insert(unit);
            }
            RecordChange::Destroyed(unit, revision) => {
                set(&mut self.destroyed_units, unit, revision);
            }
            RecordChange::ScheduleHeader(id, header) => {
                let generation = header.map(|header| header.generation);
                let epoch = header.map(|header| header.epoch);
                set(&mut self.scheduled_generations, id.clone(), generation);
                set(&mut self.scheduled_epochs, id, epoch);
            }
            RecordChange::Target(unit, machine) => set(&mut self.targets, unit, machine),
            RecordChange::UnitState(unit, id, state) => {
                let states = self.unit_states.entry(unit.clone()).or_default();
                states.set(id, state);
                if states.is_empty() {
                    self.unit_states.remove(&unit);
                }
                self.update_missing_record(&unit);
            }
            RecordChange::Reschedule(unit, record) => set(&mut self.reschedules, unit, record),
            RecordChange::RanOn(unit, record) => set(&mut self.ran_on, unit, record),
            RecordChange::Rollout(service, rollout) => {
                self.apply_rollout(&service, rollout, changes);
            }
            RecordChange::RolloutProgress(service, progress) => {
                self.apply_progress(&service, progress, changes);
            }
            RecordChange::Set(name, record) => set(&mut self.sets, name, record),
            RecordChange::DeploymentPart(id, part) => {
                for file in self.deployment_parts.set(id, part) {
                    changes.add(ChangedItem::File(file));
                }
            }
            RecordChange::Operation(subject, record) => set(&mut self.operations, subject, record),
            RecordChange::Reboot(reboot) => self.reboot = reboot.map(|it| *it),
            RecordChange::Displaced(id, record) => set(&mut self.displaced, id, record),
            RecordChange::Claim(unit, claim) => set(&mut self.claims, unit, claim),
            RecordChange::Volume(change) => self.volumes.apply(*change),
            RecordChange::Checks(checker, checks) => set(&mut self.checks, checker, checks),
            RecordChange::Condition(id, subject, condition) => {
                set_nested(&mut self.conditions, id, subject, condition)
            }
            RecordChange::Servers(boot, record) => set(&mut self.servers, boot, record),
            RecordChange::Superseded(name, entry) => set(&mut self.superseded, name, entry),
            RecordChange::Leader(machine) => self.leader = machine,
        }
    }

    /// Whether a machine is of the kind that a unit needs, whatever runs there now.
    pub fn is_suitable(&self, machine: &Machine, requirements: &Requirements) -> bool {
        let volumes = requirements.managed_volumes();
        let is_replicated = volumes.is_some_and(|it| it.mode.is_replicated());
        !machine.witness
            && (volumes.is_none() || machine.protocols.include(crate::protocol::VOLUMES))
            && (!is_replicated || self.volumes.can_replicate(&machine.id))
            && (!requirements.is_quadlet || machine.podman.is_some())
            && (requirements.selector).matches(&self.effective_metadata(machine))
    }

    /// The metadata of a machine as the scheduler uses it: the machine's own with the overrides set
    /// through the API.
    pub fn effective_metadata(&self, machine: &Machine) -> BTreeMap<String, String> {
        let mut metadata = machine.metadata.clone();
        let overrides = self.metadata_overrides.get(&machine.id);
        for (key, value) in overrides.into_iter().flatten() {
            if value.is_empty() {
                metadata.remove(key)
            } else {
                metadata.insert(key.clone(), value.clone())
            };
        }
        metadata
    }

    /// Units that run on machines although the registry has no record of them, with the reported
    /// state.
    ///
    /// An orphan keeps running until an operator destroys it or writes its record back. A unit that
    /// its machine is ordered to remove is no orphan.
    pub fn orphans(&self) -> impl Iterator<Item = (&UnitName, &MachineId, &UnitState)> {
        let reported = self.units_missing_record.iter().flat_map(|unit| {
            let states = self.unit_states.get(unit).into_iter().flatten();
            states.map(move |(machine, state)| (unit, machine, state))
        });
        reported.filter(|(unit, machine, state)| {
            state.current_state != DesiredState::Inactive
                && !self.destroyed_units.contains_key(*unit)
                && !self.is_removal_ordered(machine, unit)
        })
    }

    /// Whether a machine is ordered to remove a unit.
    pub fn is_removal_ordered(&self, machine: &MachineId, unit: &UnitName) -> bool {
        let units = self.removals.get(machine);
        units.is_some_and(|units| units.contains(unit))
    }

    /// The state to which its machine has brought a unit; none if the unit does not exist.
    ///
    /// A unit is inactive until its target machine has reported a state. A global unit has no
    /// target, and so is always inactive.
    pub fn current_state(&self, unit: &UnitName) -> Option<DesiredState> {
        self.units.get(unit)?;
        let target = self.targets.get(unit);
        let state = target.and_then(|machine| self.unit_states.get(unit)?.get(machine));
        Some(state.map_or(DesiredState::Inactive, |state| state.current_state))
    }

    /// Applies a change to a unit file, and returns the units whose requirements changed with it.
    fn apply_file(&mut self, hash: Hash, file: Option<FileRecord>) -> Vec<UnitName> {
        let existed = self.files.contains_key(&hash);
        let exists = file.is_some();
        set(&mut self.files, hash, file);
        let affected_units: Vec<UnitName> = match (existed, exists) {
            (false, true) => {
                let units = self.units_missing_file.remove(&hash);
                units.into_iter().flatten().collect()
            }
            // The leader deletes unused files only: something else has deleted this one.
            (true, false) => {
                let users = self.units.values().filter(|unit| unit.hash == hash);
                users.map(|unit| unit.name.clone()).collect()
            }
            // The content behind a hash never changes.
            _ => Vec::new(),
        };
        for name in &affected_units {
            let requirements = self.requirements(name, hash);
            if let Some(unit) = self.units.get(name).cloned() {
                let unit = Unit {
                    requirements,
                    ..unit
                };
                self.set_unit(name, Some(unit));
            }
        }
        affected_units
    }

    fn apply_unit(&mut self, name: &UnitName, record: Option<UnitRecord>) {
        if let Some(previous_hash) = self.units.get(name).map(|unit| unit.hash) {
            self.clear_missing_file(previous_hash, name);
        }
        let unit = record.map(|record| Unit {
            requirements: self.requirements(name, record.hash),
            name: name.clone(),
            hash: record.hash,
            desired: record.desired,
            set: record.set,
            versions: record.versions,
            start_request: record.start_request,
            order: record.order,
            unknown_fields: record.unknown_fields,
        });
        self.set_unit(name, unit);
        self.update_missing_record(name);
    }

    /// Stores or deletes a unit, and updates the indexes: removes the entries of its old
    /// requirements, and adds those of the new ones.
    fn set_unit(&mut self, name: &UnitName, unit: Option<Unit>) {
        if let Some(old) = self.units.get(name).and_then(|it| it.requirements.as_ref()) {
            for need in old.needs.iter().filter(|_| !name.is_template()) {
                let others = self.needs.get(&need.subject).map(|units| units - 1);
                set(
                    &mut self.needs,
                    need.subject.clone(),
                    others.filter(|units| *units > 0),
                );
            }
            for used in &old.templates {
                remove_member(&mut self.template_users, &used.template, name);
            }
            for peer in &old.peers {
                remove_member(&mut self.followers, &peer.pattern(), name);
            }
            for stopped in &old.stops {
                remove_member(&mut self.stoppers, stopped, name);
            }
            for dependency in &old.stops_with {
                remove_member(&mut self.dependents, dependency, name);
            }
        }
        if let Some(new) = unit.as_ref().and_then(|it| it.requirements.as_ref()) {
            for need in new.needs.iter().filter(|_| !name.is_template()) {
                *self.needs.entry(need.subject.clone()).or_default() += 1;
            }
            for used in &new.templates {
                let users = self.template_users.entry(used.template.clone());
                users.or_default().insert(name.clone());
            }
            for peer in &new.peers {
                let followers = self.followers.entry(peer.pattern());
                followers.or_default().insert(name.clone());
            }
            for stopped in &new.stops {
                let stoppers = self.stoppers.entry(stopped.clone());
                stoppers.or_default().insert(name.clone());
            }
            for dependency in &new.stops_with {
                let dependents = self.dependents.entry(dependency.clone());
                dependents.or_default().insert(name.clone());
            }
        }
        self.stand_ins.remove(name);
        self.stand_ins.extend(
            unit.iter()
                .filter(|it| it.is_stand_in())
                .map(|it| it.name.clone()),
        );
        set(&mut self.units, name.clone(), unit);
    }

    /// Stores or deletes a rollout. Adds to `changes` the unit files that may be unused now, and
    /// the global units whose machines may have to run another version.
    fn apply_rollout(
        &mut self,
        service: &UnitName,
        rollout: Option<Rollout>,
        changes: &mut ChangeSet,
    ) {
        let previous = match rollout {
            Some(rollout) => self.rollouts.insert(service.clone(), rollout),
            None => self.rollouts.remove(service),
        };
        let (previous, current) = (previous.iter(), self.rollouts.get(service).into_iter());
        let files: BTreeSet<Hash> = previous.clone().flat_map(Rollout::unit_files).collect();
        let global_units: BTreeSet<&UnitName> = previous
            .chain(current)
            .flat_map(Rollout::global_units)
            .collect();
        for file in files {
            changes.add(ChangedItem::File(file));
        }
        for unit in global_units {
            changes.add(ChangedItem::Unit(unit.clone()));
        }
    }

    /// Applies a step to its rollout, unless the rollout's record is newer. Adds the same items to
    /// `changes` as [`apply_rollout`](Self::apply_rollout), for the targets of the step.
    fn apply_progress(
        &mut self,
        service: &UnitName,
        progress: RolloutProgress,
        changes: &mut ChangeSet,
    ) {
        let rollout = self.rollouts.get_mut(service);
        let Some(rollout) = rollout.filter(|it| it.revision <= progress.revision) else {
            return;
        };
        rollout.revision = progress.revision;
        let changed = progress.changed.into_iter().map(|(id, it)| (id, Some(it)));
        for (id, target) in changed.chain(progress.removed.into_keys().map(|id| (id, None))) {
            if id.machine.is_some() {
                changes.add(ChangedItem::Unit(id.unit.clone()));
            }
            let previous = rollout.targets.get(&id).into_iter();
            for file in previous.flat_map(|it| [it.from, it.to, it.current]) {
                changes.add(ChangedItem::File(file));
            }
            set(&mut rollout.targets, id, target);
        }
    }

    /// The requirements of a unit; none while its unit file is missing. The unit is then listed in
    /// `units_missing_file`, and gets its requirements with the file.
    fn requirements(&mut self, name: &UnitName, hash: Hash) -> Option<Arc<Requirements>> {
        let Some(record) = self.files.get(&hash) else {
            let units = self.units_missing_file.entry(hash).or_default();
            units.insert(name.clone());
            return None;
        };
        let requirements = Requirements::from_unit_file(name, &record.file);
        Some(Arc::new(requirements))
    }

    fn update_missing_record(&mut self, unit: &UnitName) {
        if self.unit_states.contains_key(unit) && !self.units.contains_key(unit) {
            self.units_missing_record.insert(unit.clone())
        } else {
            self.units_missing_record.remove(unit)
        };
    }

    fn clear_removal(&mut self, machine: &MachineId, unit: &UnitName) {
        remove_member(&mut self.removals, machine, unit);
    }

    fn clear_missing_file(&mut self, hash: Hash, unit: &UnitName) {
        remove_member(&mut self.units_missing_file, &hash, unit);
    }
}

/// Inserts the value, or removes the key if there is none.
pub(crate) fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// The same for a map of maps, which keeps no empty inner map.
pub(crate) fn set_nested<A: Ord, B: Ord, V>(
    map: &mut BTreeMap<A, BTreeMap<B, V>>,
    outer_key: A,
    inner_key: B,
    value: Option<V>,
) {
    match map.entry(outer_key) {
        Entry::Vacant(entry) => {
            if let Some(value) = value {
                entry.insert(BTreeMap::from([(inner_key, value)]));
            }
        }
        Entry::Occupied(mut entry) => {
            set(entry.get_mut(), inner_key, value);
            if entry.get().is_empty() {
                entry.remove();
            }
        }
    }
}

/// Removes a member from the set at `key`, and the set with its last member.
fn remove_member<K: Ord, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: &K, member: &V) {
    if let Some(members) = map.get_mut(key) {
        members.remove(member);
        if members.is_empty() {
            map.remove(key);
        }
    }
}
