//! Which backups a deployment makes first, and which ones an undo with data returns to.
//!
//! An undo with data first finds all backups, so that it fails before any unit stops. It then stops
//! the units, loads their earlier files, and restores the data. The replaced data is *set aside* on
//! its machine. The *target* here is the deployment to which an undo returns.

use model::deployment::{
    Action, BackupPolicy, Before, Content, DataStep, DataTask, DeployedUnit, Deployment, SetRecord,
    UnitBackup,
};
use model::requirements::{SECTION, VOLUME_SIZE};
use model::volume::State;
use model::{Cluster, DesiredState, Kind, Phase, Progress, Requirements};
use unitfile::UnitName;

use crate::request::Files;
use crate::{PlanError, Request, UndoError};

/// The backups that `VolumeBackup=deployment` asks for. A unit is backed up if it changes, or if
/// any job of the deployment changes.
pub(crate) fn due_backups(cluster: &Cluster, content: &Content, files: &Files) -> Vec<UnitBackup> {
    let requirements = |unit: &DeployedUnit| {
        Some(Requirements::from_unit_file(
            &unit.name,
            files.get(&unit.hash)?,
        ))
    };
    let backup = |unit: &DeployedUnit| {
        let present = cluster.units.get(&unit.name)?.requirements.as_ref()?;
        let names = &present.managed_volumes()?.names;
        let has_data = names
            .iter()
            .all(|name| cluster.volumes.managed(name).is_some());
        let is_wanted = has_data && requirements(unit)?.volumes?.backup_before_deployment;
        is_wanted.then_some(UnitBackup::new(unit.name.clone(), names.first()?.clone()))
    };
    let changes_job = std::cell::LazyCell::new(|| changes_job(content, files));
    let units = content
        .units
        .iter()
        .filter(|unit| unit.exists_afterwards() && !unit.name.is_template());
    units
        .filter_map(|unit| backup(unit).filter(|_| unit.action.is_change() || *changes_job))
        .collect()
}

/// Whether a deployment changes only a unit's `VolumeSize=`, and no job that could change its data. A
/// full volume has no room for the snapshot of a backup, which must not hold up the remedy.
fn only_resizes(cluster: &Cluster, content: &Content, files: &Files, unit: &UnitName) -> bool {
    let versions = || {
        let old = &cluster.files.get(&cluster.units.get(unit)?.hash)?.file;
        Some((old, files.get(&content.unit(unit.as_str())?.hash)?))
    };
    versions().is_some_and(|(old, new)| {
        let [old_rest, new_rest] = [old, new].map(|file| file.without(SECTION, VOLUME_SIZE));
        old != new && old_rest.means_the_same(&new_rest) && !changes_job(content, files)
    })
}

fn changes_job(content: &Content, files: &Files) -> bool {
    let mut changed = content.units.iter().filter(|unit| unit.action.is_change());
    changed.any(|unit| {
        let file = files.get(&unit.hash);
        file.is_some_and(|file| Requirements::from_unit_file(&unit.name, file).is_job)
    })
}

/// The steps before the services of a deployment change.
pub(crate) fn steps(
    cluster: &Cluster,
    request: &Request,
    (content, files): (&Content, &Files),
    due: &[UnitBackup],
) -> Vec<DataStep> {
    let required = |backup: UnitBackup| {
        if only_resizes(cluster, content, files, &backup.unit) {
            DataTask::AttemptBackup(backup)
        } else {
            DataTask::BackUp(backup)
        }
    };
    let (due, restores) = (due.iter().cloned(), || request.restores.iter().cloned());
    let tasks: Vec<DataTask> = match request.backups {
        _ if !request.restores.is_empty() => restores()
            .map(DataTask::Find)
            .chain([DataTask::Stop, DataTask::Load])
            .chain(restores().map(DataTask::Restore))
            .collect(),
        BackupPolicy::Skip => Vec::new(),
        BackupPolicy::Attempt => due.map(DataTask::AttemptBackup).collect(),
        BackupPolicy::Require => due.map(required).collect(),
    };
    tasks.into_iter().map(DataStep::from).collect()
}

/// Refuses to replace a deployment while it restores data.
///
/// While it stops or loads the units, or if the restore keeps failing, other requests are allowed.
/// The exception is the same undo without data, which would start the old programs on the new data.
pub(crate) fn check_replacement(latest: &Deployment, request: &Request) -> Option<PlanError> {
    let (_, step) = latest.due_step().filter(|_| latest.has_reached_units())?;
    let is_same_undo_without_data = request.undoes == latest.undoes && request.restores.is_empty();
    let is_restoring = step.is_restore() && step.problem().is_none();
    (is_restoring || is_same_undo_without_data).then_some(PlanError::Restoring(latest.number))
}

impl Request {
    /// Makes an undo also restore the data.
    ///
    /// An undo from deployment 7 to 4 restores the backups that 5 made before it began, because a
    /// later backup may have another schema. If 5 was rolled back completely, it takes those of 6.
    ///
    /// # Errors
    /// If that deployment lacks a backup.
    pub fn with_data(mut self, cluster: &Cluster) -> Result<Request, UndoError> {
        let (Some(set), Some(target)) = (cluster.sets.get(&self.set), self.undoes) else {
            return Err(UndoError::UnknownSet(self.set));
        };
        let undone = undone_deployments(cluster, set, target)?;
        let first = undone.first().ok_or(UndoError::NothingSince(target))?;
        self.restores = if first.restores_data() {
            self.reverse_restores(first, target, cluster)?
        } else {
            backups_of(first)
                .filter(|backup| !backup.id.is_empty())
                .cloned()
                .collect()
        };
        self.restores
            .retain(|backup| self.units.contains_key(&backup.unit));
        self.data_before = Some(first.number);
        if self.restores.is_empty() {
            return Err(UndoError::NoBackup(first.number));
        }
        // refuse if only a later deployment has a backup of one of the units
        for UnitBackup { unit, .. } in undone.iter().flat_map(|deployment| backups_of(deployment)) {
            if self.units.contains_key(unit)
                && self.restores.iter().all(|backup| backup.unit != *unit)
            {
                return Err(UndoError::NoBackupOf(first.number, unit.clone()));
            }
        }
        for restore in &mut self.restores {
            let unit = &restore.unit;
            let requirements = Requirements::from_unit_file(unit, &self.units[unit].file);
            let volumes = requirements.managed_volumes();
            let Some(volumes) = volumes.filter(|volumes| volumes.names.contains(&restore.volume))
            else {
                return Err(UndoError::NoBackupOf(first.number, unit.clone()));
            };
            if volumes.dump.is_some() {
                return Err(UndoError::Dump(unit.clone()));
            }
            // Note the generations that the restore replaces, so that another undo can return to
            // them. The list stays empty if one of the volumes has no record.
            let generation = |name| Some(cluster.volumes.managed(name)?.generation);
            let generations: Option<Vec<u64>> = volumes.names.iter().map(generation).collect();
            restore.replaced = generations.unwrap_or_default();
        }
        Ok(self)
    }

    /// Returns the restores that bring back the data which the earlier `undo` has replaced. This
    /// needs `--to`, so that repeating an undo does not reverse it by accident.
    fn reverse_restores(
        &self,
        undo: &Deployment,
        target: u64,
        cluster: &Cluster,
    ) -> Result<Vec<UnitBackup>, UndoError> {
        let restores = undo.steps.iter().filter(|step| step.is_restore());
        let reversed = Vec::from_iter(restores.filter_map(|step| step.task.backup()).map(
            |restored| UnitBackup {
                set_aside: restored.replaced.clone(),
                ..UnitBackup::new(restored.unit.clone(), restored.volume.clone())
            },
        ));
        let knows_replaced_data = reversed.iter().all(|backup| !backup.set_aside.is_empty());
        if !knows_replaced_data {
            return Err(UndoError::Restored(undo.number));
        }
        if !self.is_target_given {
            return Err(UndoError::NeedsTarget(undo.number, target));
        }
        for data in &reversed {
            check_within_reach(cluster, data)?;
        }
        Ok(reversed)
    }
}

/// The deployments whose effect on the data an undo to `target` takes back, oldest first.
fn undone_deployments<'a>(
    cluster: &Cluster,
    set: &'a SetRecord,
    target: u64,
) -> Result<Vec<&'a Deployment>, UndoError> {
    let latest = set.latest().map_or(0, |deployment| deployment.number);
    let undone =
        (target + 1..=latest).map(|number| set.get(number).ok_or(UndoError::NotKept(number)));
    let mut undone: Vec<&Deployment> = undone.collect::<Result<_, _>>()?;
    undone.retain(|deployment| deployment.has_reached_units());
    // skip deployments that were rolled back completely, because the target's programs kept
    // writing after them
    while let [first, next, ..] = undone[..]
        && next.undoes.is_none()
        && has_left_nothing(cluster, first)
    {
        undone.remove(0);
    }
    Ok(undone)
}

/// Checks that the data was set aside on the present holder, which carries the step out.
fn check_within_reach(cluster: &Cluster, data: &UnitBackup) -> Result<(), UndoError> {
    let is_wanted = |state: State| {
        state.snapshot == State::END && data.set_aside.first() == Some(&state.generation)
    };
    let found = cluster.volumes.inventories.iter().find(|(_, inventory)| {
        let mut old = inventory
            .volumes
            .get(&data.volume)
            .into_iter()
            .flat_map(|entry| &entry.old);
        old.any(|old| old.state.is_some_and(is_wanted))
    });
    match found.zip(cluster.volumes.managed(&data.volume)) {
        Some(((machine, _), record)) if *machine != record.machine => Err(
            UndoError::SetAsideElsewhere(data.unit.clone(), machine.clone()),
        ),
        // if the data has been deleted, the holder reports that before any unit stops
        _ => Ok(()),
    }
}

/// Whether a deployment has failed, and neither a service nor a job of it has succeeded.
fn has_left_nothing(cluster: &Cluster, deployment: &Deployment) -> bool {
    let remains = |unit: &DeployedUnit| deployment.progress_of(unit) == Progress::Done;
    deployment.phase == Phase::Failed
        && !deployment.restores_data()
        && cluster
            .deployment_content(deployment)
            .is_some_and(|content| !content.units.iter().any(remains))
}

fn backups_of(deployment: &Deployment) -> impl Iterator<Item = &UnitBackup> {
    deployment
        .steps
        .iter()
        .filter_map(|step| step.task.new_backup())
}

/// Plans the units as the steps of a restore leave them: stopped, and with their earlier files. No
/// failure can then roll a unit back to the version that the restored data is too old for.
pub(crate) fn start_after_restore(
    content: &mut Content,
    files: &Files,
    cluster: &Cluster,
    latest: Option<(&Deployment, &Content)>,
) {
    // take desired states from an unfinished earlier restore: only it knows which instances from
    // `fleetctl scale` it has stopped
    let attempt = latest.filter(|(deployment, _)| {
        deployment.restores_data() && deployment.phase != Phase::Succeeded
    });
    for unit in content
        .units
        .iter_mut()
        .filter(|unit| unit.exists_afterwards())
    {
        let Some(present) = cluster.units.get(&unit.name) else {
            continue;
        };
        let earlier = attempt.and_then(|(_, content)| content.unit(unit.name.as_str()));
        if let Some(earlier) = earlier.filter(|earlier| earlier.hash == unit.hash) {
            unit.state = unit.state.max(earlier.state);
        }
        let kind = files.get(&unit.hash).map(|file| Kind::of(&unit.name, file));
        // do not run the job again: the backup already contains its results
        if kind == Some(Kind::Job { remains: false }) && !present.may_be_global() {
            unit.state = unit.state.min(DesiredState::Loaded);
        }
        *unit = DeployedUnit {
            action: match unit.state {
                DesiredState::Launched => Action::Start,
                DesiredState::Loaded => Action::Load,
                DesiredState::Inactive => Action::Change,
            },
            before: Some(Before {
                hash: unit.hash,
                state: unit.state.min(DesiredState::Loaded),
                set: present.set.as_deref().unwrap_or_default().to_owned(),
                down: false,
            }),
            outside: unit.outside,
            ..DeployedUnit::new(unit.name.clone(), unit.hash, unit.state)
        };
    }
}
