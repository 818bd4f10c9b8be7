//! `cargo xtask demo`: creates a cluster of three machines, deploys the example `shop`, and cuts the
//! power of the database's machine while a client places orders.

mod orders;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use integration::{Backing, Cluster, Fleet, Lab, wait_for};

use self::orders::{Orders, request};
use crate::build::{Profile, build_fleet};
use crate::deps;
use crate::steps::both;

/// The default lab of `cargo xtask lab`, so that its commands work on the demo's machines.
const LAB: &str = "lab";

/// The address of the shop in the lab's network.
const ADDRESS: &str = "10.99.0.80";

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
    deps::ensure_build()?;
    let profile = if options.release {
        Profile::Release
    } else {
        Profile::Debug
    };
    let install = || deps::ensure(&[deps::LAB, deps::SHOP]);
    let fleet = Fleet::from_folder(both(install, || build_fleet(profile))?)?.with_docs();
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

    let is_replicated = has_btrfs();
    deploy_shop(progress, &cluster, is_replicated)?;
    let victim = choose_victim(&cluster, is_replicated)?;
    let orders = Orders::place_during(&cluster.lab, || lose_power(progress, &cluster, &victim))?;
    progress.step(&orders.describe(&cluster)?);
    show_page(progress, &cluster.lab)?;
    progress.fleetctl(&cluster, "list-units")?;
    show_tolerance(progress, &cluster)?;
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

fn deploy_shop(progress: &Progress, cluster: &Cluster, is_replicated: bool) -> Result<()> {
    let variables = format!("address={ADDRESS}/24\npassword=only-for-the-demo\n");
    for machine in cluster.lab.machines() {
        machine.copy_example("shop")?;
        machine.copy_example("examples")?;
        machine.write_file("/root/units/prod.env", &variables)?;
        if !is_replicated {
            let drop_in = "[X-Fleet]\nVolumeMode=follow\nVolumeSize=\n";
            machine.write_file("/root/units/shop/db.service.d/plain.conf", drop_in)?;
        }
    }
    if !is_replicated {
        progress.step(
            "This kernel has no btrfs: the database gets no replicas, and its machine is spared",
        );
    }
    progress
        .step("Deploying a database, a migration, three web servers, a load balancer and a job");
    progress.fleetctl(cluster, "apply --var-file prod.env shop")?;
    progress.fleetctl(cluster, "list-units")?;
    if is_replicated {
        cluster.wait_for_replicas("db.service")?;
    }
    progress.fleetctl(cluster, "volume list db")?;
    show_page(progress, &cluster.lab)
}

fn show_page(progress: &Progress, lab: &Lab) -> Result<()> {
    let page = wait_for("the shop to answer", MOVE_TIMEOUT, || request(lab, "GET"))?;
    progress.step(&format!("curl {ADDRESS}"));
    page.lines().for_each(|line| println!("    {line}"));
    Ok(())
}

fn has_btrfs() -> bool {
    // the machines cannot load a module
    let _ = std::process::Command::new("modprobe").arg("btrfs").output();
    std::fs::read_to_string("/proc/filesystems").is_ok_and(|it| it.contains("btrfs"))
}

/// Chooses the machine that loses its power: the database's machine if there are replicas.
/// Otherwise it is another one, because the database would wait for its machine to return.
fn choose_victim(cluster: &Cluster, is_replicated: bool) -> Result<String> {
    let holder = cluster.wait_active("db.service")?;
    if is_replicated {
        return Ok(holder);
    }
    let mut names = cluster.lab.machines().iter().map(|it| it.name().to_owned());
    names
        .find(|name| *name != holder)
        .context("no machine is left")
}

fn lose_power(progress: &Progress, cluster: &Cluster, victim: &str) -> Result<()> {
    let rows = cluster.units()?.into_iter();
    let running = rows.filter(|row| row.machine == victim && row.active == "active");
    let mut units: BTreeSet<String> = running.map(|row| row.unit).collect();
    let names: Vec<&str> = units.iter().map(String::as_str).collect();
    progress.step(&format!(
        "Cutting the power of {victim}, which runs {}",
        names.join(", ")
    ));
    let power_cut = Instant::now();
    cluster.machine(victim)?.kill()?;
    wait_for("the units to run elsewhere", MOVE_TIMEOUT, || {
        // fails while the other machines elect a new leader
        let rows = cluster.units().map_err(|error| format!("{error:#}"))?;
        for row in rows {
            if row.machine != victim && row.active == "active" && units.remove(&row.unit) {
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
    })
}

fn show_tolerance(progress: &Progress, cluster: &Cluster) -> Result<()> {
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
    for machine in cluster
        .lab
        .machines()
        .iter()
        .filter(|machine| !machine.is_running())
    {
        progress.step(&format!("Switching {} on again", machine.name()));
        machine.boot()?;
    }
    cluster.wait_for_votes()?;
    cluster.lab.keep()?;
    progress.step("The cluster keeps running. The examples are in /root/units on each machine.");
    println!(
        "    cargo xtask lab shell m1       open a shell, to run fleetctl list-units and others"
    );
    println!("    cargo xtask lab kill m2        cut the power of a machine");
    println!(
        "    cargo xtask lab --help         list further commands: boot, cut, heal, freeze, thaw"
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
