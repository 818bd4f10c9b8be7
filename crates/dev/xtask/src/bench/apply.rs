//! `bench apply`: the time and the memory of `fleetctl apply` for directories of several sizes.

use anyhow::Result;
use clap::Args;
use integration::{Cluster, Machine};

use super::median;
use super::start::{millis, run_script};

const ROUNDS: usize = 5;

/// Options of `cargo xtask bench apply`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of services that run, each with a file of its own
    #[arg(long, default_value_t = 1000)]
    units: usize,
    /// Numbers of templates without instances: only the cluster works on them, and no machine
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    files: Vec<usize>,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let machine = cluster.machine("m1")?;
    for &count in &options.files {
        println!("\n{count} templates");
        measure(machine, &format!("t{count}"), "@", count)?;
    }
    println!("\n{} running services", options.units);
    measure(machine, "many", "", options.units)
}

/// Applies a directory with the files `SET-N{ending}.service`, changes it, and removes its units.
fn measure(machine: &Machine, set: &str, ending: &str, count: usize) -> Result<()> {
    let write_files = |version: usize, count: usize| {
        let script = format!(
            "mkdir -p /root/{set} && cd /root/{set} && for ((n = 1; n <= {count}; n++)); do \
             printf '[Service]\\nExecStart=/bin/sleep infinity\\nEnvironment=N=%s V={version}\\n\
             [X-Fleet]\\nUpdateSettleSec=0\\n' $n >{set}-$n{ending}.service; done"
        );
        run_script(machine, &script)
    };
    let apply = format!("fleetctl apply --prune --set {set} /root/{set} >/dev/null");
    let report = |work: &str, script: &str, rounds: usize| {
        // the peak of fleetd counts from here
        let fleetd = "/proc/$(systemctl show -P MainPID fleet.service)";
        run_script(machine, &format!("echo 5 >{fleetd}/clear_refs"))?;
        let times = (0..rounds).map(|_| run_script(machine, script));
        let time = millis(median(times.collect::<Result<Vec<_>>>()?));
        let peak = format!("awk '/VmHWM/ {{ print int($2 / 1024) }}' {fleetd}/status");
        let peak = machine.read(["sh", "-c", &peak])?;
        println!("  {work:28} {time:7.0} ms, fleetd at most {peak:>4} MiB");
        anyhow::Ok(())
    };
    write_files(1, count)?;
    report("first apply", &apply, 1)?;
    report("unchanged, median", &apply, ROUNDS)?;
    let list = "fleetctl list-unit-files >/dev/null";
    report("list-unit-files, median", list, ROUNDS)?;
    write_files(2, 1)?;
    report("one file changed", &apply, 1)?;
    write_files(3, count)?;
    report("all files changed", &apply, 1)?;
    run_script(machine, &format!("rm -r /root/{set} && mkdir /root/{set}"))?;
    report("all files removed", &apply, 1)
}
