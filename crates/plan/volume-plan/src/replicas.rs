//! Which machines keep the replicas of a volume.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::condition::Subject;
use model::volume::{REPLICAS, VolumeName};
use model::{Cluster, Machine, MachineId, Requirements};

/// What the holder of a volume knows beside the records.
#[derive(Debug, Default)]
pub struct ReplicaNeeds<'a> {
    /// The options of the units that must fail over with the volume.
    pub units: Vec<&'a Requirements>,
    /// The replicas of the volume whose choice this one follows.
    pub tied: Option<BTreeSet<MachineId>>,
    /// The machines whose replicas have been absent or failing for a while.
    pub failed: BTreeSet<MachineId>,
    /// The machines that an operator has removed from the cluster.
    pub removed: BTreeSet<MachineId>,
}

impl ReplicaNeeds<'_> {
    /// Whether the present `replicas` can stay. This does not check what their machines lack:
    /// `are_lacking_on` does.
    pub fn are_met_by(&self, replicas: &BTreeSet<MachineId>) -> bool {
        let is_settled = replicas.len() == REPLICAS
            && replicas.is_disjoint(&self.failed)
            && replicas.is_disjoint(&self.removed)
            && self.tied.as_ref().is_none_or(|tied| tied == replicas);
        is_settled || self.units.is_empty()
    }

    /// The programs, files and users without which one of the units would fail.
    pub fn subjects(&self) -> BTreeSet<&Subject> {
        let needs = self.units.iter().flat_map(|unit| &unit.needs);
        needs
            .filter(|need| need.is_certain)
            .map(|need| &need.subject)
            .collect()
    }

    /// Whether one of the units is known to fail on a machine.
    pub fn are_lacking_on(&self, cluster: &Cluster, machine: &MachineId) -> bool {
        self.units
            .iter()
            .any(|unit| cluster.lack(machine, unit).is_some())
    }

    /// Chooses the machines for the replicas of a managed volume.
    pub fn choose(&self, cluster: &Cluster, name: &VolumeName) -> Option<BTreeSet<MachineId>> {
        let (records, record) = (&cluster.volumes, cluster.volumes.managed(name)?);
        // a replica is of use only on a machine that could take the units over
        let is_suitable = |machine: &&Machine| {
            machine.id != record.machine
                && self
                    .units
                    .iter()
                    .all(|unit| cluster.is_suitable(machine, unit))
        };
        // the candidates with their zones; a present replica is one even if its machine is offline
        let mut zones =
            BTreeMap::from_iter(record.replicas.difference(&self.removed).map(|id| (id, "")));
        let suitable = cluster.machines.values().filter(is_suitable);
        zones.extend(suitable.map(|machine| (&machine.id, &*machine.zone)));
        let others = || records.all.values().filter(|other| !other.ended);
        let has_no_room = |id| {
            records
                .shortfall(name, id, record.size.unwrap_or(0))
                .is_some_and(|shortfall| !shortfall.has_image)
        };
        let subjects = self.subjects();
        let is_unable = |id: &MachineId| {
            // count a new candidate as unable until its checks have results; otherwise each restart
            // of an unable machine would attract a replica
            let is_unproven = !record.replicas.contains(id)
                && subjects
                    .iter()
                    .any(|subject| cluster.is_checking(id, subject));
            is_unproven || self.are_lacking_on(cluster, id)
        };
        let candidates = zones.into_iter().map(|(id, zone)| Candidate {
            id: id.clone(),
            zone: zone.to_owned(),
            has_failed: self.failed.contains(id) || has_no_room(id),
            has_tied_volume: self.tied.as_ref().is_some_and(|tied| tied.contains(id)),
            is_unable: is_unable(id),
            is_cordoned: cluster.cordons.contains_key(id),
            stage: match record.replicas.contains(id) {
                false => ReplicaStage::Nothing,
                true if records.replicas_of(name).any(|(machine, _)| machine == id) => {
                    ReplicaStage::Complete
                }
                true => ReplicaStage::Chosen,
            },
            load: others().filter(|other| other.replicas.contains(id)).count(),
        });
        let holder = cluster.machines.get(&record.machine);
        Some(choose_replicas(
            holder.map_or("", |machine| &machine.zone),
            candidates.collect(),
        ))
    }
}

/// A machine that could keep a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    /// The machine.
    id: MachineId,
    /// Its zone; empty if it has none.
    zone: String,
    /// Whether it has been absent or failing for a while.
    has_failed: bool,
    /// Whether it was chosen for a volume that must fail over together with this one.
    has_tied_volume: bool,
    /// Whether it lacks something that the units need.
    is_unable: bool,
    /// Whether it gets no new units.
    is_cordoned: bool,
    /// What it has of this volume.
    stage: ReplicaStage,
    /// How many other replicas it keeps.
    load: usize,
}

/// What a machine has of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaStage {
    /// It was not chosen.
    Nothing,
    /// It was chosen, and has no snapshot of the present generation.
    Chosen,
    /// It has a snapshot.
    Complete,
}

/// Chooses the machines for the replicas of a volume whose holder is in `zone`.
///
/// A machine that has failed is the last resort. The machines of a tied volume come first, then
/// machines that could run the units. A new replica avoids cordoned machines, and then prefers
/// other zones. After that a machine keeps its replica, because a new one needs a full copy.
/// The last complete replica stays until another one is complete.
fn choose_replicas(zone: &str, mut candidates: Vec<Candidate>) -> BTreeSet<MachineId> {
    let is_complete =
        |candidate: &Candidate| candidate.stage == ReplicaStage::Complete && !candidate.has_failed;
    let mut chosen: Vec<Candidate> = Vec::new();
    while chosen.len() < REPLICAS {
        let needs_complete = chosen.len() + 1 == REPLICAS && !chosen.iter().any(is_complete);
        // the smallest tuple is best, and `Reverse` puts it last for `pop`
        candidates.sort_by_key(|candidate| {
            let zones = chosen.iter().map(|other| &*other.zone).chain([zone]);
            let copies_in_zone = zones
                .filter(|zone| !zone.is_empty() && *zone == candidate.zone)
                .count();
            let leaves_none_complete = needs_complete && !is_complete(candidate);
            let is_new_on_cordoned =
                candidate.is_cordoned && candidate.stage == ReplicaStage::Nothing;
            Reverse((
                candidate.has_failed,
                leaves_none_complete,
                !candidate.has_tied_volume,
                candidate.is_unable,
                is_new_on_cordoned,
                copies_in_zone,
                Reverse(candidate.stage),
                candidate.load,
                candidate.id.clone(),
            ))
        });
        let Some(best) = candidates.pop() else {
            break;
        };
        chosen.push(best);
    }
    chosen.into_iter().map(|candidate| candidate.id).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::ReplicaStage::{Chosen, Complete, Nothing};
    use super::*;

    /// Machine `x` has failed, and `s` and `t` have a tied volume.
    fn choose(zone: &str, machines: &[(&str, &str, ReplicaStage)]) -> String {
        let candidate = |&(id, zone, stage): &(&str, &str, ReplicaStage)| Candidate {
            id: id.parse().unwrap(),
            zone: zone.to_owned(),
            has_failed: id == "x",
            has_tied_volume: ["s", "t"].contains(&id),
            stage,
            is_unable: false,
            is_cordoned: false,
            load: 0,
        };
        let chosen = choose_replicas(zone, machines.iter().map(candidate).collect());
        chosen.iter().map(MachineId::as_str).collect()
    }

    #[test]
    fn replicas_spread_over_zones() {
        let machines = [
            ("a", "1", Complete),
            ("b", "2", Complete),
            ("c", "2", Nothing),
            ("d", "3", Nothing),
        ];
        assert_eq!(choose("1", &machines), "bd");
    }

    #[test]
    fn replicas_stay_where_they_are() {
        assert_eq!(
            choose(
                "",
                &[("a", "", Nothing), ("b", "", Chosen), ("c", "", Complete)]
            ),
            "bc"
        );
        assert_eq!(choose("", &[("a", "", Nothing)]), "a");
    }

    #[test]
    fn a_failed_replica_is_replaced_if_there_is_another_machine() {
        assert_eq!(
            choose(
                "",
                &[("a", "", Nothing), ("b", "", Complete), ("x", "", Complete)]
            ),
            "ab"
        );
        assert_eq!(choose("", &[("b", "", Complete), ("x", "", Chosen)]), "bx");
    }

    #[test]
    fn replicas_join_a_tied_volume_one_at_a_time() {
        let with = |b, s| {
            choose(
                "",
                &[
                    ("a", "", Complete),
                    ("b", "", b),
                    ("s", "", s),
                    ("t", "", Nothing),
                ],
            )
        };
        assert_eq!(with(Complete, Nothing), "as");
        assert_eq!(with(Nothing, Chosen), "as");
        assert_eq!(with(Nothing, Complete), "st");
    }
}
