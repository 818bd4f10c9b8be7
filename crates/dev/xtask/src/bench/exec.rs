//! `bench exec`: `fleetctl exec` beside `ssh`, both from one machine to another.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::{Cluster, Machine};

const SSH: &str = "ssh -o UserKnownHostsFile=/root/.fleetctl/known_hosts";

/// How many commands are started for the time until the first output.
const STARTS: u32 = 20;

/// Options of `cargo xtask bench exec`.
#[derive(Args)]
pub(crate) struct Options {
    /// Bytes that pass through each pipe, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    size: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    cluster.lab.open_machines()?;
    let (client, server) = (cluster.machine("m1")?, cluster.machine("m2")?);
    let unit = format!(
        "[Service]\nExecStart=/bin/sleep infinity\nUser=core\n[X-Fleet]\nMachineID={}\n",
        server.id()
    );
    cluster.write_unit("idle.service", &unit)?;
    cluster.fleetctl("start idle")?;
    let bytes = (u64::from(options.size) << 20).to_string();
    let rate = |script: &str| {
        let seconds = time(client, script, &bytes)?.as_secs_f64();
        anyhow::Ok(f64::from(options.size) / seconds)
    };
    println!(
        "{:15}{:>14}{:>14}{:>14}",
        "", "first output", "upload", "download"
    );
    for (name, remote) in [
        ("fleetctl exec", "fleetctl exec idle".to_owned()),
        ("ssh", format!("{SSH} core@{}", server.address())),
    ] {
        let first = first_output(client, &remote)?.as_millis();
        let up = rate(&format!("head -c {bytes} /dev/zero | {remote} wc -c"))?;
        let down = rate(&format!(
            "{remote} head -c {bytes} /dev/zero </dev/null | wc -c"
        ))?;
        println!("{name:15}{first:>11} ms{up:>8.0} MiB/s{down:>8.0} MiB/s");
    }
    Ok(())
}

/// The median time from the start of a client until its first line.
fn first_output(client: &Machine, remote: &str) -> Result<Duration> {
    let script = format!(
        "for i in $(seq {STARTS}); do start=$EPOCHREALTIME; {remote} echo up </dev/null | \
         {{ read -r && echo $((${{EPOCHREALTIME/./}} - ${{start/./}})); cat; }}; done"
    );
    let output = client.read(["bash", "-c", &script])?;
    let mut times = Vec::from_iter(output.lines().flat_map(str::parse::<u64>));
    ensure!(
        times.len() == STARTS as usize,
        "{remote} has printed nothing"
    );
    times.sort_unstable();
    let median = times
        .get(times.len() / 2)
        .context("no command was started")?;
    Ok(Duration::from_micros(*median))
}

/// Runs a script, which must print `expected`.
fn time(client: &Machine, script: &str, expected: &str) -> Result<Duration> {
    let started = Instant::now();
    let output = client.read(["sh", "-c", script])?;
    ensure!(output.trim() == expected, "{script}: {output}");
    Ok(started.elapsed())
}
