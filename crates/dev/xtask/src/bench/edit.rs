//! `bench edit`: from a changed line in the README's site until all three instances serve it.

mod time_line;

use std::fs::{self, File};

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::Cluster;

use self::time_line::{Journal, TimeLine};
use super::phases::now;
use super::script::Script;

/// Options of `cargo xtask bench edit`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of changes; each takes 40 seconds
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let machines = cluster.lab.machines();
    for machine in machines {
        // the journal then tells when the server listens
        machine.read(["systemctl", "set-environment", "PYTHONUNBUFFERED=1"])?;
    }
    super::site::deploy(cluster)?;

    let fronts = Vec::from_iter(machines.iter().map(|it| it.address().to_string()));
    let fronts = Vec::from_iter(fronts.iter().map(String::as_str));
    let failures = cluster.lab.folder().join("failed-requests");
    let output = File::create(&failures)?.into();
    let _visitor = Script::start(
        &cluster.lab,
        include_str!("edit/visitor.py"),
        &fronts,
        output,
    )?;
    let rounds = (0..options.rounds).map(|round| edit(cluster, round));
    let mut rounds = rounds.collect::<Result<Vec<_>>>()?;
    rounds.sort_by(|a, b| a.own_share().total_cmp(&b.own_share()));

    println!("\nSeconds after a changed line, in the median round");
    rounds.get(rounds.len() / 2).context("no round")?.print();
    let shares = Vec::from_iter(rounds.iter().map(TimeLine::own_share));
    println!("Flotilla's share in each round: {shares:.2?} (at most 1)");
    println!(
        "Failed requests: {}",
        fs::read_to_string(failures)?.lines().count()
    );
    Ok(())
}

fn edit(cluster: &Cluster, round: u32) -> Result<TimeLine> {
    let page = format!("Hello {round}");
    cluster.write_unit("site/index.html", &page)?;
    let began = now()?;
    cluster.fleetctl("apply site")?;
    let returned = now()?;
    for machine in cluster.lab.machines() {
        let front = format!("http://{}/", machine.address());
        let served = machine.read([
            "curl",
            "-sS",
            "--noproxy",
            "*",
            "-HHost: example.com",
            &front,
        ])?;
        ensure!(served.trim() == page, "{front} serves {served:?}");
    }
    TimeLine::new(&Journal::read(cluster, began)?, began, returned)
}
