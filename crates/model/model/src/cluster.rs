//! A consistent snapshot of the cluster. The submodules have the queries about one subject each.

mod conditions;
mod domains;
mod machines;
mod network;
mod operations;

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
    Reschedule, Rollout, SharedMap, SharedSet, Unit, UnitRecord, UnitState,
};

/// All records of the cluster at one revision.
///
/// [`Cluster::apply`] keeps the snapshot up to date. The scheduler, the API and the agents read it.
/// A clone shares all records with the original, and takes constant time.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The revision of the registry that the snapshot shows.
    pub revision: i64,
    /// Unit files by the hash of their content.
    pub files: SharedMap<Hash, FileRecord>,
    /// Units by name.
    pub units: SharedMap<UnitName, Unit>,
    /// Registered machines: those whose lease is alive.
    pub machines: SharedMap<MachineId, Machine>,
    /// Metadata set through the API. It overrides the machine's own; an empty value hides a key.
    pub metadata_overrides: SharedMap<MachineId, SharedMap<String, String>>,
    /// Cordoned machines, which get no new units. A cordon also applies while the machine is lost.
    pub cordons: SharedMap<MachineId, Cordon>,
    /// Machines whose lease expired recently, or that still have units assigned.
    pub lost_machines: SharedMap<MachineId, LostMachine>,
    /// How often machines were lost lately.
    pub losses: SharedMap<MachineId, Losses>,
    /// Lost machines that an operator has given up with `fleetctl forget`.
    pub forgotten_machines: SharedSet<MachineId>,
    /// Units that an operator has asked to move, with the machine to move them to.
    pub move_requests: SharedMap<UnitName, MoveRequest>,
    /// The units assigned to each machine. A lost machine keeps its assignments until the leader
    /// deletes them.
    pub schedule: SharedMap<MachineId, SharedMap<UnitName, Assignment>>,
    /// Units that each machine is ordered to stop and remove. An order stays until the machine has
    /// confirmed it: a unit that is merely missing from the schedule keeps running.
    pub removals: SharedMap<MachineId, SharedSet<UnitName>>,
    /// Destroyed units whose removal has not been ordered yet, with the revision of the request.
    pub destroyed_units: SharedMap<UnitName, i64>,
    /// Units that machines report but that have no record, because the record was deleted or an
    /// earlier state of the registry was restored.
    pub units_missing_record: SharedSet<UnitName>,
    /// The generation of each machine for which its schedule was decided.
    pub scheduled_generations: SharedMap<MachineId, i64>,
    /// The epoch in which each machine's schedule was decided. A new epoch begins when records were
    /// lost or rolled back.
    pub scheduled_epochs: SharedMap<MachineId, u64>,
    /// The machine to which each unit is scheduled. Global units have no target.
    pub targets: SharedMap<UnitName, MachineId>,
    /// Units that were moved because they failed repeatedly.
    pub reschedules: SharedMap<UnitName, Reschedule>,
    /// The machines on which units with conditions have run.
    pub ran_on: SharedMap<UnitName, RanOn>,
    /// The latest rollout of each service: a template, or a unit that is no instance.
    pub rollouts: SharedMap<UnitName, Rollout>,
    /// The latest deployments of each set.
    pub sets: SharedMap<Arc<str>, SetRecord>,
    /// The contents of deployments.
    pub deployment_parts: Parts,
    /// The running and the recently ended operations, by [`Operation::key`].
    pub operations: SharedMap<String, Operation>,
    /// The latest request to reboot machines.
    pub reboot: Option<Reboot>,
    /// The units that machines had when they went down.
    pub displaced: SharedMap<MachineId, Displaced>,
    /// The claims of units with `Fence=yes`.
    pub claims: SharedMap<UnitName, Claim>,
    /// Where the data of units is.
    pub volumes: VolumeRecords,
    /// The state of each unit, as each machine reports it.
    pub unit_states: SharedMap<UnitName, MachineStates>,
    /// What the leader has asked the machines to check.
    pub checks: SharedMap<Checker, Checks>,
    /// What each machine has checked. Read it with [`Cluster::condition`].
    pub conditions: SharedMap<MachineId, Conditions>,
    /// Where the units of each boot of a machine listen.
    pub servers: SharedMap<Boot, Servers>,
    /// Which of these servers are superseded.
    pub superseded: SharedMap<String, Absence>,
    /// For each need of a unit, how many units have it.
    pub needs: SharedMap<Subject, usize>,
    /// The machine that leads the cluster.
    pub leader: Option<MachineId>,
    /// The units whose files refer to a template that systemd instantiates, by the template.
    pub template_users: SharedMap<UnitName, SharedSet<UnitName>>,
    /// The units that systemd stops together with a unit, by that unit.
    pub dependents: SharedMap<UnitName, SharedSet<UnitName>>,
    /// For each name in a `PropagatesStopTo=`, the units that have it.
    pub stoppers: SharedMap<UnitName, SharedSet<UnitName>>,
    /// For each pattern in a `MachineOf=`, the units that have it.
    pub followers: SharedMap<String, SharedSet<UnitName>>,
    /// The units that are [stand-ins](crate::stand_in).
    pub stand_ins: SharedSet<UnitName>,
    /// Units whose unit file is missing, by the hash of the file.
    pub units_missing_file: SharedMap<Hash, SharedSet<UnitName>>,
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
            RecordChange::Machine(id, machine) => self.machines.set(id, machine),
            RecordChange::Metadata(id, key, value) => {
                self.metadata_overrides.set_nested(id, key, value);
            }
            RecordChange::Cordon(id, cordon) => self.cordons.set(id, cordon),
            RecordChange::MoveRequest(unit, request) => self.move_requests.set(unit, request),
            RecordChange::Lost(id, record) => self.lost_machines.set(id, record),
            RecordChange::Losses(id, record) => self.losses.set(id, record),
            RecordChange::Forgotten(id, exists) => self.forgotten_machines.set(id, exists),
            RecordChange::Assignment(id, unit, assignment) => {
                self.removals.remove_member(&id, &unit);
                self.schedule.set_nested(id, unit, assignment);
            }
            RecordChange::Removal(id, unit) => {
                self.schedule.set_nested(id.clone(), unit.clone(), None);
                self.removals.or_default(id).insert(unit);
            }
            RecordChange::Destroyed(unit, revision) => {
                self.destroyed_units.set(unit, revision);
            }
            RecordChange::ScheduleHeader(id, header) => {
                let generation = header.map(|header| header.generation);
                let epoch = header.map(|header| header.epoch);
                self.scheduled_generations.set(id.clone(), generation);
                self.scheduled_epochs.set(id, epoch);
            }
            RecordChange::Target(unit, machine) => self.targets.set(unit, machine),
            RecordChange::UnitState(unit, id, state) => {
                let states = self.unit_states.or_default(unit.clone());
                states.set(id, state);
                if states.is_empty() {
                    self.unit_states.remove(&unit);
                }
                self.update_missing_record(&unit);
            }
            RecordChange::Reschedule(unit, record) => self.reschedules.set(unit, record),
            RecordChange::RanOn(unit, record) => self.ran_on.set(unit, record),
            RecordChange::Rollout(service, rollout) => {
                self.apply_rollout(&service, rollout, changes);
            }
            RecordChange::RolloutProgress(service, progress) => {
                self.apply_progress(&service, progress, changes);
            }
            RecordChange::Set(name, record) => self.sets.set(name, record),
            RecordChange::DeploymentPart(id, part) => {
                for file in self.deployment_parts.set(id, part) {
                    changes.add(ChangedItem::File(file));
                }
            }
            RecordChange::Operation(subject, record) => self.operations.set(subject, record),
            RecordChange::Reboot(reboot) => self.reboot = reboot.map(|it| *it),
            RecordChange::Displaced(id, record) => self.displaced.set(id, record),
            RecordChange::Claim(unit, claim) => self.claims.set(unit, claim),
            RecordChange::Volume(change) => self.volumes.apply(*change),
            RecordChange::Checks(checker, checks) => self.checks.set(checker, checks),
            RecordChange::Condition(id, subject, condition) => {
                self.conditions.set_nested(id, subject, condition)
            }
            RecordChange::Servers(boot, record) => self.servers.set(boot, record),
            RecordChange::Superseded(name, entry) => self.superseded.set(name, entry),
            RecordChange::Leader(machine) => self.leader = machine,
        }
    }

    /// Whether a machine is of the kind that a unit needs, whatever runs there now.
    pub fn is_suitable(&self, machine: &Machine, requirements: &Requirements) -> bool {
        let volumes = requirements.managed_volumes();
        let is_replicated = volumes.is_some_and(|it| it.mode.is_replicated());
        !machine.witness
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
        self.files.set(hash, file);
        let affected_units: Vec<UnitName> = match (existed, exists) {
            (false, true) => {
                let units = self.units_missing_file.remove(&hash);
                units.iter().flat_map(|it| it.iter()).cloned().collect()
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
            self.units_missing_file.remove_member(&previous_hash, name);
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
                self.needs
                    .set(need.subject.clone(), others.filter(|units| *units > 0));
            }
            for used in &old.templates {
                self.template_users.remove_member(&used.template, name);
            }
            for peer in &old.peers {
                self.followers.remove_member(&peer.pattern(), name);
            }
            for stopped in &old.stops {
                self.stoppers.remove_member(stopped, name);
            }
            for dependency in &old.stops_with {
                self.dependents.remove_member(dependency, name);
            }
        }
        if let Some(new) = unit.as_ref().and_then(|it| it.requirements.as_ref()) {
            for need in new.needs.iter().filter(|_| !name.is_template()) {
                *self.needs.or_default(need.subject.clone()) += 1;
            }
            for used in &new.templates {
                self.template_users
                    .or_default(used.template.clone())
                    .insert(name.clone());
            }
            for peer in &new.peers {
                self.followers
                    .or_default(peer.pattern())
                    .insert(name.clone());
            }
            for stopped in &new.stops {
                self.stoppers
                    .or_default(stopped.clone())
                    .insert(name.clone());
            }
            for dependency in &new.stops_with {
                self.dependents
                    .or_default(dependency.clone())
                    .insert(name.clone());
            }
        }
        let is_stand_in = unit.as_ref().is_some_and(Unit::is_stand_in);
        self.stand_ins.set(name.clone(), is_stand_in);
        self.units.set(name.clone(), unit);
    }

    /// Stores or deletes a rollout. Adds to `changes` the unit files that may be unused now, and
    /// the global units whose machines may have to run another version.
    fn apply_rollout(
        &mut self,
        service: &UnitName,
        rollout: Option<Rollout>,
        changes: &mut ChangeSet,
    ) {
        let previous = self.rollouts.remove(service);
        self.rollouts.set(service.clone(), rollout);
        let (previous, current) = (previous.as_deref().into_iter(), self.rollouts.get(service));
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
            match target {
                Some(target) => rollout.targets.insert(id, target),
                None => rollout.targets.remove(&id),
            };
        }
    }

    /// The requirements of a unit; none while its unit file is missing. The unit is then listed in
    /// `units_missing_file`, and gets its requirements with the file.
    fn requirements(&mut self, name: &UnitName, hash: Hash) -> Option<Arc<Requirements>> {
        let Some(record) = self.files.get(&hash) else {
            self.units_missing_file
                .or_default(hash)
                .insert(name.clone());
            return None;
        };
        let requirements = Requirements::from_unit_file(name, &record.file);
        Some(Arc::new(requirements))
    }

    fn update_missing_record(&mut self, unit: &UnitName) {
        let is_missing = self.unit_states.contains_key(unit) && !self.units.contains_key(unit);
        self.units_missing_record.set(unit.clone(), is_missing);
    }
}
