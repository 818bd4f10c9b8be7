//! Lists the volumes, each with what the failure of its machine would leave of it.
//!
//! The holder of a volume is the machine with its valid data. Each machine lists the directories
//! that it has in its inventory. A gap is a reason why a volume is less protected than it could be.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::v2::{Problem, ProblemKind, Severity, Volume, VolumeReplica, VolumeState};
use model::volume::{
    DATA_DIRECTORY, Directory, Gap, InventoryEntry, Level, OldKind, VolumeMode, VolumeName,
};
use model::{Cluster, DesiredState, MachineId, Refusal, Unit};
use scheduler::{Explainer, FailoverOutcome};
use unitfile::UnitName;

/// What would become of each unit on the holders of replicated volumes.
type Outcomes<'a> = BTreeMap<(&'a MachineId, &'a UnitName), &'a FailoverOutcome>;

/// Lists the directories of all volumes. `now` is the time since the Unix epoch.
pub fn volumes(cluster: &Cluster, explainer: &mut Explainer, now: Duration) -> Vec<Volume> {
    let replicated = cluster
        .units
        .values()
        .flat_map(|unit| &unit.requirements)
        .flat_map(|unit| unit.replicated_volumes());
    let holders = BTreeSet::from_iter(
        replicated.filter_map(|name| Some(&cluster.volumes.managed(name)?.machine)),
    );
    let simultaneous_failures = 1;
    let failovers = explainer.forecast(cluster, holders, simultaneous_failures);
    let outcomes = Outcomes::from_iter(failovers.iter().flat_map(|failover| {
        failover
            .units
            .iter()
            .map(|unit| ((&failover.from, unit), &failover.outcome))
    }));
    let users_by_volume = users_by_volume(cluster);
    let empty_entry = InventoryEntry::default();
    let mut all = Vec::new();
    for ((name, machine), entry) in inventory_entries(cluster, &empty_entry) {
        let users = users_by_volume.get(name).map_or(&[][..], Vec::as_slice);
        let units = &units_on(cluster, name, machine, users);
        let directory = Directory {
            cluster,
            name,
            machine,
            units,
        };
        let common = Volume {
            units: Vec::from_iter(entry.unit.iter().map(ToString::to_string)),
            name: name.to_string(),
            machine_id: machine.to_string(),
            offline: !cluster.machines.contains_key(machine),
            ..Volume::default()
        };
        // List the old directories, whose data was moved or replaced. Name any user of the volume
        // if the entry has no unit: the machine of a replica may never have run one.
        let owner = entry.unit.as_ref().or(users.first().map(|it| &it.name));
        all.extend(entry.old.iter().map(|old| Volume {
            state: match old.kind {
                OldKind::Moved => VolumeState::Moved,
                OldKind::Replaced => VolumeState::Replaced,
            },
            units: Vec::from_iter(owner.map(ToString::to_string)),
            path: old.path.clone(),
            expires: old.expires(cluster.volumes.all.get(name)),
            ..common.clone()
        }));
        if is_volume(directory, entry) {
            all.push(describe_directory(common, directory, users, &outcomes, now));
        }
    }
    all.sort();
    all
}

/// The units that name each volume, on whichever machine.
pub(crate) fn users_by_volume(cluster: &Cluster) -> BTreeMap<&VolumeName, Vec<&Unit>> {
    let mut users: BTreeMap<&VolumeName, Vec<&Unit>> = BTreeMap::new();
    for unit in cluster.units.values().filter(|it| !it.name.is_template()) {
        for name in unit.requirements.iter().flat_map(|it| it.volume_names()) {
            users.entry(name).or_default().push(unit);
        }
    }
    users
}

/// The entries of all inventories. A holder whose inventory lacks its volume gets `empty_entry`, so
/// that the volume is still listed.
fn inventory_entries<'a>(
    cluster: &'a Cluster,
    empty_entry: &'a InventoryEntry,
) -> BTreeMap<(&'a VolumeName, &'a MachineId), &'a InventoryEntry> {
    let records = &cluster.volumes;
    let mut entries = BTreeMap::new();
    for (name, record) in records.all.iter().filter(|(_, it)| !it.ended) {
        entries.insert((name, &record.machine), empty_entry);
    }
    for (machine, inventory) in records.inventories.iter() {
        let volumes = inventory.volumes.iter();
        entries.extend(volumes.map(|(name, it)| ((name, machine), it)));
    }
    entries
}

/// The links that lead from a managed volume to data which no move, replica or backup includes.
pub(crate) fn outside_links(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let records = &cluster.volumes;
    records.all.keys().filter_map(|name| {
        let holder = &records.managed(name)?.machine;
        let entry = records.inventories.get(holder)?.volumes.get(name)?;
        let link = entry.outside_link.as_ref()?;
        let message = format!(
            "{} in {name} is a link to {}: moves, replicas and backups leave that data out; move it into the volume.",
            link.path, link.target
        );
        Some(ProblemKind::Data.with(Severity::Risk, message).affecting(&entry.unit))
    })
}

/// Returns the machines on which the units of a directory would continue after a failure of its
/// machine, or why they would not. One unit that manages the volume and can move is enough.
///
/// The list is empty if the units have already lost their machine and found no other. `None` means
/// that there is no forecast, as for inactive units; the replicas alone then decide the protection.
fn forecast(
    directory: Directory<'_>,
    outcomes: &Outcomes<'_>,
) -> Option<Result<Vec<MachineId>, Gap>> {
    let managing = directory.units.iter().filter(|unit| {
        unit.requirements
            .iter()
            .any(|unit| unit.managed_volumes().is_some())
    });
    let outcomes = managing
        .clone()
        .filter_map(|unit| outcomes.get(&(directory.machine, &unit.name)));
    let cannot_move = |outcome: &FailoverOutcome| !matches!(outcome, FailoverOutcome::Moves(_));
    let Some(outcome) = outcomes.min_by_key(|outcome| cannot_move(outcome)) else {
        return are_stranded(directory.cluster, managing.copied()).then_some(Ok(Vec::new()));
    };
    Some(match outcome {
        FailoverOutcome::Moves(machines) => Ok(machines.clone()),
        FailoverOutcome::Sticky | FailoverOutcome::Ends => Err(Gap::Pinned),
        FailoverOutcome::NoReplica(other) if other != directory.name => {
            Err(Gap::TiedVolume(other.clone()))
        }
        FailoverOutcome::NoReplica(_) => Err(Gap::Unsuitable),
        FailoverOutcome::Refused(refusals) => Err(gap_of(refusals)),
    })
}

/// Whether some of the units need a machine, and none of those has a live one.
fn are_stranded<'a>(cluster: &Cluster, units: impl Iterator<Item = &'a Unit>) -> bool {
    let has_live_machine = |unit: &&Unit| {
        let target = cluster.targets.get(&unit.name);
        target.is_some_and(|id| cluster.machines.contains_key(id))
    };
    let wanted = Vec::from_iter(units.filter(|unit| unit.desired != DesiredState::Inactive));
    !wanted.is_empty() && !wanted.iter().any(has_live_machine)
}

fn gap_of(refusals: &[(MachineId, Refusal)]) -> Gap {
    let mut lacks = Vec::new();
    for (id, refusal) in refusals {
        match refusal {
            Refusal::MachineIdMismatch(_) => return Gap::Pinned,
            Refusal::Lacks(subject) => lacks.push((id.clone(), subject.clone())),
            _ => {}
        }
    }
    if lacks.is_empty() {
        Gap::Unsuitable
    } else {
        Gap::SuccessorsLack(lacks)
    }
}

/// Those of the `users` of a volume whose directory is the one on this machine.
///
/// All users of a managed volume belong to its holder. For another volume, a user belongs to its
/// own machine or, while it has none, to the machine on which the volume was last used.
fn units_on<'a>(
    cluster: &Cluster,
    name: &VolumeName,
    machine: &MachineId,
    users: &[&'a Unit],
) -> Vec<&'a Unit> {
    let was_last_used_here = cluster.volumes.last_used_on(name) == [machine];
    let assigned = cluster.schedule.get(machine);
    let is_here = |unit: &&Unit| match cluster.volumes.managed(name) {
        Some(record) => record.machine == *machine,
        None if assigned.is_some_and(|it| it.contains_key(&unit.name)) => true,
        None => was_last_used_here && !cluster.targets.contains_key(&unit.name),
    };
    users.iter().copied().filter(is_here).collect()
}

/// Whether a directory is listed as a volume. An inventory also has directories that merely lie
/// beside volumes, such as `/var/lib/dpkg`.
fn is_volume(directory: Directory<'_>, entry: &InventoryEntry) -> bool {
    let is_known = entry.unit.is_some()
        || !directory.units.is_empty()
        || matches!(directory.name, VolumeName::Podman(_))
        || directory.name.to_string().starts_with(DATA_DIRECTORY);
    directory.record().is_some() || (is_known && !entry.absent)
}

/// Adds the state, the replicas and the protection of a directory to `volume`.
fn describe_directory(
    mut volume: Volume,
    directory: Directory<'_>,
    users: &[&Unit],
    outcomes: &Outcomes<'_>,
    now: Duration,
) -> Volume {
    let Directory {
        cluster,
        name,
        units,
        ..
    } = directory;
    if let Some(mode) = directory.mode() {
        let mut requirements = units.iter().flat_map(|it| &it.requirements);
        volume.state = VolumeState::InUse;
        volume.units = units.iter().map(|it| it.name.to_string()).collect();
        volume.mode = mode.as_str().to_owned();
        volume.sticky = requirements.any(|it| it.sticky || it.global);
    } else if !users.is_empty() {
        volume.state = VolumeState::LeftBehind;
    }
    if let Some(record) = directory.record() {
        let replica = |machine: &MachineId| {
            let valid = directory.replicas().find(|(id, _)| *id == machine);
            VolumeReplica {
                machine_id: machine.to_string(),
                age_seconds: valid.map(|(_, it)| it.age(now).as_secs()),
            }
        };
        volume.moving_to = record.transfer.iter().map(|it| it.to.to_string()).collect();
        volume.replicas = record.replicas.iter().map(replica).collect();
    }
    // Protection is not judged for data that may be lost, nor for a directory of a managed volume
    // on another machine than its holder.
    let with_all_users = Directory {
        units: users,
        ..directory
    };
    let is_scratch = with_all_users.mode() == Some(VolumeMode::Scratch);
    let is_superseded = cluster.volumes.managed(name).is_some() && directory.record().is_none();
    if is_scratch || is_superseded {
        return volume;
    }
    let protection = directory.protection(forecast(directory, outcomes), now);
    let (problems, limits) = protection.gaps.into_iter().partition(Gap::is_problem);
    let describe = |gaps: Vec<Gap>| gaps.iter().map(|it| it.describe(name)).collect();
    Volume {
        protection: protection.level.into(),
        survives: protection.level == Level::Failover,
        successors: protection
            .successors
            .iter()
            .map(ToString::to_string)
            .collect(),
        backup_time: protection.backup_time,
        verify_time: protection.verify_time,
        problems: describe(problems),
        limits: describe(limits),
        ..volume
    }
}
