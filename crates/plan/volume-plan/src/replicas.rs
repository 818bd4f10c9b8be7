//! Which machines keep the replicas of a volume.

use std::collections::BTreeSet;

use model::MachineId;
use model::volume::REPLICAS;

/// A machine that could keep a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The machine.
    pub id: MachineId,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Whether it has been absent or failing for a while.
    pub has_failed: bool,
    /// Whether it keeps one now.
    pub is_chosen: bool,
    /// How many other replicas it keeps.
    pub load: usize,
}

/// Chooses the machines for the replicas of a volume whose holder is in `zone`.
///
/// A machine that has failed is the last resort, and another zone comes first. After that a machine keeps its replica, because a new one needs a full copy.
pub fn choose_replicas(zone: &str, mut candidates: Vec<Candidate>) -> BTreeSet<MachineId> {
    let (mut chosen, mut zones) = (BTreeSet::new(), vec![zone.to_owned()]);
    while chosen.len() < REPLICAS {
        candidates.sort_by_key(|it| {
            let in_zone = zones
                .iter()
                .filter(|zone| !zone.is_empty() && **zone == it.zone);
            std::cmp::Reverse((
                it.has_failed,
                in_zone.count(),
                !it.is_chosen,
                it.load,
                it.id.clone(),
            ))
        });
        let Some(best) = candidates.pop() else {
            break;
        };
        chosen.insert(best.id);
        zones.push(best.zone);
    }
    chosen
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn choose(zone: &str, machines: &[(&str, &str, bool)]) -> String {
        let candidate = |&(id, zone, is_chosen): &(&str, &str, bool)| Candidate {
            id: id.parse().unwrap(),
            zone: zone.to_owned(),
            has_failed: id == "x",
            is_chosen,
            load: 0,
        };
        let chosen = choose_replicas(zone, machines.iter().map(candidate).collect());
        chosen.iter().map(MachineId::as_str).collect()
    }

    #[test]
    fn replicas_spread_over_zones() {
        let machines = [
            ("a", "1", true),
            ("b", "2", true),
            ("c", "2", false),
            ("d", "3", false),
        ];
        assert_eq!(choose("1", &machines), "bd");
    }

    #[test]
    fn replicas_stay_where_they_are() {
        assert_eq!(
            choose("", &[("a", "", false), ("b", "", true), ("c", "", true)]),
            "bc"
        );
        assert_eq!(choose("", &[("a", "", false)]), "a");
    }

    #[test]
    fn a_failed_replica_is_replaced_if_there_is_another_machine() {
        assert_eq!(
            choose("", &[("a", "", false), ("b", "", true), ("x", "", true)]),
            "ab"
        );
        assert_eq!(choose("", &[("b", "", true), ("x", "", true)]), "bx");
    }
}
