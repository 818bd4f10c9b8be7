//! `cargo xtask bench`: measures performance, each figure next to a reference from the same run.

mod address;
mod apply;
mod backup;
mod cluster;
mod containers;
mod cpu;
mod detect;
mod edit;
mod exec;
mod failover;
mod files;
mod growth;
mod health;
mod idle;
mod images;
mod journal;
mod names;
mod network;
mod phases;
mod plan;
mod replicate;
mod scale;
pub(crate) mod script;
mod serve;
pub(crate) mod site;
mod start;
mod store;
mod units;
mod volumes;
mod witness;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use integration::{Backing, Cluster, Fleet, Lab, Uplink};

use crate::build::{Profile, build_fleet};
use crate::deps;

/// The time limit for a cluster to recover from a fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// Enables the front. The domains of benchmarks use plain HTTP, so no certificate is ordered.
const ENABLE_FRONT: &str = "cluster front enable";

/// Options of `cargo xtask bench`.
#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// Use a real etcd instead of the embedded store (scale, and benchmarks on real machines)
    #[arg(long, global = true)]
    etcd: bool,
    /// Add a line to fleet.conf of the machines, such as agent_ttl=4s
    #[arg(long, global = true, value_name = "LINE")]
    conf: Vec<String>,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Time to start one unit, and 300 units on three machines, compared with systemctl
    Start(start::Options),
    /// Start, processor time, traffic and memory of 3 and of 24 machines with 100 units each
    Cluster(cluster::Options),
    /// Time and memory to apply directories of 1,000 and 10,000 files, changed and unchanged
    Apply(apply::Options),
    /// Time without an answer while a container gets a large image, compared with systemctl restart
    Containers(containers::Options),
    /// Time until a program and 20,000 files are on three machines, beside rsync over SSH
    Files(files::Options),
    /// Pause of a move with 10 GiB of data beside rsync
    Volumes(volumes::Options),
    /// Time of the first backup of a volume and of the next one, beside restic
    Backup(backup::Options),
    /// Time from a changed line in the README's site until every visitor gets it
    Edit(edit::Options),
    /// Throughput of PostgreSQL on a replicated volume and with Patroni, and its pause and loss at a power cut
    Replicate(replicate::Options),
    /// Time until clients with default settings work again after a failover, beside a new connection
    Failover(failover::Options),
    /// Time to plan a cluster, without real machines
    Plan(plan::Options),
    /// Bytes and processor time of 100 and 1,000 simulated machines that join, rest, update and fail
    Scale(scale::Options),
    /// Time to start and to move many units on simulated machines, and of fleetctl's commands there
    Units(units::Options),
    /// Processor time and memory of an idle fleetd, with 300 units on three machines
    Idle(idle::Options),
    /// Processor time of 300 HTTP health checks on one machine, beside the same units without them
    Health(health::Options),
    /// Memory of fleetd while it merges the journals of three machines
    Journal(journal::Options),
    /// Time until the first output of `fleetctl exec`, and its throughput, beside ssh
    Exec(exec::Options),
    /// Throughput, latency and failover of three replicated stores, compared with three etcds
    Store,
    /// Time until the units of a dead machine run elsewhere, and machines lost by mistake under stress
    Detect(detect::Options),
    /// Time without an answer at an address, and double owners, beside keepalived and Pacemaker
    Address(address::Options),
    /// Time of a DNS query beside dnsmasq, and until the answers of all machines follow a change
    Names,
    /// Throughput and round trip of the cluster's network beside a plain WireGuard, and the cost of a join
    Network(network::Options),
    /// Failed requests behind a load balancer during changes and faults
    Serve(serve::Options),
    /// Time of commands with 100 and 1,000 sets and domains, and their namespaces and volumes
    Growth(growth::Options),
    /// Time until an image with one new layer runs on three machines, beside a registry
    Images,
}

/// Builds and runs a benchmark.
///
/// # Errors
/// The build or a step of the benchmark fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    match &options.benchmark {
        Benchmark::Plan(plan_options) => plan::run(plan_options),
        Benchmark::Scale(scale_options) => scale::run(scale_options, options.etcd),
        Benchmark::Units(units_options) => units::run(units_options),
        Benchmark::Containers(own_options) => {
            containers::run(&boot_with_podman(3, options)?, own_options)
        }
        Benchmark::Cluster(own_options) => {
            deps::ensure_lab()?;
            deps::ensure(&[deps::MAIN_STORIES])?;
            let boot = |machines| boot_in(Lab::unique("bench")?, machines, options);
            cluster::run(boot, own_options)
        }
        Benchmark::Network(own_options) => {
            deps::ensure_lab()?;
            deps::ensure(&[deps::NETWORK_METERS])?;
            let lab = Lab::unique("bench")?.with_router(&[Uplink::Public])?;
            let fleet = options.conf.iter().fold(programs()?, Fleet::conf);
            anyhow::ensure!(!options.etcd, "this benchmark uses the embedded store");
            network::run(&mut boot_in(lab, 2, options)?, &fleet, own_options)
        }
        Benchmark::Store => store::run(),
        Benchmark::Detect(detect_options) => detect::run(&boot_cluster(options)?, detect_options),
        Benchmark::Address(address_options) => {
            // the machines copy the users of these packages when they are created
            deps::ensure(&[deps::PEERS])?;
            address::run(&boot_cluster(options)?, address_options)
        }
        Benchmark::Names => {
            deps::ensure(&[deps::SHOP, deps::MAIN_STORIES])?;
            names::run(&boot_cluster(options)?)
        }
        Benchmark::Volumes(own_options) => volumes::run(&boot_cluster(options)?, own_options),
        Benchmark::Backup(own_options) => backup::run(&boot_cluster(options)?, own_options),
        Benchmark::Edit(own_options) => {
            deps::ensure(&[deps::MAIN_STORIES])?;
            edit::run(&boot_cluster(options)?, own_options)
        }
        Benchmark::Replicate(own_options) => {
            deps::ensure(&[deps::SHOP, deps::PATRONI])?;
            replicate::run(|| boot_cluster(options), own_options)
        }
        Benchmark::Failover(own_options) => {
            deps::ensure_lab()?;
            deps::ensure(&[deps::SHOP, deps::PATRONI, deps::DEFAULT_CLIENTS])?;
            let boot = || boot_in(Lab::unique("bench")?.with_docker()?, 3, options);
            failover::run(boot, own_options)
        }
        Benchmark::Growth(own_options) => {
            deps::ensure(&[deps::SHOP, deps::MAIN_STORIES])?;
            growth::run(&boot_cluster(options)?, own_options)
        }
        Benchmark::Images => images::run(&boot_with_podman(4, options)?),
        Benchmark::Serve(only) => {
            deps::ensure(&[deps::SHOP, deps::MAIN_STORIES, &["wrk"]])?;
            serve::run(&boot_cluster(options)?, only)
        }
        Benchmark::Start(start_options) => start::run(&boot_cluster(options)?, start_options),
        Benchmark::Apply(apply_options) => apply::run(&boot_cluster(options)?, apply_options),
        Benchmark::Files(files_options) => files::run(&boot_cluster(options)?, files_options),
        Benchmark::Exec(exec_options) => exec::run(&boot_cluster(options)?, exec_options),
        Benchmark::Idle(idle_options) => idle::run(&boot_cluster(options)?, idle_options),
        Benchmark::Health(health_options) => health::run(&boot_cluster(options)?, health_options),
        Benchmark::Journal(journal_options) => {
            journal::run(&boot_cluster(options)?, journal_options)
        }
    }
}

/// A release build of fleet, or the programs that are already built in `$FLOTILLA_PROFILE`.
fn programs() -> Result<Fleet> {
    match std::env::var_os("FLOTILLA_PROFILE") {
        Some(_) => Fleet::built(),
        None => Fleet::from_folder(build_fleet(Profile::Release)?),
    }
}

/// Boots three machines.
fn boot_cluster(options: &Options) -> Result<Cluster> {
    deps::ensure_lab()?;
    boot_in(Lab::unique("bench")?, 3, options)
}

fn boot_with_podman(machines: usize, options: &Options) -> Result<Cluster> {
    deps::ensure_lab()?;
    deps::ensure(&[deps::RELEASES])?;
    boot_in(Lab::unique("bench")?.with_podman()?, machines, options)
}

fn boot_in(lab: Lab, machines: usize, options: &Options) -> Result<Cluster> {
    let fleet = options.conf.iter().fold(programs()?, Fleet::conf);
    let backing = if options.etcd {
        Backing::Etcd
    } else {
        Backing::EmbeddedStore
    };
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    println!("Booting {machines} machines with {backing} on {cores} cores");
    Cluster::boot(lab, machines, backing, &fleet)
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// The median and the longest time in seconds, as `0.21 / 0.35`.
fn median_and_worst(times: &[Duration]) -> String {
    match times.iter().max() {
        Some(worst) => format!(
            "{:.2} / {:.2}",
            median(times.to_vec()).as_secs_f64(),
            worst.as_secs_f64()
        ),
        None => "-".to_owned(),
    }
}

fn ratio(measured: Duration, reference: Duration) -> f64 {
    measured.as_secs_f64() / reference.as_secs_f64()
}
