//! Machines that boot while they cannot reach the cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Machine, wait_for};

use crate::support::{SLEEP, run_story};

/// Longer than fleetd waits for the network.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Power returns at one site first. Other machines may run `web.service` and `db.service`.
#[test]
fn a_machine_that_boots_alone_starts_what_only_it_can_run() -> Result<()> {
    run_story("boots-alone-s", 3, Backing::EmbeddedStore, |cluster| {
        let on = "Constraint=name=m3\n";
        cluster.start("agent.service", &format!("{SLEEP}[X-Fleet]\nGlobal=yes\n"))?;
        cluster.start(
            "data.service",
            &format!("{SLEEP}[X-Fleet]\nSticky=yes\n{on}"),
        )?;
        cluster.start("web.service", &format!("{SLEEP}[X-Fleet]\n{on}"))?;
        cluster.start(
            "db.service",
            &format!("{SLEEP}[X-Fleet]\nSticky=yes\nFence=yes\n{on}"),
        )?;
        for unit in ["data.service", "web.service", "db.service"] {
            ensure!(cluster.wait_active(unit)? == "m3");
        }
        let machine = cluster.machine("m3")?;
        let saved = "/var/lib/fleet/units/.fleet-schedule";
        wait_for("the schedule to be saved", TIMEOUT, || {
            match machine.read_file(saved) {
                Ok(text) if String::from_utf8_lossy(&text).contains("data.service") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;

        machine.boot()?;
        let only_here = ["agent.service", "data.service"];
        for unit in only_here {
            wait_for(unit, TIMEOUT, || {
                match machine.property(unit, "ActiveState") {
                    Ok(state) if state == "active" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })?;
        }
        let before = only_here.map(|unit| machine.main_pid(unit).unwrap_or_default());
        for unit in ["web.service", "db.service"] {
            let started = machine.property(unit, "ExecMainStartTimestampMonotonic")?;
            ensure!(started == "0", "{unit} was started");
        }

        for other in ["m1", "m2"] {
            cluster.machine(other)?.boot()?;
        }
        cluster.wait_active("web.service")?;
        cluster.wait_active("db.service")?;
        let after = only_here.map(|unit| machine.main_pid(unit).unwrap_or_default());
        ensure!(
            before == after,
            "units were restarted: {before:?}, {after:?}"
        );
        Ok(())
    })
}
