//! `bench idle`: processor time and memory of fleetd when nothing changes.

use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::{CHROMIUM_OPTIONS, Cluster, Machine, ManyUnits, Submission};

use super::cpu::{cpu_time, resident_memory};
use crate::deps;

/// Options of `cargo xtask bench idle`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of running units, on three machines
    #[arg(long, default_value_t = 300)]
    units: usize,
    /// Duration of the measurement in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Measure again with the web UI open in this many browsers
    #[arg(long, default_value_t = 3)]
    browsers: usize,
}

/// Starts the units, waits until the cluster is idle, and measures.
pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    ManyUnits::write(cluster, Submission::Start, "idle", options.units)?.start()?;
    measure(cluster, options, "")?;
    if options.browsers == 0 {
        return Ok(());
    }
    deps::ensure(&[deps::BROWSER])?;
    let mut page = cluster.web_page(&super::programs()?, "alice", "viewer")?;
    for number in 0..options.browsers {
        let profile = cluster.lab.folder().join(format!("browser{number}"));
        let mut browser = cluster.lab.command("chromium");
        // the port keeps a headless browser running; it ends with the lab
        browser
            .args(CHROMIUM_OPTIONS)
            .arg("--remote-debugging-port=0");
        browser
            .arg(format!("--user-data-dir={}", profile.display()))
            .arg(page.next_link()?);
        browser
            .stderr(Stdio::null())
            .spawn()
            .context("starting chromium")?;
    }
    // printed when the last browser has opened the page
    page.next_link()?;
    measure(
        cluster,
        options,
        &format!(", the web UI open in {} browsers", options.browsers),
    )
}

fn measure(cluster: &Cluster, options: &Options, condition: &str) -> Result<()> {
    sleep(Duration::from_secs(5));
    println!("Measuring for {} s", options.seconds);
    let times_before: Vec<Duration> = cluster
        .lab
        .machines()
        .iter()
        .map(fleetd_cpu_time)
        .collect::<Result<_>>()?;
    let duration = Duration::from_secs(options.seconds);
    sleep(duration);
    println!(
        "\n{} units on three machines, idle for {} s{condition}",
        options.units, options.seconds
    );
    for (machine, time_before) in cluster.lab.machines().iter().zip(times_before) {
        let used = fleetd_cpu_time(machine)?.saturating_sub(time_before);
        let percent = 100.0 * used.as_secs_f64() / duration.as_secs_f64();
        let memory = resident_memory(fleetd_pid(machine)?).unwrap_or_default();
        println!(
            "  {}: fleetd {percent:5.2} % of a core (at most 0.3), {:5.1} MiB resident (at most 30)",
            machine.name(),
            memory as f64 / 1024.0,
        );
    }
    Ok(())
}

/// The process of a machine's fleetd.
pub(super) fn fleetd_pid(machine: &Machine) -> Result<i32> {
    let processes = machine.processes("fleetd");
    let process = processes
        .first()
        .with_context(|| format!("fleetd is not running on {}", machine.name()))?;
    Ok(process.pid)
}

pub(super) fn fleetd_cpu_time(machine: &Machine) -> Result<Duration> {
    cpu_time(fleetd_pid(machine)?).context("reading the processor time of fleetd")
}
