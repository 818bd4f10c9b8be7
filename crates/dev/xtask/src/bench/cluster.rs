//! `bench cluster`: whether a machine of a large cluster costs as little as one of a small cluster.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Machine};

use super::cpu::{own_memory, resident_memory};
use super::idle::{fleetd_cpu_time, fleetd_pid, start_units};
use super::{ratio, start};

/// The time after the start of the units in which fleetd may still return memory and close connections.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// Options of `cargo xtask bench cluster`.
#[derive(Args)]
pub(crate) struct Options {
    /// Numbers of machines
    #[arg(long, value_delimiter = ',', default_value = "3,24")]
    machines: Vec<usize>,
    /// Number of units on each machine
    #[arg(long, default_value_t = 100)]
    units: usize,
    /// Duration of the measurement at rest in seconds
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// How often to start the units
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// What a machine uses at rest.
#[derive(Clone, Copy, Default)]
struct Usage {
    percent: f64,
    kib_per_second: f64,
    mib: f64,
    own_mib: f64,
}

/// Prints one column for each number of machines.
pub(crate) fn run(boot: impl Fn(usize) -> Result<Cluster>, options: &Options) -> Result<()> {
    let mut rows = [
        "",
        "start, as a multiple of systemctl",
        "at rest, % of a core: the leader; the others",
        "at rest, KiB/s: the leader; the others",
        "memory, MiB: the leader; the others",
        "  without the program's code",
    ]
    .map(|title| format!("{title:46}"));
    for &machines in &options.machines {
        let cells = measure(&boot(machines)?, options)?;
        for (row, cell) in rows.iter_mut().zip(cells) {
            *row += &format!("{cell:>26}");
        }
    }
    println!("\n{}", rows.join("\n"));
    Ok(())
}

fn measure(cluster: &Cluster, options: &Options) -> Result<[String; 6]> {
    let machines = cluster.lab.machines().len();
    let units = machines * options.units;
    let names = start_units(cluster, units)?;
    sleep(SETTLE_TIME);
    let (leader, others) = leader_and_others(&at_rest(cluster, options.seconds)?);
    let destroy =
        format!("fleetctl unload {names} >/dev/null && fleetctl destroy {names} >/dev/null");
    start::run_script(cluster.machine("m1")?, &destroy)?;
    let (fleet, systemctl) = start::compare(cluster, units, options.rounds)?;
    Ok([
        format!("{machines} machines, {units} units"),
        format!("{:.2}", ratio(fleet, systemctl)),
        format!("{:.2}; {:.2}", leader.percent, others.percent),
        format!("{:.1}; {:.1}", leader.kib_per_second, others.kib_per_second),
        format!("{:.0}; {:.0}", leader.mib, others.mib),
        format!("{:.0}; {:.0}", leader.own_mib, others.own_mib),
    ])
}

fn at_rest(cluster: &Cluster, seconds: u64) -> Result<Vec<Usage>> {
    let machines = cluster.lab.machines();
    let read = |machine: &Machine| Ok((fleetd_cpu_time(machine)?, traffic(machine)?));
    let before: Vec<_> = machines.iter().map(read).collect::<Result<_>>()?;
    println!("Resting for {seconds} s");
    sleep(Duration::from_secs(seconds));
    let usage = |(machine, (time_before, bytes_before)): (&Machine, (Duration, u64))| {
        let (time, bytes) = read(machine)?;
        let pid = fleetd_pid(machine)?;
        let usage = Usage {
            percent: 100.0 * time.saturating_sub(time_before).as_secs_f64() / seconds as f64,
            kib_per_second: bytes.saturating_sub(bytes_before) as f64 / 1024.0 / seconds as f64,
            mib: resident_memory(pid).unwrap_or_default() as f64 / 1024.0,
            own_mib: own_memory(pid).unwrap_or_default() as f64 / 1024.0,
        };
        let Usage {
            percent,
            kib_per_second,
            mib,
            ..
        } = usage;
        println!(
            "  {:4} {percent:5.2} % {kib_per_second:6.1} KiB/s {mib:4.0} MiB",
            machine.name()
        );
        Ok(usage)
    };
    machines.iter().zip(before).map(usage).collect()
}

/// The highest of each figure, and the average of the rest. The store and the schedule may have
/// different leaders.
fn leader_and_others(usages: &[Usage]) -> (Usage, Usage) {
    let split = |figure: fn(&Usage) -> f64| {
        let highest = usages.iter().map(figure).fold(0.0, f64::max);
        let rest = usages.iter().map(figure).sum::<f64>() - highest;
        (highest, rest / usages.len().saturating_sub(1).max(1) as f64)
    };
    let (mut leader, mut others) = (Usage::default(), Usage::default());
    (leader.percent, others.percent) = split(|it| it.percent);
    (leader.kib_per_second, others.kib_per_second) = split(|it| it.kib_per_second);
    (leader.mib, others.mib) = split(|it| it.mib);
    (leader.own_mib, others.own_mib) = split(|it| it.own_mib);
    (leader, others)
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
