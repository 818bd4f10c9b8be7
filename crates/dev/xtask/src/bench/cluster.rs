//! `bench cluster`: whether a machine of a large cluster costs as little as one of a small cluster.

mod by_feature;
mod rest;

use std::process::Stdio;

use anyhow::Result;
use clap::Args;
use integration::{Cluster, Counter, Counts, ManyUnits, Submission, wait_for};

use super::script::Script;
use super::{RECOVERY_TIMEOUT, ratio, site, start};
use rest::Usage;

/// Accepts the alarms.
const WEBHOOK: &str = r#"
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(200)
        self.end_headers()
HTTPServer(("10.99.0.1", 8000), Handler).serve_forever()
"#;

/// Options of `cargo xtask bench cluster`.
#[derive(Args)]
pub(crate) struct Options {
    /// Numbers of machines
    #[arg(long, value_delimiter = ',', default_value = "3,24")]
    machines: Vec<usize>,
    /// Number of units on each machine
    #[arg(long, default_value_t = 100)]
    units: usize,
    /// Duration of the measurement at rest in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// How often to start the units
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Begin with a bare cluster, and add the network, the front, the names and the alarms in turn
    #[arg(long)]
    by_feature: bool,
    /// Leave out the two further rounds that count the work for each unit
    #[arg(long)]
    no_counts: bool,
}

/// Prints a table for each number of machines.
pub(crate) fn run(boot: impl Fn(usize) -> Result<Cluster>, options: &Options) -> Result<()> {
    for &machines in &options.machines {
        let units = machines * options.units;
        if options.by_feature {
            by_feature::run(|| boot(machines), units, options)?;
            continue;
        }
        let cluster = boot(machines)?;
        let reference = start::with_systemctl(&cluster, units, options.rounds)?;
        site::deploy(&cluster)?;
        let _webhook = enable_alarms(&cluster)?;
        measure_rest(&cluster, units, options.seconds)?;
        let times = start::with_fleetctl(&cluster, units, options.rounds)?;
        println!("\n{:40}{:>10}{:>10}", "starting", "start", "apply");
        let ratios = times.map(|time| ratio(time, reference));
        print_row("time, as a multiple of systemctl", ratios);
        if !options.no_counts {
            count_work(&cluster, units)?;
        }
    }
    Ok(())
}

/// Returns the program that receives the alarms.
fn enable_alarms(cluster: &Cluster) -> Result<Script> {
    let webhook = Script::start(&cluster.lab, WEBHOOK, &[], Stdio::null())?;
    wait_for("the webhook", RECOVERY_TIMEOUT, || {
        let enabled =
            cluster.fleetctl("cluster alarms enable --format ntfy http://10.99.0.1:8000/");
        enabled.map_err(|error| format!("{error:#}"))
    })?;
    Ok(webhook)
}

fn measure_rest(cluster: &Cluster, count: usize, seconds: u64) -> Result<()> {
    let units = ManyUnits::write(cluster, Submission::Start, "idle", count)?;
    units.start()?;
    let usages = rest::measure(cluster, seconds)?;
    println!(
        "\n{:40}{:>10}{:>10}",
        format!("at rest with {count} units"),
        "leader",
        "others"
    );
    let row = |title, figure: fn(&Usage) -> f64| {
        print_row(
            title,
            highest_and_others(usages.iter().map(figure).collect()),
        )
    };
    row("fleetd, % of a core", |usage| usage.percent);
    row("its services, Caddy and WireGuard, %", |usage| {
        usage.services_percent
    });
    row("traffic, KiB/s", |usage| usage.kib_per_second);
    row("memory of fleetd, MiB", |usage| usage.mib);
    row("the same without its code", |usage| usage.own_mib);
    units.remove()
}

/// Returns the highest figure, and the average of the others. The highest counts as the leader's,
/// because the store and the scheduler may have different leaders.
fn highest_and_others(mut figures: Vec<f64>) -> [f64; 2] {
    figures.sort_by(f64::total_cmp);
    let highest = figures.pop().unwrap_or_default();
    [
        highest,
        figures.iter().sum::<f64>() / figures.len().max(1) as f64,
    ]
}

fn count_work(cluster: &Cluster, count: usize) -> Result<()> {
    let counter = Counter::install(cluster)?;
    let started = ManyUnits::write(cluster, Submission::Start, "started", count)?;
    let of_start = counter.per_unit(count, || started.start())?;
    started.remove()?;
    let applied = ManyUnits::write(cluster, Submission::Apply, "applied", count)?;
    let of_apply = counter.per_unit(count, || applied.start())?;
    let row = |title, figure: fn(Counts) -> f64| print_row(title, [of_start, of_apply].map(figure));
    row("calls on the bus for each unit", |counts| counts.bus_calls);
    row("transactions", |counts| counts.transactions);
    row("watch events", |counts| counts.watch_events);
    row("flushes", |counts| counts.flushes);
    row("allocations", |counts| counts.allocations);
    Ok(())
}

fn print_row(title: &str, [left, right]: [f64; 2]) {
    println!("  {title:38}{left:10.2}{right:10.2}");
}
