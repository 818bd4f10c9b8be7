//! `bench journal`: memory of fleetd while it merges the journals of three machines.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Machine};

use super::cpu::peak_memory;
use super::idle::fleetd_pid;

/// Reads the journals of all machines through fleetd.
const MERGE: &str = "curl -sS --unix-socket /run/fleet.sock http://fleet/fleet/v2/journal \
                     -d '{\"units\":[\"log@*.service\"]}' | wc -c";
/// Reads the journal of one machine without fleetd.
const READ: &str = "journalctl --quiet --output=json --unit='log@*.service' | wc -c";

/// Options of `cargo xtask bench journal`.
#[derive(Args)]
pub(crate) struct Options {
    /// Text that each machine logs, in MB; their journals hold about 50
    #[arg(long, value_name = "MB", default_value_t = 40)]
    size: u64,
}

/// Fills the journals, and reads all of them through one fleetd.
pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let size = options.size;
    println!("Each machine logs {size} MB");
    let unit = format!(
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutStartSec=600\nLogRateLimitIntervalSec=0\n\
         ExecStart=/bin/sh -c 'base64 -w 1000 /dev/urandom | head -c {size}000000'\n\
         [X-Fleet]\nConflicts=log@*.service\n"
    );
    cluster.write_unit("log@.service", &unit)?;
    cluster.fleetctl("start log@1 log@2 log@3")?;
    for machine in cluster.lab.machines() {
        // journald may still be writing
        machine.read(["journalctl", "--sync"])?;
    }

    let machine = cluster.machine("m1")?;
    let pid = fleetd_pid(machine)?;
    let memory = || peak_memory(pid).context("reading the memory of fleetd");
    // 5 resets the peak, see proc_pid_clear_refs(5)
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("resetting the peak")?;
    let before = memory()?;
    let (bytes, rate) = measure(machine, MERGE)?;
    let peak = memory()?;
    let (_, reference) = measure(machine, READ)?;
    println!(
        "\n{bytes:.0} MB of journal from three machines\n  \
         {rate:.0} MB/s (at least 50; journalctl reads one journal at {reference:.0} MB/s)\n  \
         fleetd: {:.1} MiB resident at most (at most 50), {:.1} MiB before",
        peak as f64 / 1024.0,
        before as f64 / 1024.0,
    );
    Ok(())
}

/// Runs a command that prints a number of bytes. Returns the megabytes, also per second.
fn measure(machine: &Machine, command: &str) -> Result<(f64, f64)> {
    let started = Instant::now();
    let bytes = machine.read(["sh", "-c", command])?;
    let megabytes = bytes.trim().parse::<f64>().context("the size")? / 1e6;
    Ok((megabytes, megabytes / started.elapsed().as_secs_f64()))
}
