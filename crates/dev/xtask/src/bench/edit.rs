//! `bench edit`: from a changed line in the README's site until every visitor gets it.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use integration::{Cluster, wait_for};

use super::median_and_worst;
use super::phases::now;
use super::script::Script;

const NEVER_READY: &str =
    "[Service]\nExecStart=\nExecStart=/bin/sleep infinity\n[X-Fleet]\nHealthCheckStartSec=3\n";
const UPLOADS: &str = "[Service]\nStateDirectory=uploads\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=256M\nVolumeShared=yes\n";
const DROP_IN: &str = "site/web@.service.d/bench.conf";

/// Options of `cargo xtask bench edit`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of changes of each kind
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

/// What the visitors of all fronts have seen during one `apply`.
struct Release {
    has_succeeded: bool,
    /// From the beginning until the last answer with another page.
    until_served: Duration,
    until_return: Duration,
    failed_requests: usize,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    super::site::deploy(cluster)?;
    println!(
        "\nSeconds after a changed line (median / worst of {})",
        options.rounds
    );
    measure(cluster, "the README's site", options.rounds)?;

    cluster.write_unit(DROP_IN, NEVER_READY)?;
    let bad = release(cluster, "never ready")?;
    ensure!(
        !bad.has_succeeded,
        "a version that never gets ready has been accepted"
    );
    println!(
        "a version that never gets ready\n  failed requests         {}",
        bad.failed_requests
    );

    cluster.fleetctl("destroy --set site")?;
    cluster.write_unit(DROP_IN, UPLOADS)?;
    cluster.fleetctl("apply site")?;
    measure(cluster, "with uploads", options.rounds)
}

fn measure(cluster: &Cluster, title: &str, rounds: u32) -> Result<()> {
    let releases = (0..rounds).map(|round| release(cluster, &format!("{title} {round}")));
    let releases = releases.collect::<Result<Vec<_>>>()?;
    ensure!(
        releases.iter().all(|release| release.has_succeeded),
        "a release of {title} has failed"
    );
    let times = |time: fn(&Release) -> Duration| {
        median_and_worst(&Vec::from_iter(releases.iter().map(time)))
    };
    println!(
        "{title}\n  every visitor gets it   {}",
        times(|release| release.until_served)
    );
    println!(
        "  apply returns           {}",
        times(|release| release.until_return)
    );
    let failed: usize = releases.iter().map(|release| release.failed_requests).sum();
    println!("  failed requests         {failed}");
    Ok(())
}

fn release(cluster: &Cluster, page: &str) -> Result<Release> {
    let fronts = Vec::from_iter(
        cluster
            .lab
            .machines()
            .iter()
            .map(|machine| machine.address().to_string()),
    );
    let fronts = Vec::from_iter(fronts.iter().map(String::as_str));
    let log = cluster.lab.folder().join("visits");
    let visitor = Script::start(
        &cluster.lab,
        include_str!("edit/visitor.py"),
        &fronts,
        File::create(&log)?.into(),
    )?;
    cluster.write_unit("site/index.html", page)?;
    let began = now()?;
    let has_succeeded = cluster.try_fleetctl("apply site")?.status.success();
    let returned = now()?;
    wait_for("the end of the stand-ins", Duration::from_secs(60), || {
        ensure!(!cluster.fleetctl("list-units")?.contains("stand-in"));
        Ok(())
    })?;
    drop(visitor);

    let log = fs::read_to_string(log)?;
    let visits = log.lines().filter_map(|line| line.split_once(' '));
    let others = visits.clone().filter(|(_, served)| *served != page);
    let last_other = others
        .filter_map(|(time, _)| time.parse().ok())
        .fold(began, f64::max);
    Ok(Release {
        has_succeeded,
        until_served: Duration::from_secs_f64(last_other - began),
        until_return: Duration::from_secs_f64(returned - began),
        failed_requests: visits.filter(|(_, served)| *served == "failed").count(),
    })
}
