//! Machines that follow their plans until nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use file_store::Holding;
use file_store::plan::{
    ABANDONED, GRACE, Local, Plan, Situation, candidates, lacks_copies, sources, sources_for_upload,
};
use model::MachineId;
use model::content::{Copies, Digest};

const V1: Digest = Digest([1; 32]);
const V2: Digest = Digest([2; 32]);

/// Machines named `a`, `b` and so on.
struct World {
    copies: Copies,
    local: BTreeMap<MachineId, BTreeMap<Digest, Local>>,
    voters: usize,
    /// The machines whose fetches fail.
    full: BTreeSet<MachineId>,
}

fn id(name: char) -> MachineId {
    MachineId::parse(&name.to_string()).unwrap()
}

impl World {
    fn new(machines: &str, voters: usize) -> World {
        let mut world = World {
            copies: Copies::default(),
            local: BTreeMap::new(),
            voters,
            full: BTreeSet::new(),
        };
        machines.chars().for_each(|name| world.join(name));
        world
    }

    fn join(&mut self, machine: char) {
        self.copies.machines.insert(id(machine));
        self.local.insert(id(machine), BTreeMap::new());
    }

    fn lose(&mut self, machine: char) {
        self.copies.machines.remove(&id(machine));
        self.local.remove(&id(machine));
        for records in self.copies.records.values_mut() {
            records.remove(&id(machine));
        }
    }

    fn local(&mut self, machine: char, manifest: Digest) -> &mut Local {
        let local = self.local.get_mut(&id(machine)).unwrap();
        local.entry(manifest).or_default()
    }

    fn upload(&mut self, machine: char, manifest: Digest) {
        let local = self.local(machine, manifest);
        (local.holding, local.reserved) = (Some(Holding::Complete), true);
        self.settle();
    }

    /// Uploads a manifest and names it in a unit file.
    fn deploy(&mut self, machine: char, manifest: Digest) {
        self.upload(machine, manifest);
        self.copies.named.insert(manifest);
        self.local(machine, manifest).reserved = false;
        self.settle();
    }

    fn plan(&self, machine: &MachineId, needs_space: bool) -> Plan {
        let situation = Situation {
            machine,
            voters: self.voters,
            copies: &self.copies,
            local: &self.local[machine],
            needs_space,
        };
        situation.plan()
    }

    /// All machines plan on the same records, and then act.
    fn settle(&mut self) {
        for _ in 0..20 {
            let before = (self.copies.clone(), self.local.clone());
            // a machine without files plans only if it is a candidate
            let count = candidates(&self.copies, self.voters);
            let machines = self.local.iter().enumerate();
            let machines = machines.filter(|(at, (_, local))| *at < count || !local.is_empty());
            let machines = machines.map(|(_, (machine, _))| machine);
            let plans = Vec::from_iter(machines.map(|it| (it.clone(), self.plan(it, false))));
            for (machine, plan) in plans {
                self.carry_out(&machine, plan);
            }
            if before == (self.copies.clone(), self.local.clone()) {
                return;
            }
        }
        panic!("the machines keep changing their records");
    }

    fn carry_out(&mut self, machine: &MachineId, plan: Plan) {
        for manifest in plan.fetch {
            let works = !self.full.contains(machine) && self.copies.holders(&manifest).count() > 0;
            let local = self.local.get_mut(machine).unwrap();
            let local = local.entry(manifest).or_default();
            let holding = local.holding.unwrap_or(Holding::Incomplete);
            local.holding = Some(if works { Holding::Complete } else { holding });
            local.problem = (!works).then(|| "failed".to_owned());
        }
        for records in self.copies.records.values_mut() {
            records.remove(machine);
        }
        for (manifest, record) in plan.publish {
            let records = self.copies.records.entry(manifest).or_default();
            records.insert(machine.clone(), record);
        }
    }

    fn holders(&self, manifest: Digest) -> String {
        let holders = self.copies.holders(&manifest);
        holders.map(MachineId::as_str).collect()
    }
}

#[test]
fn a_new_version_survives_as_many_losses_as_the_store() {
    let required = |machines, voters| World::new(machines, voters).copies.required(voters);
    assert_eq!(required("a", 3), 1);
    // the third voter may be off, and form a majority with the other one later
    assert_eq!(required("ab", 3), 2);
    assert_eq!(required("abcdefg", 3), 2);
    assert_eq!(required("abcdefg", 5), 3);
}

#[test]
fn every_machine_of_a_small_cluster_has_a_copy_before_a_unit_names_it() {
    let mut world = World::new("abcd", 3);
    world.upload('c', V1);
    assert_eq!(world.holders(V1), "abcd");
    world.join('e');
    world.settle();
    assert_eq!(world.holders(V1), "abcde");
}

#[test]
fn a_large_cluster_replaces_lost_copies_and_moves_none_for_a_new_machine() {
    let mut world = World::new("bcdefghi", 3);
    world.deploy('g', V1);
    assert_eq!(world.holders(V1), "bcg");
    world.join('a');
    world.deploy('g', V2);
    assert_eq!([V1, V2].map(|it| world.holders(it)), ["bcg", "bcg"]);
    world.lose('g');
    world.lose('b');
    world.settle();
    assert_eq!([V1, V2].map(|it| world.holders(it)), ["acd", "acd"]);
}

#[test]
fn the_next_machine_steps_in_for_one_that_fails() {
    let mut world = World::new("abcdefg", 3);
    world.full = [id('a'), id('c')].into();
    world.deploy('g', V1);
    assert_eq!(world.holders(V1), "bdg");
    assert_eq!(world.copies.problems(&V1).count(), 0);
}

#[test]
fn machines_with_damaged_copies_ask_each_other_and_no_others_try() {
    let mut world = World::new("abcdefg", 3);
    world.deploy('a', V1);
    world.lose('c');
    world.local('a', V1).holding = Some(Holding::Incomplete);
    world.local('b', V1).holding = Some(Holding::NoManifest);
    world.copies.records.clear();
    world.settle();
    assert_eq!(world.holders(V1), "");
    assert_eq!(sources(&world.copies, &V1, &id('a')), [id('b')]);
    assert_eq!(world.plan(&id('d'), false).fetch, [].into());
    assert!(
        !world.plan(&id('b'), false).sweep,
        "its contents look unused"
    );
}

#[test]
fn an_upload_first_asks_for_the_versions_that_its_machine_lacks() {
    let mut world = World::new("abcdefg", 3);
    world.deploy('a', V1);
    world.deploy('b', V2);
    assert_eq!(sources_for_upload(&world.copies, &id('b')), []);
    assert_eq!(sources_for_upload(&world.copies, &id('g')), [id('a')]);
}

#[test]
fn a_global_unit_does_not_add_a_record_for_every_machine() {
    let machines = "abcdefghijkl";
    let mut world = World::new(machines, 3);
    world.deploy('a', V1);
    for machine in machines.chars() {
        world.local(machine, V1).holding = Some(Holding::Complete);
        world.settle();
    }
    assert_eq!(world.holders(V1), "abcdefgh");
}

#[test]
fn only_what_is_neither_named_nor_reserved_is_deleted() {
    let mut world = World::new("ab", 3);
    let is_deleted = |world: &mut World, idle, was_named, needs_space| {
        let local = world.local('b', V1);
        (local.idle, local.was_named) = (idle, was_named);
        world.plan(&id('b'), needs_space).delete.contains(&V1)
    };
    world.upload('a', V1);
    assert!(!is_deleted(&mut world, ABANDONED, true, true), "reserved");
    world.deploy('a', V1);
    assert!(!is_deleted(&mut world, ABANDONED, true, true), "named");
    world.copies.named.clear();
    world.settle();
    assert_eq!(world.holders(V1), "", "withdrawn before it is deleted");
    assert!(!is_deleted(
        &mut world,
        GRACE - Duration::from_secs(1),
        true,
        true
    ));
    assert!(is_deleted(&mut world, GRACE, true, false));
    // an interrupted upload, or lost records
    assert!(!is_deleted(&mut world, GRACE, false, false));
    assert!(is_deleted(&mut world, GRACE, false, true));
    assert!(is_deleted(&mut world, ABANDONED, false, false));
}

#[test]
fn further_machines_become_candidates_when_the_first_ones_fail() {
    let mut world = World::new("abcdefghijklmnopqrstuvwxyz", 3);
    world.full.extend(('a'..='l').map(id));

    world.deploy('z', V1);

    assert!(world.copies.holders(&V1).eq(&['m', 'n', 'z'].map(id)));
    assert!(!lacks_copies(&world.copies, 3));
    assert!(candidates(&world.copies, 3) < 26);
    world.lose('m');
    assert!(lacks_copies(&world.copies, 3));
}

#[test]
fn copies_spread_over_the_zones() {
    let zones = || {
        "abcdefg"
            .chars()
            .zip("1112233".chars())
            .map(|(machine, zone)| (id(machine), zone.to_string()))
    };
    let mut world = World::new("abcdefg", 3);
    world.copies.zones.extend(zones());
    world.deploy('b', V1);
    assert_eq!(world.holders(V1), "bdf");

    // the machines get their zones later
    let mut world = World::new("abcdefg", 3);
    world.deploy('a', V1);
    assert_eq!(world.holders(V1), "abc");
    world.copies.zones.extend(zones());
    world.settle();
    assert_eq!(world.holders(V1), "abcdf");
}
