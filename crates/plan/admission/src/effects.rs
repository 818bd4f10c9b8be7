//! What a change really affects. The scheduler plans the cluster without the change and with it, so the
//! difference includes all that follows from `MachineOf=`, `Conflicts=`, shared volumes and the like.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::Volume;
use model::volume::Ties;
use model::{ChangeSet, Cluster, MachineId, Requirements};
use scheduler::{Explainer, PlanContext, Simulator};
use unitfile::{UnitFile, UnitName};

use crate::disruption::Disruption;
use crate::{Change, Edit};

/// The effects of a request. The guards, which each look for one risk, read them.
pub(crate) struct Effects<'a> {
    pub(crate) change: &'a Change,
    /// The records as they are.
    pub(crate) present: &'a Cluster,
    /// The records when the change is complete.
    pub(crate) after: Cluster,
    context: PlanContext,
    /// The units that the request names.
    pub(crate) named: BTreeSet<&'a UnitName>,
    /// The unit files that are new to their units.
    pub(crate) new_files: BTreeMap<&'a UnitName, &'a UnitFile>,
    /// The units that come to a machine.
    pub(crate) moves: Vec<Move>,
    pub(crate) disruption: Disruption,
}

/// A unit comes to a machine.
pub(crate) struct Move {
    pub(crate) unit: UnitName,
    /// None if it has no machine now.
    pub(crate) from: Option<MachineId>,
}

impl<'a> Effects<'a> {
    pub(crate) fn of(
        simulator: &mut Simulator,
        present: &'a Cluster,
        change: &'a Change,
        context: &PlanContext,
    ) -> Self {
        let before = simulator.settled(present.clone(), &ChangeSet::default(), context);
        let (changed, items) = change.applied_to(present);
        let after = simulator.settled(changed, &items, context);
        let new_files = change.edits.iter().filter_map(|edit| match edit {
            Edit::Store(unit, file, _)
                if present
                    .units
                    .get(unit)
                    .is_none_or(|stored| stored.hash != file.hash()) =>
            {
                Some((unit, &**file))
            }
            _ => None,
        });
        let mut moves = scheduled_moves(&before, &after);
        for edit in &change.edits {
            if let Edit::Reboot(machine) = edit {
                moves.extend(moves_of_reboot(&before, machine));
            }
        }
        Effects {
            change,
            present,
            context: context.clone(),
            named: change.edits.iter().filter_map(Edit::unit).collect(),
            new_files: new_files.collect(),
            moves,
            disruption: Disruption::of(change, &before, &after),
            after,
        }
    }

    /// The volumes as they are.
    pub(crate) fn volumes(&self) -> Vec<Volume> {
        let mut explainer = Explainer::new(self.present, &self.context);
        diagnosis::volumes(self.present, &mut explainer, self.context.now)
    }
}

/// The options of a unit.
pub(crate) fn options<'a>(cluster: &'a Cluster, unit: &UnitName) -> Option<&'a Requirements> {
    cluster.units.get(unit)?.requirements.as_deref()
}

/// Returns the units that get their first machine, or lose one machine and gain another. A global
/// unit that only gains further machines is left out.
fn scheduled_moves(before: &Cluster, after: &Cluster) -> Vec<Move> {
    let mut old_machines = machines_by_unit(before);
    let mut moves = Vec::new();
    for (unit, new) in machines_by_unit(after) {
        let old = old_machines.remove(unit).unwrap_or_default();
        let from = old.difference(&new).next().copied().cloned();
        let gains_machine = !new.is_subset(&old);
        let loses_machine = from.is_some();
        if gains_machine && (loses_machine || old.is_empty()) {
            moves.push(Move {
                unit: unit.clone(),
                from,
            });
        }
    }
    moves
}

fn machines_by_unit(cluster: &Cluster) -> BTreeMap<&UnitName, BTreeSet<&MachineId>> {
    let mut machines = BTreeMap::<_, BTreeSet<_>>::new();
    for (machine, units) in &cluster.schedule {
        for unit in units.keys().filter(|unit| !unit.is_template()) {
            machines.entry(unit).or_default().insert(machine);
        }
    }
    machines
}

/// Estimates which units with local data leave a machine for its reboot: those for which another
/// machine is suitable. The scheduler is not asked, because machines reboot one after the other,
/// and the placements will have changed by this machine's turn.
fn moves_of_reboot(cluster: &Cluster, machine: &MachineId) -> Vec<Move> {
    let assigned = cluster.schedule.get(machine).into_iter().flatten();
    let units =
        Vec::from_iter(assigned.filter_map(|(unit, _)| Some((unit, options(cluster, unit)?))));
    let moves = units.iter().filter_map(|&(unit, options)| {
        let ties = Ties::find(options.local_volumes().first()?, units.iter().copied());
        if ties.are_pinned() {
            return None;
        }
        let mut others = cluster
            .machines
            .values()
            .filter(|other| other.id != *machine);
        let can_leave = others.any(|other| {
            ties.requirements()
                .all(|tied| cluster.is_suitable(other, tied))
        });
        can_leave.then(|| Move {
            unit: unit.clone(),
            from: Some(machine.clone()),
        })
    });
    moves.collect()
}
