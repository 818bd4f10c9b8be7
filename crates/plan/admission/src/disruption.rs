//! The units that systemd stops and starts when the machines follow a new schedule.

use std::collections::BTreeSet;

use model::credentials::used_credentials;
use model::graph::reachable;
use model::requirements::UpdateAction;
use model::{Assignment, Cluster, DesiredState, MachineId, UnitState};
use unitfile::UnitName;

use crate::dependencies::{Dependencies, Relation};
use crate::{Change, Edit, file};

#[derive(Default)]
pub(crate) struct Disruption {
    /// The units that stop on a machine, for good or for a moment.
    pub(crate) stops: BTreeSet<UnitName>,
    /// The units that are only loaded, and start because another one needs them.
    pub(crate) starts: BTreeSet<UnitName>,
}

impl Disruption {
    pub(crate) fn of(change: &Change, before: &Cluster, after: &Cluster) -> Disruption {
        let launched = change.edits.iter().filter_map(|edit| match edit {
            Edit::SetState(unit, DesiredState::Launched)
            | Edit::Store(unit, _, DesiredState::Launched) => Some(unit),
            _ => None,
        });
        let transition = Transition {
            before,
            after,
            old_dependencies: Dependencies::of(before),
            new_dependencies: Dependencies::of(after),
            interrupted: interrupted(before, change),
            launched: launched.collect(),
        };
        let mut disruption = Disruption::default();
        for machine in BTreeSet::from_iter(before.schedule.keys().chain(after.schedule.keys())) {
            transition.add_machine(machine, &mut disruption);
        }
        disruption
    }
}

/// A cluster before and after a change.
struct Transition<'a> {
    before: &'a Cluster,
    after: &'a Cluster,
    old_dependencies: Dependencies<'a>,
    new_dependencies: Dependencies<'a>,
    interrupted: BTreeSet<&'a UnitName>,
    /// The units that the request launches. One that is down starts again.
    launched: BTreeSet<&'a UnitName>,
}

impl<'a> Transition<'a> {
    /// Adds the stops and starts on one machine: those that the change causes directly, and those
    /// that systemd derives from them through dependencies and `Conflicts=`.
    ///
    /// For example, the request launches web, which wants the loaded unit cache. If cache conflicts
    /// with db, and app requires db, then cache starts, and db and app stop.
    fn add_machine(&self, machine: &MachineId, disruption: &mut Disruption) {
        let assigned = |cluster: &'a Cluster| cluster.schedule.get(machine).into_iter().flatten();
        let next_assignment = |unit: &UnitName| self.after.schedule.get(machine)?.get(unit);
        let is_up = |unit: &&UnitName| {
            let state = self
                .before
                .unit_states
                .get(*unit)
                .and_then(|states| states.get(machine));
            state.is_some_and(UnitState::occupies_machine)
        };
        // a restarting unit is among both the direct stops and the direct starts
        let direct_stops = assigned(self.before)
            .filter(|(unit, old)| !self.continues(unit, old, next_assignment(unit)));
        let direct_stops = BTreeSet::from_iter(direct_stops.map(|(unit, _)| unit));
        let direct_starts = assigned(self.after).filter(|(unit, new)| {
            let restarts = direct_stops.contains(unit);
            let comes_up = self.launched.contains(unit) && !is_up(unit);
            new.desired == DesiredState::Launched && (restarts || comes_up)
        });
        let all_starts = reachable(direct_starts.map(|(unit, _)| unit), |unit| {
            self.new_dependencies
                .of_unit(unit, Relation::Starts)
                .filter(|other| next_assignment(other).is_some())
        });
        let displaced = all_starts
            .iter()
            .flat_map(|unit| self.new_dependencies.of_unit(unit, Relation::Conflicts))
            .filter(is_up);
        let all_stops = reachable(direct_stops.iter().copied().chain(displaced), |unit| {
            self.old_dependencies
                .of_unit(unit, Relation::Stops)
                .filter(move |other| is_up(&unit) && is_up(other))
        });
        let is_only_loaded = |unit: &&UnitName| {
            !is_up(unit)
                && next_assignment(unit).is_some_and(|new| new.desired == DesiredState::Loaded)
        };
        disruption.stops.extend(all_stops.into_iter().cloned());
        disruption
            .starts
            .extend(all_starts.into_iter().filter(is_only_loaded).cloned());
    }

    /// Whether a machine leaves the processes of a unit alone.
    fn continues(&self, unit: &UnitName, old: &Assignment, new: Option<&Assignment>) -> bool {
        if unit.is_template() {
            return true;
        }
        let Some(new) = new else {
            return false;
        };
        let is_stopped = new.desired != old.desired && new.desired != DesiredState::Launched;
        if is_stopped || self.interrupted.contains(unit) {
            return false;
        }
        if old.hash == new.hash {
            return true;
        }
        let old_file = self.before.files.get(&old.hash);
        let new_file = self.after.files.get(&new.hash);
        old_file.zip(new_file).is_some_and(|(old, new)| {
            UpdateAction::between(&old.file, &new.file) != UpdateAction::Restart
        })
    }
}

/// The units that stop although their assignments stay.
fn interrupted<'a>(cluster: &'a Cluster, change: &'a Change) -> BTreeSet<&'a UnitName> {
    let (mut units, mut credentials) = (BTreeSet::new(), BTreeSet::new());
    for edit in &change.edits {
        match edit {
            Edit::Interrupt(unit) | Edit::ReplaceData(unit) => units.insert(unit),
            Edit::Credential(name) => credentials.insert(name),
            _ => continue,
        };
    }
    let reads_changed_credential = |unit: &&UnitName| {
        let mut used = file(cluster, unit).into_iter().flat_map(used_credentials);
        used.any(|credential| credentials.contains(&credential.name))
    };
    if !credentials.is_empty() {
        units.extend(cluster.units.keys().filter(reads_changed_credential));
    }
    units
}
