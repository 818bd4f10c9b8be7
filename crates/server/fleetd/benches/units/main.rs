//! Measures a cluster with many units on one host: `cargo xtask bench units`.
//!
//! The store, the engine and the agents are real. Each agent has a systemd in memory, which starts
//! units at once. Every role has its own thread, so that its processor time can be measured.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing
)]

mod cluster;
mod fleetctl_latency;
mod memory;
mod role;
mod threads;
mod usage;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use model::MachineId;
use records::Mirror;
use tokio::runtime::Builder;

use cluster::Cluster;
use usage::Usage;

fn main() {
    let mut numbers = std::env::args()
        .skip(1)
        .filter_map(|argument| argument.parse().ok());
    let machines: usize = numbers.next().unwrap_or(1000);
    let units: usize = numbers.next().unwrap_or(20_000);
    let lost: usize = numbers.next().unwrap_or(100).min(machines / 3);
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime
        .expect("a runtime")
        .block_on(measure(machines, units, lost));
}

async fn measure(machines: usize, units: usize, lost: usize) {
    let dir = tempfile::tempdir_in(memory_directory()).expect("a directory");
    let cluster = Cluster::new().await;
    println!(
        "{machines} machines, {units} units, one store, on {} cores",
        thread::available_parallelism().map_or(1, usize::from)
    );
    let mut usage = Usage::now();

    let started = Instant::now();
    let mut members = cluster.join(machines, dir.path()).await;
    let engine = cluster.start_engine(&members[0]).await;
    usage.print_step("all machines have joined", started.elapsed());

    let mut mirror = cluster.registry().await.mirror().await;
    let started = Instant::now();
    cluster.submit(units).await;
    usage.print_step("all units are submitted", started.elapsed());
    wait_until(&mut mirror, |records| active_units(records) >= units).await;
    usage.print_step(
        "all units are active, since the first was submitted",
        started.elapsed(),
    );

    let started = Instant::now();
    tokio::time::sleep(Duration::from_secs(10)).await;
    usage.print_step("ten seconds at rest", started.elapsed());
    usage.print_memory();

    fleetctl_latency::measure(&cluster, dir.path()).await;
    usage.reset();

    // the first machine is the leader and stays
    let lost_machines: BTreeSet<MachineId> = members
        .drain(1..=lost)
        .map(|member| member.crash())
        .collect();
    let units_to_move = mirror
        .cluster()
        .targets
        .values()
        .filter(|id| lost_machines.contains(*id))
        .count();
    wait_until(&mut mirror, |records| {
        !lost_machines
            .iter()
            .any(|id| records.machines.contains_key(id))
    })
    .await;
    let started = Instant::now();
    wait_until(&mut mirror, |records| active_units(records) >= units).await;
    let step = format!(
        "{units_to_move} units of {lost} lost machines are active again, since the last lease expired"
    );
    usage.print_step(&step, started.elapsed());

    println!("etcd operations, all machines together:");
    for (operation, count) in cluster.operations() {
        println!("  {count:>9}  {operation}");
    }
    println!(
        "peak memory of the process: {} MiB",
        usage::status("VmHWM:") / 1024
    );
    println!("All agents share one thread here, which is the bottleneck.");
    engine.abort();
}

/// Returns a directory in memory.
fn memory_directory() -> PathBuf {
    let shared = PathBuf::from("/dev/shm");
    if shared.is_dir() {
        shared
    } else {
        std::env::temp_dir()
    }
}

/// Returns the number of units that are active on their machine.
fn active_units(records: &model::Cluster) -> usize {
    let targets = records.targets.iter();
    let active = targets.filter(|(unit, id)| {
        let states = records.unit_states.get(*unit);
        states
            .and_then(|states| states.get(*id))
            .is_some_and(|state| state.active == "active")
    });
    active.count()
}

async fn wait_until(mirror: &mut Mirror, condition: impl Fn(&model::Cluster) -> bool) {
    while !condition(mirror.cluster()) {
        mirror.changed().await;
        // checking all units is expensive: not after every change
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
