//! `bench replicate`: what each way of surviving a machine costs PostgreSQL, and what a power cut does
//! to it.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use integration::{Cluster, Database};

use super::median_and_worst;

/// The length of a measurement of throughput.
const SECONDS: u64 = 20;

/// Options of `cargo xtask bench replicate`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of power cuts for each way
    #[arg(long, default_value_t = 5)]
    cuts: usize,
    /// Seconds of load and snapshots before the last measurement of throughput
    #[arg(long, default_value_t = 600)]
    aging: u64,
    /// The ways to measure
    #[arg(long, value_delimiter = ',', default_value = "volume,patroni")]
    ways: Vec<Way>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Way {
    /// VolumeMode=replicate
    Volume,
    /// The example postgres-ha
    Patroni,
}

impl Way {
    fn deploy(self, cluster: &Cluster) -> Result<Database<'_>> {
        match self {
            Way::Volume => Database::deploy(cluster, "VolumeSize=3G"),
            Way::Patroni => Database::deploy_with_patroni(cluster),
        }
    }

    fn wait_until_redundant(self, database: &Database<'_>) -> Result<()> {
        match self {
            Way::Volume => database.cluster.wait_for_replicas("db.service"),
            Way::Patroni => database.wait_for_standbys(),
        }
    }
}

/// `boot` returns a new cluster of three machines.
pub(crate) fn run(boot: impl Fn() -> Result<Cluster>, options: &Options) -> Result<()> {
    let plain = {
        let cluster = boot()?;
        let database = Database::deploy(&cluster, "VolumeMode=follow\nVolumeSize=")?;
        database.run("pgbench -qi -s10")?;
        transactions(&database, SECONDS)?
    };
    println!("  pgbench on the plain disk    {plain:5.0} transactions/s, with four clients");
    for &way in &options.ways {
        let (name, pause, loss) = match way {
            Way::Volume => ("VolumeMode=replicate", 6, 3),
            Way::Patroni => ("Patroni", 30, 0),
        };
        println!(
            "\n{name}. Aims: 0.7 of the plain disk, {pause} s without an answer, {loss} s lost"
        );
        measure_throughput(&boot()?, way, plain, options.aging)?;
        if options.cuts > 0 {
            measure_power_cuts(&boot()?, way, options.cuts)?;
        }
    }
    Ok(())
}

fn measure_throughput(cluster: &Cluster, way: Way, plain: f64, aging: u64) -> Result<()> {
    let database = way.deploy(cluster)?;
    database.run("pgbench -qi -s10")?;
    way.wait_until_redundant(&database)?;
    let measure = |label: &str| {
        let rate = transactions(&database, SECONDS)?;
        println!(
            "  {label:29}{rate:5.0} transactions/s, {:.2} of the plain disk",
            rate / plain
        );
        anyhow::Ok(())
    };
    measure("pgbench")?;
    if way == Way::Volume && aging > 0 {
        transactions(&database, aging)?;
        measure(&format!("pgbench after {aging} s of load"))?;
    }
    Ok(())
}

/// Cuts the power of the database's machine, moves the database back, and prints the pauses and
/// losses. Only this measurement gives the machines disks of their own: a second loop device would
/// distort the throughput.
fn measure_power_cuts(cluster: &Cluster, way: Way, cuts: usize) -> Result<()> {
    for machine in cluster.lab.machines() {
        machine.give_own_disk(5)?;
        cluster.wait_for_votes()?;
    }
    let database = way.deploy(cluster)?;
    let (mut pauses, mut losses, mut commits, mut moves) = (Vec::new(), Vec::new(), 0, Vec::new());
    for _ in 0..cuts {
        way.wait_until_redundant(&database)?;
        let holder = cluster.machine(&cluster.wait_active("db.service")?)?;
        let outcome = database.write_during(|| holder.cut_power())?;
        pauses.push(outcome.pause);
        losses.push(outcome.lost_time);
        commits += outcome.lost_commits;
        holder.boot()?;
        cluster.wait_for_votes()?;
        way.wait_until_redundant(&database)?;
        let back = || cluster.fleetctl(&format!("move db {}", holder.name()));
        moves.push(database.write_during(|| back().map(drop))?.pause);
    }
    let [pauses, losses, moves] = [pauses, losses, moves].map(|it| median_and_worst(&it));
    println!("  no answer after a power cut  {pauses} s (median / worst of {cuts})");
    println!("  lost data                    {losses} s; {commits} commits in all");
    println!("  no answer during a move      {moves} s");
    Ok(())
}

fn transactions(database: &Database<'_>, seconds: u64) -> Result<f64> {
    let output = database.run(&format!("pgbench -n -c4 -T{seconds}"))?;
    let rate = output
        .lines()
        .find_map(|it| it.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
    rate.with_context(|| format!("pgbench has printed no rate: {output}"))
}
