//! `bench volumes`: the move of a volume with `VolumeMode=follow` beside rsync over SSH.
//!
//! The unit keeps rewriting one file in a hundred. Without Flotilla, it would pause for the whole copy.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Machine, wait_for};

use super::cpu::peak_memory;
use super::idle::fleetd_pid;
use super::start::run_script;
use super::{RECOVERY_TIMEOUT, ratio};

const FILE_MIB: u32 = 8;

const UNIT: &str = "[Service]\nExecStart=/usr/bin/python3 /mnt/shared/writer.py\nStateDirectory=data\n\
                    [X-Fleet]\nVolumeMode=follow\n";

/// Notes on shared storage when it runs, and where.
const WRITER: &str = "
import glob, os, random, socket, time
log = open('/mnt/shared/running', 'a', buffering=1)
while True:
    for path in glob.glob('/var/lib/data/*00'):
        with open(path, 'r+b') as file:
            file.seek(random.randrange(2048) << 12)
            file.write(os.urandom(4096))
    print(socket.gethostname(), time.time(), file=log)
    time.sleep(0.02)
";

pub(super) const SSH: &str = "ssh -o UserKnownHostsFile=/root/.fleetctl/known_hosts";

/// Options of `cargo xtask bench volumes`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of the volume in MiB; the host needs three times as much
    #[arg(long, default_value_t = 10_240)]
    size: u32,
}

/// Starts `data.service` on `m1`, with `size` MiB in `/var/lib/data`.
pub(super) fn start_writer(cluster: &Cluster, size: u32) -> Result<()> {
    cluster.lab.open_machines()?;
    let first = cluster.machine("m1")?;
    std::fs::write(first.shared_storage().join("writer.py"), WRITER)?;
    let fill = format!(
        "mkdir /var/lib/data; head -c {size}M /dev/urandom | split -da5 -b{FILE_MIB}M - /var/lib/data/"
    );
    run_script(first, &fill)?;
    cluster.write_unit("data.service", UNIT)?;
    cluster.fleetctl("submit data.service")?;
    cluster.fleetctl("volume adopt --yes --machine m1 data")?;
    cluster.fleetctl("start data").map(drop)
}

/// Returns the time of a script, which does not pay for flushing what was written before it.
pub(super) fn timed(machine: &Machine, script: &str) -> Result<Duration> {
    run_script(machine, "sync")?;
    run_script(machine, script)
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let (first, second) = (cluster.machine("m1")?, cluster.machine("m2")?);
    let (size, other) = (options.size, format!("core@{}", second.address()));
    start_writer(cluster, size)?;
    let rsync = timed(
        first,
        &format!("rsync -aHAXS -e '{SSH}' /var/lib/data {other}: && sync"),
    )?;
    run_script(second, "rm -r /home/core/data")?;
    let moved = timed(first, "fleetctl move data m2 2>/dev/null")?;
    let log = first.shared_storage().join("running");
    let read_pause = || pause(&std::fs::read_to_string(&log)?);
    let pause = wait_for("the unit to write", RECOVERY_TIMEOUT, read_pause)?;

    println!("\nA volume of {size} MiB, of which 1 % changes");
    println!("  {:22} {:>10} {:>10}  ratio", "", "Flotilla", "reference");
    for (work, own, reference, aim) in [
        ("pause of a move", pause, rsync, "0.1"),
        ("all of the move", moved, rsync, "1"),
    ] {
        let (ratio, own, reference) = (
            ratio(own, reference),
            own.as_secs_f64(),
            reference.as_secs_f64(),
        );
        println!("  {work:22} {own:8.1} s {reference:8.1} s  {ratio:.2} (at most {aim})");
    }
    for machine in cluster.lab.machines() {
        let peak = peak_memory(fleetd_pid(machine)?).context("reading the memory of fleetd")?;
        println!(
            "  fleetd on {}: {:.1} MiB resident at most (at most 100)",
            machine.name(),
            peak as f64 / 1024.0
        );
    }
    Ok(())
}

/// The time between the last sign of life on one machine and the first on the next.
fn pause(log: &str) -> Result<Duration> {
    let lines = log.lines().filter_map(|it| it.split_once(' '));
    let signs = Vec::from_iter(
        lines.filter_map(|(machine, time)| Some((machine, time.parse::<f64>().ok()?))),
    );
    let change = signs.windows(2).find(|pair| pair[0].0 != pair[1].0);
    change
        .map(|pair| Duration::from_secs_f64(pair[1].1 - pair[0].1))
        .context("the unit has not run on both")
}
