//! The guards of data. A guard is a rule that looks for one risk in the effects of a request. The
//! comment on each guard describes the situation that it reports.

use api_types::v2::{StickyUnit, Volume};
use api_types::warning::{Finding, Warning, WarningKind};
use model::volume::{InventoryEntry, VolumeMode, VolumeName, Volumes, shortfalls_of};
use model::{Cluster, DesiredState, MachineId};
use unitfile::UnitName;

use crate::effects::{Effects, Move, options};
use crate::{Edit, Source};

/// A unit would start without a directory that it has on another machine.
pub(crate) fn local_data_left_behind(effects: &Effects<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in voluntary_moves(effects).filter(|step| sticky_unit(effects, step).is_none()) {
        let volumes =
            options(&effects.after, &step.unit).and_then(|options| options.volumes.as_deref());
        let Some(volumes) = volumes.filter(|volumes| volumes.mode == VolumeMode::Local) else {
            continue;
        };
        for volume in volumes
            .names
            .iter()
            .filter(|name| !is_managed(&effects.after, name))
        {
            if let Some(machine) = machine_with_data(effects, step, volume, volumes) {
                findings.push(
                    Volume::left_behind(step.unit.as_str(), &volume.to_string(), machine.as_str())
                        .into(),
                );
            }
        }
    }
    findings
}

/// Whether the volume has a holder, and a placed unit gives it `VolumeMode=follow` or `replicate`.
/// It then moves even with a unit whose own mode is `local`.
fn is_managed(cluster: &Cluster, name: &VolumeName) -> bool {
    let placed = cluster.targets.keys();
    let mut placed = placed.filter_map(|unit| options(cluster, unit));
    cluster.volumes.managed(name).is_some() && placed.any(|unit| unit.manages(name))
}

/// A unit with `Sticky=yes` would leave its machine, and whatever it keeps there.
pub(crate) fn sticky_units_moved(effects: &Effects<'_>) -> Vec<Finding> {
    let warnings = voluntary_moves(effects).filter_map(|step| {
        let data = StickyUnit::describe_data(&[sticky_unit(effects, step)?])?;
        let text = format!(
            "This leaves {data} behind on {}... (Sticky=yes)",
            step.from.as_ref()?.short()
        );
        Some(if effects.change.sticky {
            Warning::note(text)
        } else {
            WarningKind::DataLeftBehind.says(text)
        })
    });
    warnings.map(Finding::from).collect()
}

/// A drained machine looks empty, and would still have data that no other one has.
pub(crate) fn only_copies_on_drained_machines(effects: &Effects<'_>) -> Vec<Finding> {
    let drained = Vec::from_iter(effects.change.edits.iter().filter_map(|edit| match edit {
        Edit::Drain(machine) => Some(machine.as_str()),
        _ => None,
    }));
    if drained.is_empty() {
        return Vec::new();
    }
    let is_left_unnoticed = |volume: &Volume| {
        let mut targets = volume
            .units
            .iter()
            .filter_map(|unit| effects.after.targets.get(unit.as_str()));
        let has_leaving_unit = targets.any(|target| target.as_str() != volume.machine_id);
        // a sticky unit either stays with its data, or is meant to leave it
        let is_sticky = volume.sticky && volume.stays_behind();
        let follows_unit = || has_leaving_unit && volume.is_managed();
        !(is_sticky || follows_unit())
    };
    let mut volumes = effects.volumes();
    volumes.retain(|volume| {
        drained.contains(&volume.machine_id.as_str())
            && volume.is_only_copy()
            && is_left_unnoticed(volume)
    });
    let warnings = volumes.iter().map(|volume| {
        WarningKind::DataAtRisk.says(format!(
            "machine {:.8} keeps the only copy of {} ({})",
            volume.machine_id,
            volume.name,
            volume.units.join(", ")
        ))
    });
    warnings.map(Finding::from).collect()
}

/// The cluster would give up a machine that has data.
pub(crate) fn data_on_forgotten_machines(effects: &Effects<'_>) -> Vec<Finding> {
    let machines = forgotten_machines(effects);
    if machines.is_empty() {
        return Vec::new();
    }
    let volumes = effects.volumes();
    let losses = volumes
        .iter()
        .filter_map(|volume| volume.describe_loss(&machines));
    losses
        .map(|loss| WarningKind::DataAtRisk.says(loss).into())
        .collect()
}

/// A machine that is drained or given up keeps the latest backup of a unit. Backups do not move.
pub(crate) fn backups_on_leaving_machines(effects: &Effects<'_>) -> Vec<Finding> {
    let leaves = |keeper: &&MachineId| {
        let mut edits = effects.change.edits.iter();
        edits.any(|edit| matches!(edit, Edit::Drain(machine) | Edit::Forget(machine) if machine == *keeper))
    };
    let notes = effects.present.volumes.backups.iter().filter_map(|(unit, record)| {
        let keeper = record.keeper().filter(leaves)?.short();
        Some(Warning::note(format!(
            "The latest backup of {unit} stays on machine {keeper}; run \"fleetctl volume backup {unit}\" for a new one elsewhere"
        )))
    });
    notes.map(Finding::from).collect()
}

/// A machine cannot provide a `VolumeSize=`.
pub(crate) fn sizes_without_room(effects: &Effects<'_>) -> Vec<Finding> {
    let shortfalls =
        effects
            .change
            .edits
            .iter()
            .flat_map(|edit| match (edit, effects.change.source) {
                (Edit::Store(unit, file, _), Source::Units) => {
                    shortfalls_of(effects.present, unit, file)
                }
                _ => Vec::new(),
            });
    shortfalls
        .map(|shortfall| WarningKind::VolumeSize.says(shortfall).into())
        .collect()
}

fn forgotten_machines<'a>(effects: &Effects<'a>) -> Vec<&'a str> {
    let machines = effects.change.edits.iter().filter_map(|edit| match edit {
        Edit::Forget(machine) => Some(machine.as_str()),
        _ => None,
    });
    machines.collect()
}

/// The moves apart from those off a forgotten machine, whose data has a guard of its own.
fn voluntary_moves<'a>(effects: &'a Effects<'_>) -> impl Iterator<Item = &'a Move> {
    let forgotten = forgotten_machines(effects);
    effects.moves.iter().filter(move |step| {
        step.from
            .as_ref()
            .is_none_or(|from| !forgotten.contains(&from.as_str()))
    })
}

/// The unit of a move, if it is sticky and leaves a machine. A first placement leaves none.
fn sticky_unit(effects: &Effects<'_>, step: &Move) -> Option<StickyUnit> {
    step.from
        .as_ref()
        .and(StickyUnit::find(effects.present, &step.unit))
}

/// The machine that has the unit's data in a volume, if that is not the one to which the unit comes.
fn machine_with_data<'a>(
    effects: &'a Effects<'_>,
    step: &'a Move,
    volume: &VolumeName,
    unit_volumes: &Volumes,
) -> Option<&'a MachineId> {
    let present = effects.present;
    let has_volume =
        options(present, &step.unit).is_some_and(|old| old.volume_names().contains(volume));
    if let Some(from) = step.from.as_ref().filter(|_| has_volume) {
        // assume that a launched unit has data, because its machine lists the directory only some
        // seconds after the start
        let has_run = present.units.get(&step.unit)?.desired == DesiredState::Launched;
        return (has_run || directory(present, from, volume).is_some()).then_some(from);
    }
    // The unit has no machine yet, or the volume is new to it. Search for a directory that it has
    // used earlier. If `db` is renamed to `pg`, the directory of `db` counts as that of `pg`. But a
    // path that all instances use may have the data of a removed instance.
    let is_own = |user: &UnitName| {
        let is_gone = !effects.after.units.contains_key(user);
        let may_be_former_name = is_gone && !unit_volumes.is_common_to_instances;
        *user == step.unit || may_be_former_name
    };
    let own = present.volumes.inventories.keys().filter_map(|machine| {
        let entry = directory(present, machine, volume)?;
        let is_destination = effects
            .after
            .schedule
            .get(machine)
            .is_some_and(|units| units.contains_key(&step.unit));
        is_own(entry.unit.as_ref()?).then_some((entry.used, is_destination, machine))
    });
    // The directory that was used last has the data. In a tie, the destination wins.
    let (_, is_destination, latest) = own.max()?;
    (!is_destination).then_some(latest)
}

fn directory<'a>(
    cluster: &'a Cluster,
    machine: &MachineId,
    volume: &VolumeName,
) -> Option<&'a InventoryEntry> {
    cluster
        .volumes
        .inventories
        .get(machine)?
        .volumes
        .get(volume)
        .filter(|entry| !entry.absent)
}
