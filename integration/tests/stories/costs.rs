//! What the start of a unit costs, in counts that do not depend on the speed of the host.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Counter, ManyUnits, Submission};

use crate::support::{SLEEP, run_story};

const UNITS: usize = 90;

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
