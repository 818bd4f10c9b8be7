//! `bench replicate`: what `VolumeMode=replicate` costs PostgreSQL, and what a power cut does to it.

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, Database};

use super::median_and_worst;

/// Options of `cargo xtask bench replicate`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of power cuts
    #[arg(long, default_value_t = 5)]
    cuts: usize,
    /// Seconds of load and snapshots before the last measurement of throughput
    #[arg(long, default_value_t = 600)]
    aging: u64,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let database = Database::deploy(cluster, "VolumeMode=follow\nVolumeSize=")?;
    database.run("pgbench -qi -s10")?;
    let plain = transactions(&database, 20)?;
    let database = Database::deploy(cluster, "VolumeSize=3G")?;
    cluster.wait_for_replicas("db.service")?;
    let fresh = transactions(&database, 20)?;
    transactions(&database, options.aging)?;
    let aged = transactions(&database, 20)?;
    println!(
        "\npgbench with four clients, transactions per second (at least half of the plain disk)"
    );
    println!("  plain disk             {plain:6.0}");
    println!("  replicated             {fresh:6.0}  {:.2}", fresh / plain);
    println!(
        "  after {:4} s of load   {aged:6.0}  {:.2}",
        options.aging,
        aged / plain
    );

    let (mut pauses, mut losses, mut commits, mut moves) = (Vec::new(), Vec::new(), 0, Vec::new());
    for _ in 0..options.cuts {
        cluster.wait_for_replicas("db.service")?;
        let holder = cluster.machine(&cluster.wait_active("db.service")?)?;
        let outcome = database.write_during(|| holder.kill())?;
        pauses.push(outcome.pause);
        losses.push(outcome.lost_time);
        commits += outcome.lost_commits;
        holder.boot()?;
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("db.service")?;
        let back = || {
            cluster
                .fleetctl(&format!("move db {}", holder.name()))
                .map(drop)
        };
        moves.push(database.write_during(back)?.pause);
    }
    println!(
        "\n{} power cuts and moves, seconds (median / worst)",
        options.cuts
    );
    println!(
        "  no answer after a power cut  {}  (at most 15)",
        median_and_worst(&pauses)
    );
    println!(
        "  lost data                    {}  (at most 3); {commits} commits in all",
        median_and_worst(&losses)
    );
    println!(
        "  no answer during a move      {}",
        median_and_worst(&moves)
    );
    Ok(())
}

fn transactions(database: &Database<'_>, seconds: u64) -> Result<f64> {
    let output = database.run(&format!("pgbench -n -c4 -T{}", seconds.max(1)))?;
    let rate = output
        .lines()
        .find_map(|it| it.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
    rate.with_context(|| format!("pgbench has printed no rate: {output}"))
}
