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
            old: Dependencies::of(before),
            new: Dependencies::of(after),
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
    old: Dependencies<'a>,
    new: Dependencies<'a>,
    interrupted: BTreeSet<&'a UnitName>,
    /// The units that the request launches. One that is down starts again.
    launched: BTreeSet<&'a UnitName>,
}

impl<'a> Transition<'a> {
    /// Adds the stops and starts on one machine: those that the change causes directly, and those
    /// that systemd derives from them through dependencies and `Conflicts=`.
    fn add_machine(&self, machine: &MachineId, disruption: &mut Disruption) {
        let assigned = |cluster: &'a Cluster| cluster.schedule.get(machine).into_iter().flatten();
        let next = |unit: &UnitName| self.after.schedule.get(machine)?.get(unit);
        let is_up = |unit: &&UnitName| {
            let state = self
                .before
                .unit_states
                .get(*unit)
                .and_then(|states| states.get(machine));
            state.is_some_and(UnitState::occupies_machine)
        };
        // `ending` and `beginning` are the direct stops and starts. A restarting unit is in both.
        let ending =
            assigned(self.before).filter(|(unit, old)| !self.continues(unit, old, next(unit)));
        let ending = BTreeSet::from_iter(ending.map(|(unit, _)| unit));
        let beginning = assigned(self.after).filter(|(unit, new)| {
            new.desired == DesiredState::Launched
                && (ending.contains(unit) || (self.launched.contains(unit) && !is_up(unit)))
        });
        // Each start pulls in further units and displaces conflicting ones. Each stop spreads, too.
        let starting = reachable(beginning.map(|(unit, _)| unit), |unit| {
            self.new
                .of_unit(unit, Relation::Starts)
                .filter(|other| next(other).is_some())
        });
        let displaced = starting
            .iter()
            .flat_map(|unit| self.new.of_unit(unit, Relation::Conflicts))
            .filter(is_up);
        let stopping = reachable(ending.iter().copied().chain(displaced), |unit| {
            self.old
                .of_unit(unit, Relation::Stops)
                .filter(move |other| is_up(&unit) && is_up(other))
        });
        let is_at_rest = |unit: &&UnitName| {
            !is_up(unit) && next(unit).is_some_and(|new| new.desired == DesiredState::Loaded)
        };
        disruption.stops.extend(stopping.into_iter().cloned());
        disruption
            .starts
            .extend(starting.into_iter().filter(is_at_rest).cloned());
    }

    /// Whether a machine leaves the processes of a unit alone.
    fn continues(&self, unit: &UnitName, old: &Assignment, new: Option<&Assignment>) -> bool {
        let keeps_processes = |new: &Assignment| {
            let files = self
                .before
                .files
                .get(&old.hash)
                .zip(self.after.files.get(&new.hash));
            old.hash == new.hash
                || files.is_some_and(|(old, new)| {
                    UpdateAction::between(&old.file, &new.file) != UpdateAction::Restart
                })
        };
        let new = new.filter(|new| [old.desired, DesiredState::Launched].contains(&new.desired));
        unit.is_template() || (new.is_some_and(keeps_processes) && !self.interrupted.contains(unit))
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
    let reads_one = |unit: &&UnitName| {
        let mut used = file(cluster, unit).into_iter().flat_map(used_credentials);
        used.any(|credential| credentials.contains(&credential.name))
    };
    if !credentials.is_empty() {
        units.extend(cluster.units.keys().filter(reads_one));
    }
    units
}
