//! Measures planning with units that use every rule: `cargo xtask bench plan`.
//!
//! Runs on one core without I/O, and prints medians with their limits. Arguments are sizes, such as
//! `100000x5000` for 100,000 units on 5,000 machines.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_macros,
    clippy::expect_used
)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::Change;
use model::{ChangeSet, FileRecord};
use model::{Cluster, DesiredState, Machine, MachineId, RecordChange, Resources, UnitRecord};
use scheduler::{Explainer, PlanContext, Planner};
use unitfile::{UnitFile, UnitName};

/// The default sizes, with the limit for planning from nothing.
const SIZES: [(usize, usize, Duration); 3] = [
    (2_000, 100, Duration::from_millis(10)),
    (100_000, 5_000, Duration::from_secs(1)),
    (1_000_000, 10_000, Duration::from_secs(10)),
];
/// How many small changes are measured.
const CHANGES: usize = 31;
const ONE_UNIT_LIMIT: Duration = Duration::from_millis(1);
const EXPLANATION_LIMIT: Duration = Duration::from_millis(100);
const LOST_MACHINE_LIMIT: Duration = Duration::from_millis(20);

/// The `[X-Fleet]` section of each group of ten units, by the last digit of the group's number.
/// `%i` is the instance.
const SECTIONS: [&str; 10] = [
    "Replaces=old-%p@*.service",
    "MachineMetadata=zone=%i",
    "Conflicts=%p@*.service",
    "MachineMetadata=zone=1\nMachineMetadata=zone=2",
    "Spread=zone\nMemoryReservation=64M",
    "MachineOf=u%i.service",
    "Constraint=disk=ssd\nConflicts=%p@*.service",
    "Prefer=disk=ssd\nMaxPerMachine=2\nCPUReservation=1%",
    "Conflicts=no-such-unit*.service",
    "AvoidUnits=%p@*.service\nMachineMetadata=zone=%i",
];

fn main() {
    let sizes: Vec<(usize, usize, Option<Duration>)> = std::env::args()
        .skip(1)
        .filter_map(|size| parse_size(&size))
        .collect();
    let standard = SIZES.map(|(units, machines, limit)| (units, machines, Some(limit)));
    let sizes = if sizes.is_empty() {
        standard.to_vec()
    } else {
        sizes
    };
    for (units, machines, limit) in sizes {
        measure("all rules", SECTIONS, units, machines, limit);
        let mut unplaceable = SECTIONS;
        unplaceable[4] = "MachineMetadata=zone=none";
        measure(
            "a tenth fits no machine",
            unplaceable,
            units,
            machines,
            limit.map(|limit| limit * 2),
        );
    }
    println!("peak memory: {} MiB", peak_memory() / 1024);
}

/// `None` for the flags that `cargo bench` adds.
fn parse_size(size: &str) -> Option<(usize, usize, Option<Duration>)> {
    let (units, machines) = size.split_once('x')?;
    let (units, machines) = (units.parse().ok()?, machines.parse().ok()?);
    let known = SIZES.iter().find(|(u, m, _)| (*u, *m) == (units, machines));
    Some((units, machines, known.map(|(_, _, limit)| *limit)))
}

fn measure(
    mix: &str,
    sections: [&str; 10],
    units: usize,
    machines: usize,
    limit: Option<Duration>,
) {
    println!("{units} units on {machines} machines, {mix}");
    let rounds = (500_000 / units).clamp(1, 9);
    let mut first = Vec::new();
    let mut settled = Cluster::default();
    for _ in 0..rounds {
        settled = cluster(sections, units, machines);
        first.push(plan_from_nothing(&mut settled));
    }
    print_median("from nothing", first, limit);
    let start = Instant::now();
    let explainer = Explainer::new(&settled, &PlanContext::default());
    print_median("first explanation", vec![start.elapsed()], None);
    let why = settled.units.keys().take(CHANGES).map(|unit| {
        let start = Instant::now();
        assert_eq!(explainer.all_refusals(unit).len(), machines);
        start.elapsed()
    });
    print_median("next explanation", why.collect(), Some(EXPLANATION_LIMIT));
    let mut planner = Planner::default();
    plan_and_commit(&mut planner, &mut settled, &mut ChangeSet::All);
    let mut changes = ChangeSet::default();
    let hash = settled.units.values().next().expect("a unit").hash;
    let more = (0..CHANGES).map(|round| {
        let name = UnitName::parse(&format!("more{round}.service")).expect("a name");
        let desired = DesiredState::Launched;
        let change = RecordChange::Unit(name, Some(UnitRecord::new(hash, desired)));
        settled.apply_tracked(change, &mut changes);
        plan_and_commit(&mut planner, &mut settled, &mut changes)
    });
    print_median("one more unit", more.collect(), Some(ONE_UNIT_LIMIT));
    let lost = (0..CHANGES).map(|_| {
        let lost = settled
            .machines
            .keys()
            .nth(settled.machines.len() / 2)
            .cloned();
        let change = RecordChange::Machine(lost.expect("a machine"), None);
        settled.apply_tracked(change, &mut changes);
        plan_and_commit(&mut planner, &mut settled, &mut changes)
    });
    print_median("one lost machine", lost.collect(), Some(LOST_MACHINE_LIMIT));
}

fn print_median(name: &str, mut rounds: Vec<Duration>, limit: Option<Duration>) {
    rounds.sort_unstable();
    let median = rounds[rounds.len() / 2];
    let limit = limit.map_or(String::new(), |limit| format!("   (at most {limit:?})"));
    println!("  {name:<20}{:>12.2} ms{limit}", median.as_secs_f64() * 1e3);
}

/// Plans from nothing, commits the plan, and returns how long planning took.
fn plan_from_nothing(cluster: &mut Cluster) -> Duration {
    plan_and_commit(&mut Planner::default(), cluster, &mut ChangeSet::All)
}

/// Plans the changes, commits the plan, and returns how long planning took. Afterwards `changes` are
/// those of the commit.
fn plan_and_commit(
    planner: &mut Planner,
    cluster: &mut Cluster,
    changes: &mut ChangeSet,
) -> Duration {
    let start = Instant::now();
    let planned = planner.plan(cluster, changes, &PlanContext::default());
    let elapsed = start.elapsed();
    *changes = ChangeSet::default();
    for change in planned.changes.iter().flat_map(Change::record_changes) {
        cluster.apply_tracked(change, changes);
    }
    elapsed
}

/// Units `u<group>@<instance>`, ten to a group; ten single ones that others follow.
fn cluster(sections: [&str; 10], units: usize, machines: usize) -> Cluster {
    let mut cluster = Cluster::default();
    let files = sections.map(|section| {
        let text = format!("[Service]\nExecStart=/bin/true\n[X-Fleet]\n{section}\n");
        let file = UnitFile::parse(text.trim_end().as_bytes()).expect("a unit file");
        let (hash, file) = (file.hash(), Arc::new(file));
        cluster.apply(RecordChange::File(
            hash,
            Some(FileRecord { file, revision: 1 }),
        ));
        hash
    });
    for at in 0..machines {
        let id = MachineId::parse(&format!("m{at:06}")).expect("a machine id");
        cluster.apply(RecordChange::Machine(id.clone(), Some(machine(id, at))));
    }
    let mut launch = |name: String, hash| {
        let name = UnitName::parse(&name).expect("a name");
        let desired = DesiredState::Launched;
        cluster.apply(RecordChange::Unit(
            name,
            Some(UnitRecord::new(hash, desired)),
        ));
    };
    for at in 0..10 {
        launch(format!("u{at}.service"), files[0]);
    }
    for at in 10..units {
        let group = at / 10;
        launch(
            format!("u{group:06}@{}.service", at % 10),
            files[group % 10],
        );
    }
    cluster
}

fn machine(id: MachineId, at: usize) -> Machine {
    let disk = if at.is_multiple_of(2) { "ssd" } else { "hdd" };
    Machine {
        metadata: [("zone", (at % 10).to_string()), ("disk", disk.to_owned())]
            .map(|(key, value)| (key.to_owned(), value))
            .into(),
        generation: 1,
        capacity: Resources {
            memory: 64 << 30,
            cpu: 32_000,
        },
        ..Machine::new(id)
    }
}

/// The peak memory use in KiB (VmHWM in proc(5)).
fn peak_memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.trim().split(' ').next()?.parse().ok())
        .unwrap_or(0)
}
