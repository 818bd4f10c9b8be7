//! Decides which machines are to be switched off.

use std::collections::BTreeSet;

use model::{Cluster, MachineId};
use records::RecordKind;

/// The records that the decision needs.
pub(super) const RECORDS: [RecordKind; 4] = [
    RecordKind::Claims,
    RecordKind::LostMachines,
    RecordKind::Machines,
    RecordKind::Targets,
];

/// Whether a machine that is not registered has a claim.
pub(super) fn has_lost_claims(cluster: &Cluster) -> bool {
    let mut claims = cluster.claims.values();
    claims.any(|claim| !cluster.machines.contains_key(&claim.machine))
}

/// The lost machines whose claims keep a unit from starting on another machine.
///
/// A unit that stays assigned to its lost machine does not count. `Sticky=`, a grace period and
/// mass-failure protection therefore also keep a machine from being switched off.
pub(super) fn candidates(cluster: &Cluster) -> BTreeSet<&MachineId> {
    let is_registered = |id: &MachineId| cluster.machines.contains_key(id);
    let has_left = |id: &MachineId| {
        cluster
            .lost_machines
            .get(id)
            .is_some_and(|loss| loss.announced)
    };
    let is_lost = |id: &&MachineId| !is_registered(id) && !has_left(id);
    // switch nothing off while most machines are lost: this side of a partition may be the
    // minority, and still have most of the voters or the external etcd
    if cluster.lost_machines.keys().filter(is_lost).count() > cluster.machines.len() {
        return BTreeSet::new();
    }
    let claims = cluster.claims.iter();
    claims
        .filter(|(unit, _)| cluster.targets.get(*unit).is_some_and(is_registered))
        .map(|(_, claim)| &claim.machine)
        .filter(is_lost)
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use model::fence::Claim;
    use model::{LostMachine, Machine};
    use unitfile::UnitName;

    use super::*;

    fn id(name: char) -> MachineId {
        MachineId::parse(&name.to_string()).unwrap()
    }

    /// Each letter is a machine. Machine `a` has claimed a unit that is assigned to `target`.
    fn cluster(registered: &str, lost: &str, target: char) -> Cluster {
        let (mut cluster, unit) = (Cluster::default(), UnitName::parse("db.service").unwrap());
        for name in registered.chars() {
            let machine = Machine {
                generation: 1,
                ..Machine::new(id(name))
            };
            cluster.machines.insert(id(name), machine);
        }
        cluster
            .lost_machines
            .extend(lost.chars().map(|name| (id(name), LostMachine::default())));
        let claim = Claim {
            machine: id('a'),
            boot_id: String::new(),
            hardware_id: String::new(),
            stopped_after: Duration::MAX,
            revision: 1,
        };
        cluster.claims.insert(unit.clone(), claim);
        cluster.targets.insert(unit, id(target));
        cluster
    }

    #[test]
    fn only_a_lost_machine_that_delays_a_unit_is_switched_off() {
        assert_eq!(candidates(&cluster("b", "a", 'b')), [&id('a')].into());
        let mut left = cluster("bc", "a", 'b');
        left.lost_machines.get_mut("a").unwrap().announced = true;
        for (case, cluster) in [
            ("returned", cluster("abc", "a", 'b')),
            ("retained", cluster("bc", "a", 'a')),
            ("minority", cluster("b", "ac", 'b')),
            ("left in order", left),
        ] {
            assert!(candidates(&cluster).is_empty(), "{case}");
        }
    }
}
