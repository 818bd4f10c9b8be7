//! What a deployment means for the data of its units.
//!
//! These functions only produce warnings and notes. Data that a restore or a failover replaces is
//! *set aside*: it stays on its machine, where `VolumeKeepReplacedSec=` limits its lifetime.

use std::collections::{BTreeMap, BTreeSet};

use api_types::warning::{Warning, WarningKind};
use deployment_plan::{Plan, Request};
use model::deployment::{Action, Content};
use model::files::{self, words};
use model::requirements::{SECTION, VOLUME_MODE};
use model::volume::{self, DATA_DIRECTORY, VolumeName};
use model::{Cluster, Requirements};
use quadlet::{MountSource, Quadlet};
use unitfile::{UnitFile, UnitName};

use crate::DesiredUnit;

type Desired = BTreeMap<UnitName, DesiredUnit>;

/// The requirements of the version of a unit that the cluster has now.
fn present<'a>(cluster: &'a Cluster, unit: &UnitName) -> Option<&'a Requirements> {
    cluster.units.get(unit)?.requirements.as_deref()
}

/// The volumes of a stored unit whose data matters: none for `VolumeMode=scratch` or a template.
fn data_volumes<'a>(cluster: &'a Cluster, unit: &UnitName) -> &'a [VolumeName] {
    match present(cluster, unit).and_then(|requirements| requirements.volumes.as_deref()) {
        Some(volumes) if volumes.mode != volume::VolumeMode::Scratch && !unit.is_template() => {
            &volumes.names
        }
        _ => &[],
    }
}

/// Returns the lines that tell the operator which data an undo restores, and which it does not.
pub(crate) fn undo_warnings(request: &Request, cluster: &Cluster) -> Vec<Warning> {
    if request.restores.is_empty() {
        // mention `--with-data` only if the same undo would be accepted with it
        let has_backup = request.clone().with_data(cluster).is_ok();
        return match request.undoes {
            Some(number) if has_backup => vec![Warning::note(format!(
                "The data stays as it is; \"--to {number} --with-data\" returns it too"
            ))],
            _ => Vec::new(),
        };
    }
    let volumes = |unit: &UnitName| data_volumes(cluster, unit);
    let restored = BTreeSet::from_iter(
        request
            .restores
            .iter()
            .flat_map(|restore| volumes(&restore.unit)),
    );
    let all = BTreeSet::from_iter(request.units.keys().flat_map(volumes));
    let warning = |name| {
        WarningKind::NoBackup.says(format!(
            "{name} has no backup from before that deployment, and stays as it is"
        ))
    };
    describe_restores(request, cluster)
        .into_iter()
        .flatten()
        .chain(all.difference(&restored).map(warning))
        .collect()
}

fn describe_restores(request: &Request, cluster: &Cluster) -> Option<Vec<Warning>> {
    let deployment = cluster.sets.get(&request.set)?.get(request.data_before?)?;
    let age = model::text::rough_span(
        request
            .origin
            .time
            .as_secs()
            .saturating_sub(deployment.time),
    );
    let notes = request.restores.iter().map(|backup| {
        Warning::note(format!(
            "Unit {} returns to {} from before deployment {}, which is {age} old; later writes \
             are set aside",
            backup.unit,
            backup.describe(),
            deployment.number
        ))
    });
    Some(notes.collect())
}

/// Warns of each `VolumeSize=` that a machine cannot provide.
pub(crate) fn shortfalls(plan: &Plan, cluster: &Cluster) -> Vec<Warning> {
    let units = plan
        .content
        .units
        .iter()
        .filter(|unit| unit.exists_afterwards());
    let all = units.filter_map(|unit| {
        Some(volume::shortfalls_of(
            cluster,
            &unit.name,
            plan.files.get(&unit.hash)?,
        ))
    });
    Vec::from_iter(BTreeSet::from_iter(
        all.flatten()
            .map(|shortfall| WarningKind::VolumeSize.says(shortfall)),
    ))
}

/// Warns of the ways in which a unit may lose its data: a move leaves it behind, set-aside data
/// expires earlier, the next version deletes it, or no unit uses its volume any more.
pub(crate) fn warnings(desired: &Desired, content: &Content, cluster: &Cluster) -> Vec<Warning> {
    let mut wanted = BTreeSet::new();
    let mut warnings = BTreeSet::new();
    let units = desired.iter().filter(|(name, _)| !name.is_template());
    let units = Vec::from_iter(
        units.map(|(name, unit)| (name, unit, Requirements::from_unit_file(name, &unit.file))),
    );
    let managed = units
        .iter()
        .filter_map(|(.., requirements)| requirements.managed_volumes());
    let managed = BTreeSet::from_iter(managed.flat_map(|volumes| volumes.names.clone()));
    for (name, unit, requirements) in units {
        wanted.extend(requirements.volume_names().iter().cloned());
        let service = name.template().unwrap_or_else(|| name.clone());
        let had_same_volumes = present(cluster, name)
            .is_some_and(|stored| stored.local_volumes() == requirements.local_volumes());
        // warn only about new or changed volumes, and not at every deployment
        if !had_same_volumes {
            warnings.extend(left_behind_by_move(name, &service, &requirements, &managed));
        }
        warnings.extend(overruled_options(&service, &unit.file, &requirements));
        if model::stand_in::serves_too_early(&unit.file, &requirements) {
            warnings.insert(WarningKind::UnitFile.says(format!(
                "{service}: its readiness check is switched off, so an update sends requests to the \
                 second copy before it listens; add HealthCheck="
            )));
        }
        warnings.extend(shorter_lifetime(&requirements, cluster));
        warnings.extend(written_files(&unit.file).map(|path| {
            WarningKind::TemporaryData.says(format!(
                "{service}: later versions delete what it writes to {path}; use a StateDirectory="
            ))
        }));
    }
    let changing = content
        .units
        .iter()
        .filter(|unit| unit.action != Action::Unchanged);
    warnings.extend(changing.flat_map(|unit| given_up(&unit.name, &wanted, cluster)));
    warnings.into_iter().collect()
}

/// Warns if a unit may move without its volumes. `managed` has the volumes to which any unit of the
/// directory gives `VolumeMode=follow` or `replicate`.
fn left_behind_by_move(
    unit: &UnitName,
    service: &UnitName,
    requirements: &Requirements,
    managed: &BTreeSet<VolumeName>,
) -> Option<Warning> {
    let can_move =
        !requirements.sticky && requirements.machine_id.is_none() && requirements.peers.is_empty();
    let local = requirements.local_volumes().iter();
    let local = Vec::from_iter(local.filter(|name| !managed.contains(*name)));
    if !can_move || local.is_empty() {
        return None;
    }
    // without their paths, all instances of a template share one warning
    let place = if service == unit {
        format!(" in {}", volume::list(local))
    } else {
        String::new()
    };
    Some(WarningKind::LocalData.says(format!(
        "{service} leaves its data{place} behind when it moves; set VolumeMode=follow or \
         replicate in [X-Fleet], or scratch if that does not matter"
    )))
}

/// Warns if a new `VolumeKeepReplacedSec=` applies to data that is set aside already.
fn shorter_lifetime(requirements: &Requirements, cluster: &Cluster) -> Option<Warning> {
    let volumes = requirements.managed_volumes()?;
    let lifetime = volumes.keep_replaced?;
    let is_affected = |name: &&VolumeName| {
        let before = cluster
            .volumes
            .managed(name)
            .and_then(|record| record.keep_replaced);
        let entries = cluster
            .volumes
            .inventories
            .values()
            .filter_map(|inventory| inventory.volumes.get(*name));
        before.is_none_or(|before| lifetime < before)
            && entries
                .flat_map(|entry| &entry.old)
                .any(|old| old.kind == volume::OldKind::Replaced)
    };
    let name = volumes.names.iter().find(is_affected)?;
    Some(WarningKind::DataAtRisk.says(format!(
        "VolumeKeepReplacedSec= also deletes what is set aside of {name} already; \"fleetctl \
         volume list\" shows that"
    )))
}

/// Warns of an option that has no effect because of the unit's data.
fn overruled_options(
    service: &UnitName,
    file: &UnitFile,
    requirements: &Requirements,
) -> Option<Warning> {
    let says_local = file.values(SECTION, VOLUME_MODE).last().map(str::trim) == Some("local");
    let text = if requirements.stand_in_lacks_data() {
        "UpdateOrder=start-first starts no stand-in, which would lack the data of this sticky \
         unit; remove it, or set Sticky=no"
    } else if says_local && requirements.managed_volumes().is_some() {
        "VolumeBackup= makes its data follow it in spite of VolumeMode=local; set \
         VolumeMode=follow, and MachineID= if it must stay"
    } else {
        return None;
    };
    Some(WarningKind::LocalData.says(format!("{service}: {text}")))
}

/// The writable paths among the files that travel with a unit.
fn written_files(file: &UnitFile) -> impl Iterator<Item = String> {
    let paths = file.values("Service", "ReadWritePaths").flat_map(words);
    paths.filter(|path| {
        path.trim_start_matches(['-', '+'])
            .starts_with(&format!("{}/", files::DIRECTORY))
    })
}

/// Warns of each volume of a stored unit that no unit of the directory uses any more, for example
/// after a rename. `wanted` has the volumes of the directory's units.
fn given_up(unit: &UnitName, wanted: &BTreeSet<VolumeName>, cluster: &Cluster) -> Vec<Warning> {
    let names = data_volumes(cluster, unit).iter();
    let unwanted = names.filter(|name| !wanted.iter().any(|outer| name.is_within(outer)));
    let warning = |name: &VolumeName| {
        let holder = cluster.volumes.managed(name).map(|record| &record.machine);
        let machine = holder.or(cluster.targets.get(unit))?.short();
        Some(WarningKind::DataLeftBehind.says(format!(
            "the data of {unit} in {} stays on machine {machine}, and no unit of the set will use it",
            directories(name, unit, cluster)
        )))
    };
    unwanted.filter_map(warning).collect()
}

/// Describes a volume for a message: by the directories of a Quadlet's writable relative mounts if
/// it holds those, and otherwise by its name.
fn directories(name: &VolumeName, unit: &UnitName, cluster: &Cluster) -> String {
    let file = cluster
        .units
        .get(unit)
        .and_then(|unit| cluster.files.get(&unit.hash));
    let quadlet = file.and_then(|record| Quadlet::of(&record.file));
    let mounts = quadlet
        .iter()
        .filter(|_| name.to_string().starts_with(DATA_DIRECTORY))
        .flat_map(Quadlet::mounts);
    let paths = Vec::from_iter(mounts.filter_map(|mount| match mount.source {
        MountSource::Relative(path) if mount.is_writable => Some(format!("{name}/{path}")),
        _ => None,
    }));
    if paths.is_empty() {
        name.to_string()
    } else {
        paths.join(", ")
    }
}
