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
    let mut users: BTreeMap<&VolumeName, Vec<&Unit>> = BTreeMap::new();
    for unit in cluster.units.values().filter(|it| !it.name.is_template()) {
        for name in unit.requirements.iter().flat_map(|it| it.volume_names()) {
            users.entry(name).or_default().push(unit);
        }
    }
    // Collect the directories by volume and machine. A holder gets an empty entry first, so that
    // it appears even if its inventory does not list the volume.
    let (records, unlisted) = (&cluster.volumes, InventoryEntry::default());
    let mut entries = BTreeMap::new();
    for (name, record) in records.all.iter().filter(|(_, it)| !it.ended) {
        entries.insert((name, &record.machine), &unlisted);
    }
    for (machine, inventory) in records.inventories.iter() {
        let volumes = inventory.volumes.iter();
        entries.extend(volumes.map(|(name, it)| ((name, machine), it)));
    }
    let mut all = Vec::new();
    for ((name, machine), entry) in entries {
        let users = users.get(name).map_or(&[][..], Vec::as_slice);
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
        // fall back to any user of the volume: the machine of a replica may never have run a unit
        let owner = entry.unit.as_ref().or(users.first().map(|it| &it.name));
        all.extend(entry.old.iter().map(|old| Volume {
            state: match old.kind {
                OldKind::Moved => VolumeState::Moved,
                OldKind::Replaced => VolumeState::Replaced,
            },
            units: Vec::from_iter(owner.map(ToString::to_string)),
            path: old.path.clone(),
            expires: old.expires(records.all.get(name)),
            ..common.clone()
        }));
        if is_volume(directory, entry) {
            all.push(describe_directory(common, directory, users, &outcomes, now));
        }
    }
    all.sort();
    all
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
    let Some(outcome) =
        outcomes.min_by_key(|outcome| !matches!(outcome, FailoverOutcome::Moves(_)))
    else {
        // There is no forecast for these units. If they should run and none has a live machine, the
        // failure has already happened, and they have nowhere to continue.
        let cluster = directory.cluster;
        let has_machine = |unit: &&Unit| {
            cluster
                .targets
                .get(&unit.name)
                .is_some_and(|id| cluster.machines.contains_key(id))
        };
        let mut wanted = managing
            .filter(|unit| unit.desired != DesiredState::Inactive)
            .peekable();
        let is_stranded = wanted.peek().is_some() && !wanted.any(has_machine);
        return is_stranded.then_some(Ok(Vec::new()));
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
fn units_on<'a>(
    cluster: &Cluster,
    name: &VolumeName,
    machine: &MachineId,
    users: &[&'a Unit],
) -> Vec<&'a Unit> {
    let is_last = cluster.volumes.last_used_on(name) == [machine];
    let assigned = cluster.schedule.get(machine);
    let is_here = |unit: &&Unit| match cluster.volumes.managed(name) {
        Some(record) => record.machine == *machine,
        None if assigned.is_some_and(|it| it.contains_key(&unit.name)) => true,
        None => is_last && !cluster.targets.contains_key(&unit.name),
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
    let is_scratch = Directory {
        units: users,
        ..directory
    }
    .mode()
        == Some(VolumeMode::Scratch);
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
