//! `cargo xtask demo`: creates a cluster of three machines and cuts the power of the first one; its
//! units move to the others.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use integration::{Backing, Cluster, Fleet, Lab, wait_for};

use crate::build::{Profile, build_fleet};
use crate::deps;

/// The default lab of `cargo xtask lab`, so that its commands work on the demo's machines.
const LAB: &str = "lab";

/// The machine that loses its power: the one that has created the cluster.
const LOST_MACHINE: &str = "m1";

/// Maximum time for the units of the lost machine to run elsewhere.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `cargo xtask demo`.
#[derive(Args)]
pub(crate) struct Options {
    /// Use an optimized build, which takes longer to compile
    #[arg(long)]
    release: bool,
}

/// Runs the demo. The cluster keeps running afterwards.
///
/// # Errors
/// A step failed. The cluster is then removed.
pub(crate) fn run(options: &Options) -> Result<()> {
    let progress = Progress(Instant::now());
    deps::ensure()?;
    let profile = if options.release {
        Profile::Release
    } else {
        Profile::Debug
    };
    let fleet = Fleet::from_folder(build_fleet(profile)?)?.with_docs();
    remove_previous_demo(&progress)?;

    let cluster = show(&progress, Lab::create(LAB)?, &fleet)?;
    keep_cluster(&progress, cluster)
}

/// Runs the demo with the programs that are built already, and removes the cluster.
///
/// # Errors
/// A step failed.
pub(crate) fn run_built() -> Result<()> {
    let progress = Progress(Instant::now());
    show(&progress, Lab::unique("demo")?, &Fleet::built()?).map(drop)
}

fn show(progress: &Progress, lab: Lab, fleet: &Fleet) -> Result<Cluster> {
    progress.step("Booting three machines, each with its own systemd and network");
    let cluster = Cluster::boot(lab, 3, Backing::EmbeddedStore, fleet)?;
    cluster.lab.open_machines()?;
    progress.step(
        "Cluster created: \"fleetctl cluster init\" on m1, \"fleetctl cluster join\" on m2 and m3",
    );
    progress.fleetctl(&cluster, "cluster status")?;

    start_examples(progress, &cluster)?;
    lose_power(progress, &cluster)?;
    Ok(cluster)
}

fn remove_previous_demo(progress: &Progress) -> Result<()> {
    integration::guard::sweep()?;
    let previous = Lab::list()?.into_iter().find(|lab| lab.name() == LAB);
    if let Some(lab) = previous {
        progress.step(&format!("Removing the existing lab \"{LAB}\""));
        lab.down()?;
    }
    Ok(())
}

fn start_examples(progress: &Progress, cluster: &Cluster) -> Result<()> {
    copy_examples(cluster)?;
    for command in [
        "start hello.service",
        "start ping.service pong.service",
        "submit web@.service",
        "start web@1 web@2",
        "start monitor.service",
        "load echo.service",
        "start echo.socket",
        "start myapp.service",
    ] {
        let start = Instant::now();
        cluster.fleetctl(command)?;
        progress.step(&format!(
            "fleetctl {command}   ({} ms)",
            start.elapsed().as_millis()
        ));
    }
    progress.fleetctl(cluster, "list-units")
}

/// Copies the example unit files to every machine, without the applications in sub-directories.
fn copy_examples(cluster: &Cluster) -> Result<()> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../unitfiles/examples");
    let entries =
        fs::read_dir(&directory).with_context(|| format!("reading {}", directory.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            continue;
        }
        let text =
            fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        for machine in cluster.lab.machines() {
            machine.write_file(format!("/root/units/{name}"), &text)?;
        }
    }
    Ok(())
}

fn lose_power(progress: &Progress, cluster: &Cluster) -> Result<()> {
    let rows = cluster.units()?;
    let mut units: BTreeSet<String> = rows
        .into_iter()
        .filter(|row| row.machine == LOST_MACHINE && row.active == "active")
        // monitor.service is global: it runs on every machine already
        .filter(|row| row.unit != "monitor.service")
        .map(|row| row.unit)
        .collect();
    let names: Vec<&str> = units.iter().map(String::as_str).collect();
    progress.step(&format!(
        "Cutting the power of {LOST_MACHINE}, which has created the cluster and runs {}",
        names.join(", ")
    ));
    let power_cut = Instant::now();
    cluster.machine(LOST_MACHINE)?.kill()?;
    wait_for("the units to run elsewhere", MOVE_TIMEOUT, || {
        // fails while the other machines elect a new leader
        let rows = cluster.units().map_err(|error| format!("{error:#}"))?;
        for row in rows {
            if row.machine != LOST_MACHINE && row.active == "active" && units.remove(&row.unit) {
                progress.step(&format!(
                    "{} runs on {}, {:.1} s after the power cut",
                    row.unit,
                    row.machine,
                    power_cut.elapsed().as_secs_f32()
                ));
            }
        }
        if units.is_empty() {
            Ok(())
        } else {
            Err(format!("{units:?}"))
        }
    })?;
    progress.fleetctl(cluster, "list-units")?;
    // the store reports a member as offline some seconds after its units have moved
    wait_for(
        "the store to miss the machine",
        Duration::from_secs(60),
        || match cluster.fleetctl("cluster status") {
            Ok(status) if status.contains("No failure tolerated") => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )?;
    progress.fleetctl(cluster, "cluster status")
}

fn keep_cluster(progress: &Progress, mut cluster: Cluster) -> Result<()> {
    cluster.lab.keep()?;
    progress.step("The cluster keeps running. Unit files are in /root/units on each machine.");
    println!(
        "    cargo xtask lab shell m2       open a shell, to run fleetctl list-units and others"
    );
    println!("    cargo xtask lab boot m1        switch the machine on again");
    println!(
        "    cargo xtask lab --help         list further commands: kill, cut, heal, freeze, thaw"
    );
    println!("    cargo xtask lab down           remove the cluster");
    Ok(())
}

/// Prints each step with the time since the start.
struct Progress(Instant);

impl Progress {
    fn step(&self, text: &str) {
        println!("[{:6.1} s] {text}", self.0.elapsed().as_secs_f32());
    }

    /// Runs a fleetctl command and prints its output.
    fn fleetctl(&self, cluster: &Cluster, command: &str) -> Result<()> {
        let output = cluster.fleetctl(command)?;
        self.step(&format!("fleetctl {command}"));
        output.lines().for_each(|line| println!("    {line}"));
        Ok(())
    }
}
