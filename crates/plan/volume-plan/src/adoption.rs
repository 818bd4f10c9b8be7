//! Finds the data with which an operator can continue a volume (`fleetctl volume adopt`).
//!
//! A *state* is the volume's data at one point of its history: the present directory, a replica, or
//! a directory that was set aside. The *holder* is the machine that the record names.

use std::cmp::Reverse;

use model::volume::{OldDirectory, OldKind, Replica, State, VolumeName};
use model::{Cluster, Machine, MachineId, Requirements};
use serde::{Deserialize, Serialize};
use unitfile::UnitName;

/// A complete state of a volume on a registered machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The machine.
    pub machine: MachineId,
    /// Where it is on that machine.
    pub location: Location,
    /// Its place in the history of the volume, if that is known.
    pub state: Option<State>,
    /// The time of its data, if that is known, in seconds since the Unix epoch.
    pub written: Option<u64>,
    /// Whether it is, or was, a replica that differs from the holder's data.
    pub is_damaged: bool,
}

impl Found {
    /// The state from which a volume descends if it continues with this data. Damaged data descends
    /// from nothing, or the machines would delete the intact versions of its state as ancestors.
    pub fn base(&self) -> Option<State> {
        self.state.filter(|_| !self.is_damaged)
    }
}

/// Where a machine has a state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Location {
    /// At the volume's path.
    Directory,
    /// In the newest snapshot of its image.
    Replica,
    /// In a directory that was set aside.
    Old(OldDirectory),
}

/// A greater rank is newer. No intact state ranks below one of its ancestors. Of two that have
/// diverged, the later generation is newer: the units have used it last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// Nothing is known of its descent, so the time of its last use decides.
    Unrelated(u64),
    Known {
        generation: u64,
        /// Damaged data ranks below all other states of its generation.
        is_intact: bool,
        snapshot: u64,
    },
    /// The directory that the units would use without this command. An unmanaged volume may have
    /// one on several machines, which are ordered by the time of their last use.
    Present(u64),
}

/// Lists the states of a volume, the newest first.
pub fn find_states(cluster: &Cluster, name: &VolumeName) -> Vec<Found> {
    let mut all = ranked_states(cluster, name);
    all.sort_by(|(one_rank, one), (other_rank, other)| {
        (other_rank, other.written).cmp(&(one_rank, one.written))
    });
    // move the unlabeled directories of 1.3.0 ahead of the states that are older by time
    let mut ordered: Vec<Found> = Vec::new();
    for (_, found) in all {
        let index = ordered
            .iter()
            .position(|other| has_moved_after(&found, other));
        ordered.insert(index.unwrap_or(ordered.len()), found);
    }
    ordered
}

/// Collects the replica, the directory and the directories set aside on each registered machine.
fn ranked_states(cluster: &Cluster, name: &VolumeName) -> Vec<(Rank, Found)> {
    let (records, record) = (&cluster.volumes, cluster.volumes.managed(name));
    let origin = records.all.get(name).map(|record| record.origin);
    let rank = |state: Option<State>, time, is_damaged: bool| {
        // The origin tells this volume from one with the same name in another cluster, whose
        // generations are not comparable. A snapshot of 1.3.0 has the origin 0, which matches any.
        let is_related =
            |state: &State| state.origin == 0 || origin.is_none_or(|origin| origin == state.origin);
        let state = state.filter(is_related);
        state.map_or(Rank::Unrelated(time), |state| Rank::Known {
            generation: state.generation,
            is_intact: !is_damaged,
            snapshot: state.snapshot,
        })
    };
    let mut all = Vec::new();
    for machine in cluster.machines.keys() {
        let replica = records
            .replicas
            .get(name)
            .and_then(|replicas| replicas.get(machine));
        let differs = replica.is_some_and(Replica::differs);
        let mut add = |rank, location, state, written| {
            let is_damaged = match &location {
                Location::Directory => false,
                Location::Replica => differs,
                Location::Old(old) => old.damaged,
            };
            all.push((
                rank,
                Found {
                    machine: machine.clone(),
                    is_damaged,
                    location,
                    state,
                    written,
                },
            ));
        };
        if let Some(replica) = replica.filter(|replica| replica.state().is_some()) {
            let (state, time) = (replica.state(), replica.complete_until.as_secs());
            add(
                rank(state, time, differs),
                Location::Replica,
                state,
                Some(time),
            );
        }
        let inventory = records.inventories.get(machine);
        let entry = inventory.and_then(|inventory| inventory.volumes.get(name));
        let held = record.filter(|record| record.machine == *machine);
        let last_used = entry.filter(|entry| !entry.absent).map(|entry| entry.used);
        match (held, last_used) {
            // the holder's valid directory
            (Some(held), _) if !held.lost => add(
                Rank::Present(0),
                Location::Directory,
                Some(held.lineage().tip()),
                None,
            ),
            // a directory at the volume's path, while another machine is the holder
            (None, Some(used)) if record.is_some() => {
                add(Rank::Unrelated(used), Location::Directory, None, None)
            }
            // the volume is not managed, or its holder has a directory in spite of a recorded loss
            (_, Some(used)) => add(Rank::Present(used), Location::Directory, None, None),
            (_, None) => {}
        }
        for old in entry.iter().flat_map(|entry| &entry.old) {
            add(
                rank(old.state, old.since, old.damaged),
                Location::Old(old.clone()),
                old.state,
                old.written,
            );
        }
    }
    all
}

/// Whether `found` is a directory that a move of 1.3.0 has left behind after `other` was current.
/// 1.3.0 does not label such a directory with its `State`, so only the times can be compared.
fn has_moved_after(found: &Found, other: &Found) -> bool {
    let Location::Old(OldDirectory {
        kind: OldKind::Moved,
        state: None,
        since,
        ..
    }) = found.location
    else {
        return false;
    };
    match &other.location {
        Location::Old(old) => old.since < since,
        _ => other.written.is_some_and(|written| written < since),
    }
}

/// Chooses the machine that has states of the most volumes in `names`. In a tie, newer states win.
pub fn choose_machine(cluster: &Cluster, names: &[VolumeName]) -> Option<MachineId> {
    let states = Vec::from_iter(names.iter().map(|name| find_states(cluster, name)));
    let key = |machine: &&MachineId| {
        let position_in =
            |all: &Vec<Found>| all.iter().position(|found| found.machine == **machine);
        let positions = Vec::from_iter(states.iter().filter_map(position_in));
        (Reverse(positions.len()), positions)
    };
    states
        .iter()
        .flatten()
        .map(|found| &found.machine)
        .min_by_key(key)
        .cloned()
}

/// Chooses a registered machine for a restored backup or an empty directory: the holder, else the
/// unit's machine, else the least loaded machine that could run the unit.
pub fn machine_for_new_data(
    cluster: &Cluster,
    unit: &UnitName,
    requirements: &Requirements,
) -> Option<MachineId> {
    let could_run = |machine: &&Machine| {
        cluster.is_suitable(machine, requirements)
            && requirements.other_machine_id(&machine.id).is_none()
    };
    let load = |machine: &&Machine| {
        (
            cluster.cordons.contains_key(&machine.id),
            cluster.schedule.get(&machine.id).map(|units| units.len()),
        )
    };
    let other = cluster.machines.values().filter(could_run).min_by_key(load);
    let record = requirements
        .volume_names()
        .iter()
        .find_map(|name| cluster.volumes.managed(name));
    let all = [
        record.map(|record| &record.machine),
        cluster.targets.get(unit),
        other.map(|machine| &machine.id),
    ];
    all.into_iter()
        .flatten()
        .find(|id| cluster.machines.contains_key(*id))
        .cloned()
}
