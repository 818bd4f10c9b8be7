//! `bench detect`: how soon a dead machine is noticed, and whether a live one is mistaken for dead.

use std::fs;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Machine, wait_for};

use super::script::Script;
use super::witness::Witness;
use super::{RECOVERY_TIMEOUT, median_and_worst};
use crate::build::run_in_workspace;

/// Writes the name of its machine to the storage that all machines share.
const PROBE: &str =
    "[Service]\nExecStart=/bin/sh -c 'printf %H >/mnt/shared/probe; exec sleep infinity'\n";
const ADDRESS: &str = "10.99.200.50";
/// Pause between two changes of the records under stress.
const WRITE_PAUSE: Duration = Duration::from_secs(3);

/// Options of `cargo xtask bench detect`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of power cuts; every second one hits the leader of the store
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    /// Duration of the stress in minutes
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Keep all processors busy only for this many seconds of the stress
    #[arg(long)]
    busy_seconds: Option<u64>,
    /// Delay of each packet between machines in milliseconds; a round trip takes twice as long
    #[arg(long, default_value_t = 200)]
    delay: u32,
    /// Percentage of lost packets, in each direction
    #[arg(long, default_value_t = 5)]
    loss: u8,
    /// Longest time of each flush to the disk in milliseconds
    #[arg(long, default_value_t = 500)]
    disk: u16,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    if options.rounds > 0 {
        cut_power(cluster, options.rounds)?;
    }
    if options.minutes > 0 {
        stress(cluster, options)?;
    }
    Ok(())
}

fn cut_power(cluster: &Cluster, rounds: u32) -> Result<()> {
    cluster.start("probe.service", PROBE)?;
    let (mut leaders, mut others) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let status = cluster.fleetctl("cluster status").unwrap_or_default();
        let leads = |machine: &Machine| {
            let address = format!("{}:", machine.address());
            status
                .lines()
                .any(|line| line.contains(&address) && line.contains("leader"))
        };
        let machines = cluster.lab.machines().iter();
        let hits_leader = round % 2 == 1;
        let victim = machines
            .max_by_key(|machine| leads(machine) == hits_leader)
            .context("no machines")?;
        cluster.fleetctl(&format!("move probe.service {}", victim.id()))?;
        // each power cut comes at another time after a renewal of the lease
        sleep(Duration::from_secs(3) + Duration::from_secs(3) * round / rounds);
        let (probe, cut) = (victim.shared_storage().join("probe"), Instant::now());
        fs::remove_file(&probe)?;
        victim.kill()?;
        wait_for("the unit to run elsewhere", RECOVERY_TIMEOUT, || {
            fs::metadata(&probe)
        })?;
        let times = if leads(victim) {
            &mut leaders
        } else {
            &mut others
        };
        times.push(cut.elapsed());
        victim.boot()?;
        cluster.wait_for_members(3)?;
    }
    println!("\nSeconds from a power cut until the unit runs elsewhere, median / worst");
    println!("  leader of the store: {}", median_and_worst(&leaders));
    println!("  another machine:     {}", median_and_worst(&others));
    Ok(())
}

fn stress(cluster: &Cluster, options: &Options) -> Result<()> {
    let Options {
        minutes,
        delay,
        loss,
        disk,
        ..
    } = *options;
    let busy = options.busy_seconds.unwrap_or(minutes * 60);
    let machines = cluster.lab.machines();
    preload_slow_disk(cluster, disk)?;
    let unit =
        format!("[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nAddress={ADDRESS}/16\n");
    cluster.start("address.service", &unit)?;
    println!(
        "\n{minutes} min with {delay} ms of delay, {loss} % loss, flushes of up to {disk} ms, and busy processors for {busy} s"
    );
    let witness = Witness::start(&cluster.lab, &[ADDRESS])?;
    let registered = registrations(cluster);
    for machine in machines {
        machine.read(["touch", "/run/slow-disk"])?;
        burn_processors(machine, busy)?;
    }
    let (delay, loss) = (delay.to_string(), loss.to_string());
    let mut arguments = vec![delay.as_str(), &loss];
    arguments.extend(machines.iter().map(Machine::name));
    let script = include_str!("detect/bad_network.py");
    let network = Script::start(&cluster.lab, script, &arguments, Stdio::null())?;

    let (start, mut writes, mut succeeded) = (Instant::now(), 0, 0);
    while start.elapsed().as_secs() < minutes * 60 {
        writes += 1;
        succeeded += u32::from(
            cluster
                .fleetctl(&format!("cordon m1 --reason {writes}"))
                .is_ok(),
        );
        sleep(WRITE_PAUSE);
    }

    // a machine that is lost now counts when it has joined again
    for machine in machines {
        let reconnect = ["link", "set", "dev", machine.name(), "isolated", "off"];
        run_in_workspace(cluster.lab.command("bridge").args(reconnect))?;
        machine.read(["rm", "/run/slow-disk"])?;
    }
    drop(network);
    sleep(Duration::from_secs(10));
    cluster.wait_for_members(3)?;
    let silences = witness.observations(ADDRESS)?.silences;
    println!(
        "  machines lost by mistake:    {}",
        registrations(cluster).saturating_sub(registered)
    );
    println!(
        "  interruptions of an address: {}, {:.1?} in all",
        silences.len(),
        silences.iter().sum::<Duration>()
    );
    println!("  commands that succeeded:     {succeeded} of {writes}");
    Ok(())
}

/// How often machines have joined. Events would miss a machine that is back before the leader plans.
fn registrations(cluster: &Cluster) -> usize {
    cluster.logs().matches("joined the cluster").count()
}

/// Restarts each fleetd with `slow_disk.c`.
fn preload_slow_disk(cluster: &Cluster, milliseconds: u16) -> Result<()> {
    let code = include_str!("detect/slow_disk.c");
    cluster.preload(
        "slow_disk",
        &format!("#define MILLISECONDS {milliseconds}\n{code}"),
    )
}

/// Runs a busy service for each processor.
fn burn_processors(machine: &Machine, seconds: u64) -> Result<()> {
    if seconds == 0 {
        return Ok(());
    }
    let limit = format!("--property=RuntimeMaxSec={seconds}");
    for _ in 0..std::thread::available_parallelism()?.get() {
        machine.read(["systemd-run", &limit, "sha256sum", "/dev/zero"])?;
    }
    Ok(())
}
