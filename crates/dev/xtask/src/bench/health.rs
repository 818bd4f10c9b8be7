//! `bench health`: the processor time that HTTP health checks cost one machine.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Machine};

use super::cpu::cpu_time;
use super::idle::fleetd_pid;

/// One server answers for all units: only the cost of asking is measured.
const SERVER: &str = "
import socket
server = socket.create_server(('127.0.0.1', 8080), backlog=1024)
while True:
    with server.accept()[0] as client:
        client.recv(4096)
        client.sendall(b'HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nok')
";

/// Options of `cargo xtask bench health`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of units with a check, all on one machine
    #[arg(long, default_value_t = 300)]
    units: usize,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

/// Measures the same units without and with checks.
pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let machine = cluster.machine("m2")?;
    machine.write_file("/root/server.py", SERVER)?;
    machine.read(["systemd-run", "/usr/bin/python3", "/root/server.py"])?;
    let plain = format!(
        "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nMachineID={}\n",
        machine.id()
    );
    let checked = format!("{plain}HealthCheck=http://localhost:8080/health\n");
    let names: Vec<String> = (1..=options.units).map(|n| format!("web@{n}")).collect();
    let mut percents = Vec::new();
    for (kind, text) in [("without", plain), ("with", checked)] {
        println!("Starting {} units {kind} a check", options.units);
        cluster.write_unit("web@.service", &text)?;
        cluster.fleetctl("submit --replace web@.service")?;
        cluster.fleetctl(&format!("start {}", names.join(" ")))?;
        let percent = measure(machine, Duration::from_secs(options.seconds))?;
        println!("  fleetd: {percent:.2} % of a core");
        percents.push(percent);
        cluster.fleetctl("destroy 'web@*'")?;
    }
    println!(
        "\n{} HTTP checks every 5 s: {:.2} % of a core (at most 1 for 300)",
        options.units,
        percents[1] - percents[0]
    );
    Ok(())
}

fn measure(machine: &Machine, duration: Duration) -> Result<f64> {
    let used = || cpu_time(fleetd_pid(machine)?).context("reading the processor time of fleetd");
    sleep(Duration::from_secs(5));
    let before = used()?;
    sleep(duration);
    Ok(100.0 * used()?.saturating_sub(before).as_secs_f64() / duration.as_secs_f64())
}
