//! `bench start`: the time from `fleetctl start` until units are active, compared with systemctl.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use integration::{Cluster, Machine, ManyUnits, Submission};

use super::cpu::CpuTimes;
use super::{median, phases, ratio};

const SLEEP_SERVICE: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

/// `fleetctl start` watches an active service for this time, in case it fails immediately, once per
/// command. It is subtracted, because systemctl does not do this.
const FAILURE_CHECK: Duration = Duration::from_millis(100);

/// Options of `cargo xtask bench start`.
#[derive(Args)]
pub(crate) struct Options {
    /// How often to start one unit
    #[arg(long, default_value_t = 15)]
    singles: usize,
    /// How often to start many units
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of units to start at once, on three machines
    #[arg(long, default_value_t = 300)]
    units: usize,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    start_one_unit(cluster, options.singles)?;
    start_many_units(cluster, options)
}

/// Runs fleet and systemctl alternately, so that varying load on the host affects both.
fn start_one_unit(cluster: &Cluster, repetitions: usize) -> Result<()> {
    let machine = cluster.machine("m1")?;
    let pinned_service = format!("{SLEEP_SERVICE}[X-Fleet]\nMachineID={}\n", machine.id());
    let (mut fleet_times, mut systemctl_times) = (Vec::new(), Vec::new());
    for number in 0..repetitions {
        let fleet_unit = format!("one{number}.service");
        let local_unit = format!("ref{number}.service");
        machine.write_file(format!("/root/units/{fleet_unit}"), &pinned_service)?;
        machine.write_file(format!("/etc/systemd/system/{local_unit}"), SLEEP_SERVICE)?;
        let fleetctl_start = format!("cd /root/units && fleetctl start {fleet_unit}");
        fleet_times.push(run_script(machine, &fleetctl_start)?.saturating_sub(FAILURE_CHECK));
        let systemctl_start = format!("systemctl daemon-reload && systemctl start {local_unit}");
        systemctl_times.push(run_script(machine, &systemctl_start)?);
        ensure!(
            machine.property(&fleet_unit, "ActiveState")? == "active",
            "fleetctl start returned, but {fleet_unit} is not active"
        );
    }
    let (fleet_median, systemctl_median) = (median(fleet_times), median(systemctl_times));
    println!("\none unit, median of {repetitions}");
    println!(
        "  fleetctl start                                {:7.1} ms",
        millis(fleet_median)
    );
    println!(
        "  systemctl daemon-reload && systemctl start    {:7.1} ms",
        millis(systemctl_median)
    );
    println!(
        "  ratio                                         {:7.2}     (at most 1)",
        ratio(fleet_median, systemctl_median)
    );
    machine.write_file("/root/units/phases.service", &pinned_service)?;
    phases::run(machine, "phases.service")
}

fn start_many_units(cluster: &Cluster, options: &Options) -> Result<()> {
    let systemctl = with_systemctl(cluster, options.units, options.rounds)?;
    let [start, apply] = with_fleetctl(cluster, options.units, options.rounds)?;
    for (command, time) in [
        ("fleetctl start", start),
        ("fleetctl apply", apply),
        ("systemctl start", systemctl),
    ] {
        println!(
            "  {command:16} median {:7.0} ms, ratio {:.2}",
            millis(time),
            ratio(time, systemctl)
        );
    }
    Ok(())
}

/// The median times in which `fleetctl start` and `fleetctl apply` start many units.
pub(super) fn with_fleetctl(
    cluster: &Cluster,
    units: usize,
    rounds: usize,
) -> Result<[Duration; 2]> {
    let (mut start, mut apply) = (Vec::new(), Vec::new());
    println!("\n{units} units with fleetctl");
    for round in 0..rounds {
        for (times, submission) in [
            (&mut start, Submission::Start),
            (&mut apply, Submission::Apply),
        ] {
            let (time, started) = timed(cluster, submission, round, units)?;
            times.push(time);
            started.remove()?;
        }
    }
    Ok([start, apply].map(median))
}

/// The median time in which systemctl starts many units, while fleetd is stopped.
pub(super) fn with_systemctl(cluster: &Cluster, units: usize, rounds: usize) -> Result<Duration> {
    println!("\n{units} units with systemctl");
    run_on_all_machines(cluster, "systemctl stop fleet.service")?;
    let times = (0..rounds).map(|round| start_with_systemctl(cluster, round, units, ""));
    let times = times.collect::<Result<_>>()?;
    // the cost of the system bus, which systemctl bypasses as root
    start_with_systemctl(cluster, rounds, units, "SYSTEMCTL_FORCE_BUS=1 ")?;
    run_on_all_machines(cluster, "systemctl start fleet.service")?;
    cluster.wait_for_members(cluster.lab.machines().len())?;
    Ok(median(times))
}

/// Starts all units with one command. Returns how long that took, and the units.
pub(super) fn timed(
    cluster: &Cluster,
    submission: Submission,
    round: usize,
    count: usize,
) -> Result<(Duration, ManyUnits<'_>)> {
    let command = format!("{submission:?}").to_lowercase();
    let units = ManyUnits::write(cluster, submission, &format!("{command}{round}"), count)?;
    let (cpu_before, began) = (CpuTimes::read(cluster), Instant::now());
    units.start()?;
    let duration = began.elapsed().saturating_sub(FAILURE_CHECK);
    println!(
        "  fleetctl {command}: {:.0} ms; {}",
        millis(duration),
        CpuTimes::read(cluster).since(&cpu_before)
    );
    Ok((duration, units))
}

/// Starts an equal share of the units on each machine with systemctl, then removes them.
fn start_with_systemctl(
    cluster: &Cluster,
    round: usize,
    units: usize,
    variables: &str,
) -> Result<Duration> {
    let names = (0..units / cluster.lab.machines().len())
        .map(|number| format!("loop{round}x{number}.service"))
        .collect::<Vec<_>>()
        .join(" ");
    let write_files = format!(
        "cd /etc/systemd/system && for u in {names}; do printf '[Service]\\nExecStart=/bin/sleep infinity\\n' >$u; done"
    );
    for machine in cluster.lab.machines() {
        run_script(machine, &write_files)?;
    }
    let cpu_before = CpuTimes::read(cluster);
    let start = Instant::now();
    run_on_all_machines(
        cluster,
        &format!("systemctl daemon-reload && {variables}systemctl start {names}"),
    )?;
    let duration = start.elapsed();
    println!(
        "  {variables}systemctl start on each machine: {:.0} ms; {}",
        millis(duration),
        CpuTimes::read(cluster).since(&cpu_before)
    );
    run_on_all_machines(
        cluster,
        &format!(
            "systemctl stop {names}; cd /etc/systemd/system && rm {names} && systemctl daemon-reload"
        ),
    )?;
    Ok(duration)
}

/// Runs a script on all machines in parallel.
fn run_on_all_machines(cluster: &Cluster, script: &str) -> Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = cluster
            .lab
            .machines()
            .iter()
            .map(|machine| scope.spawn(|| run_script(machine, script)))
            .collect();
        for thread in threads {
            thread
                .join()
                .map_err(|_| anyhow!("the thread of a script panicked"))??;
        }
        Ok(())
    })
}

/// Runs a script on a machine and returns how long it took, measured on the host.
pub(super) fn run_script(machine: &Machine, script: &str) -> Result<Duration> {
    let start = Instant::now();
    machine.read(["bash", "-c", script])?;
    Ok(start.elapsed())
}

pub(super) fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
