//! Parses, checks and schedules nearly valid unit files within limits on time and memory.
//!
//! `FUZZ_INPUTS=1000000 cargo test -p scheduler fuzz` runs longer; see `testkit::fuzz`.
#![allow(clippy::disallowed_methods, clippy::disallowed_macros)]

use std::collections::BTreeMap;
use std::sync::Arc;

use model::FileRecord;
use model::{Cluster, DesiredState, Machine, MachineId, RecordChange, Requirements, UnitRecord};
use scheduler::{Explainer, PlanContext, plan};
use testkit::Rng;
use testkit::fuzz::words::{UNIT_FILES, WORDS};
use testkit::fuzz::{self, mutated};
use unitfile::{UnitFile, UnitName};

/// The size in bytes of the largest unit file that the API has ever accepted.
const MAX_FILE_SIZE: usize = 1 << 20;

#[test]
fn nearly_valid_unit_files() {
    testkit::in_own_process(schedule_unit_files);
}

fn schedule_unit_files() {
    fuzz::run(300, |random| {
        let text = mutated(random, &UNIT_FILES, &WORDS, MAX_FILE_SIZE);
        let Ok(file) = UnitFile::parse(&text) else {
            return;
        };
        check_round_trip(&file);
        let name = random.pick(&["app@7.service", "app.service", "app@.service", "a.timer"]);
        let name = UnitName::parse(name).unwrap();
        let requirements = Requirements::from_unit_file(&name, &file);
        if model::requirements::validate(&name, &file).is_ok() {
            assert_eq!(requirements.oversized_constraint, None);
        }
        schedule(random, &name, file);
    });
}

/// A file that can be stored is the same when it is read again.
fn check_round_trip(file: &UnitFile) {
    if let Ok(stored) = UnitFile::from_options(file.options().to_vec()) {
        let again = UnitFile::parse(stored.to_string().as_bytes()).unwrap();
        assert_eq!(again.hash(), file.hash());
    }
}

/// Recorded units are scheduled even if they would be refused today.
fn schedule(random: &mut Rng, name: &UnitName, file: UnitFile) {
    let mut cluster = Cluster::default();
    for id in ["a", "b", "c"] {
        cluster.apply(machine(id, random));
    }
    let plain = UnitFile::parse(b"[Service]\nExecStart=/bin/true\n").unwrap();
    let others = ["db.service", "redis@1.service", "web@1.service"];
    let others = others.map(|name| (UnitName::parse(name).unwrap(), plain.clone()));
    for (name, file) in others.into_iter().chain([(name.clone(), file)]) {
        let (hash, file) = (file.hash(), Arc::new(file));
        let record = FileRecord { file, revision: 1 };
        cluster.apply(RecordChange::File(hash, Some(record)));
        let desired = DesiredState::Launched;
        cluster.apply(RecordChange::Unit(
            name,
            Some(UnitRecord::new(hash, desired)),
        ));
    }
    let context = PlanContext::default();
    for change in plan(&cluster, &context).changes {
        for change in change.record_changes() {
            cluster.apply(change);
        }
    }
    assert_eq!(plan(&cluster, &context).changes, []);
    Explainer::new(&cluster, &context).all_refusals(name);
}

fn machine(id: &str, random: &mut Rng) -> RecordChange {
    let id = MachineId::parse(id).unwrap();
    let pairs = [
        ("zone", "a"),
        ("disk", "ssd"),
        ("cores", "8"),
        ("os", "debian-12"),
    ];
    let pairs = pairs.into_iter().filter(|_| random.below(2) == 0);
    let metadata: BTreeMap<_, _> = pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
    let machine = Machine {
        metadata,
        generation: 1,
        ..Machine::new(id.clone())
    };
    RecordChange::Machine(id, Some(machine))
}
