//! What units and applications cost, in counts that do not depend on the speed of the host.

mod reads;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Counter, ManyUnits, Submission};

use crate::support::{SLEEP, run_story};

const UNITS: usize = 90;
const MANY_UNITS: usize = 300;

#[test]
fn units_start_in_batches_and_a_failure_among_them_is_noticed() -> Result<()> {
    run_story("costs", 1, Backing::EmbeddedStore, |cluster| {
        let counter = Counter::install(cluster)?;
        for (submission, name) in [
            (Submission::Start, "started"),
            (Submission::Apply, "applied"),
        ] {
            let units = ManyUnits::write(cluster, submission, name, UNITS)?;
            let counts = counter.per_unit(UNITS, || units.start())?;
            ensure!(
                (2.0..5.5).contains(&counts.bus_calls)
                    && counts.transactions < 1.0
                    && counts.flushes < 1.5
                    && counts.watch_events < 25.0
                    && (1.0..5_000.0).contains(&counts.allocations),
                "{submission:?}: {counts:?}"
            );
        }
        start_with_ports_and_a_failure(cluster)
    })
}

/// A second mirror would add a watch event for each record. A copy of the records, or a table that is
/// derived from nothing, would add allocations for each unit that is there already. Most of those that
/// remain compare the files of a namespace with all others.
#[test]
fn features_share_one_mirror_and_their_work_follows_the_change() -> Result<()> {
    run_story("costs-features", 1, Backing::EmbeddedStore, |cluster| {
        deploy_with_all_features(cluster)?;
        let counter = Counter::install(cluster)?;
        let deploy_elsewhere = |namespace: &str| {
            let text = format!(
                "{SLEEP}[X-Fleet]\nPort=http:auto\nDomain=http://{namespace}.example.com\nUpdateSettleSec=0\n"
            );
            cluster.write_unit("small/app.service", &text)?;
            let apply = format!("--namespace {namespace} apply small");
            counter.per_unit(1, || cluster.fleetctl(&apply))
        };
        // periodic work may add to any one count, and the first also fills the caches
        let least_allocations = |namespaces: [&str; 4]| {
            let mut least = f64::MAX;
            for namespace in namespaces {
                least = least.min(deploy_elsewhere(namespace)?.allocations);
            }
            anyhow::Ok(least)
        };
        let alone = least_allocations(["a", "b", "c", "d"])?;
        let many = ManyUnits::write(cluster, Submission::Apply, "applied", MANY_UNITS)?;
        let counts = counter.per_unit(MANY_UNITS, || many.start())?;
        ensure!(counts.watch_events < 26.0, "{counts:?}");
        let beside_many = least_allocations(["e", "f", "g", "h"])?;
        let for_each_other = (beside_many - alone) / MANY_UNITS as f64;
        ensure!(
            for_each_other < 600.0,
            "{alone} allocations, and then {beside_many}"
        );
        Ok(())
    })
}

/// Enables the network and the front, and starts a site with files that uses the names on each machine.
fn deploy_with_all_features(cluster: &Cluster) -> Result<()> {
    cluster.ensure_certificates()?;
    cluster.fleetctl("cluster network enable --yes")?;
    cluster.fleetctl("cluster front enable")?;
    cluster.write_unit("site/index.html", "Hello\n")?;
    cluster.write_unit(
        "site/web.service",
        "[Service]\nExecStart=/bin/busybox httpd -f -p ${PORT_HTTP} -h /opt/fleet/%N\n\
         Environment=DATABASE=db.fleet.internal\n\
         [X-Fleet]\nGlobal=yes\nFiles=index.html\nPort=http:auto\nDomain=http://example.com\nUpdateSettleSec=0\n",
    )?;
    cluster.fleetctl("apply site").map(drop)
}

/// Each port needs a drop-in. A daemon-reload for it would cost as much as the machine has units.
fn start_with_ports_and_a_failure(cluster: &Cluster) -> Result<()> {
    let machine = cluster.machine("m1")?;
    let reloads = || {
        anyhow::Ok(
            machine
                .journal("fleet.service")?
                .matches("reloading systemd")
                .count(),
        )
    };
    let reloads_before = reloads()?;
    cluster.write_unit(
        "web@.service",
        &format!("{SLEEP}[X-Fleet]\nPort=http:auto\n"),
    )?;
    cluster.write_unit("broken.service", "[Service]\nExecStart=/bin/false\n")?;
    let instances = Vec::from_iter((1..=20).map(|number| format!("web@{number}"))).join(" ");
    let output = cluster.try_fleetctl(&format!("start broken {instances}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        errors.contains("Failed to find an active unit broken.service")
            && errors.matches("Failed to find").count() == 1,
        "{errors}"
    );
    let variables = machine.read(["systemctl", "show", "-P", "Environment", "web@*"])?;
    ensure!(variables.matches("PORT_HTTP=").count() == 20, "{variables}");
    ensure!(reloads()? == reloads_before, "systemd was reloaded");
    Ok(())
}
