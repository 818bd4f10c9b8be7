//! What the machines of a cluster use while nothing changes.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::{Cluster, Machine};

use crate::bench::cpu::{SERVICES, own_memory, program_time, resident_memory};
use crate::bench::idle::{fleetd_cpu_time, fleetd_pid};

/// The time after a change in which fleetd may still return memory and close connections.
const SETTLE_TIME: Duration = Duration::from_secs(25);

/// What a machine uses at rest.
pub(super) struct Usage {
    pub(super) percent: f64,
    pub(super) services_percent: f64,
    pub(super) kib_per_second: f64,
    pub(super) mib: f64,
    pub(super) own_mib: f64,
}

/// What a machine has used since its boot.
struct Totals {
    fleetd: Duration,
    services: Duration,
    bytes: u64,
}

pub(super) fn measure(cluster: &Cluster, seconds: u64) -> Result<Vec<Usage>> {
    sleep(SETTLE_TIME);
    let machines = cluster.lab.machines();
    let before: Vec<Totals> = machines.iter().map(totals).collect::<Result<_>>()?;
    println!("Resting for {seconds} s");
    sleep(Duration::from_secs(seconds));
    let percent = |time: Duration| 100.0 * time.as_secs_f64() / seconds as f64;
    let usage = |(machine, before): (&Machine, Totals)| {
        let (after, pid) = (totals(machine)?, fleetd_pid(machine)?);
        Ok(Usage {
            percent: percent(after.fleetd.saturating_sub(before.fleetd)),
            services_percent: percent(after.services.saturating_sub(before.services)),
            kib_per_second: after.bytes.saturating_sub(before.bytes) as f64
                / 1024.0
                / seconds as f64,
            mib: resident_memory(pid).unwrap_or_default() as f64 / 1024.0,
            own_mib: own_memory(pid).unwrap_or_default() as f64 / 1024.0,
        })
    };
    machines.iter().zip(before).map(usage).collect()
}

fn totals(machine: &Machine) -> Result<Totals> {
    Ok(Totals {
        fleetd: fleetd_cpu_time(machine)?,
        services: SERVICES
            .iter()
            .map(|program| program_time(machine, program))
            .sum(),
        bytes: traffic(machine)?,
    })
}

/// The bytes that a machine has received and sent, without those over loopback.
fn traffic(machine: &Machine) -> Result<u64> {
    let path = format!("/proc/{}/net/dev", fleetd_pid(machine)?);
    let table = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let interfaces = table.lines().filter_map(|line| line.split_once(':'));
    let bytes = interfaces
        .filter(|(name, _)| name.trim() != "lo")
        .flat_map(|(_, counters)| {
            // eight counters for each direction, the bytes first
            counters
                .split_whitespace()
                .step_by(8)
                .flat_map(str::parse::<u64>)
        });
    Ok(bytes.sum())
}
