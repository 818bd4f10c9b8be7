//! Machines that boot while they cannot reach the cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Machine, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, run_story, shell};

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

/// m2 has neither its store nor another member to copy it from, and m3 cannot open its port.
fn a_machine_whose_fleetd_does_not_start_runs_its_global_units() -> Result<()> {
    run_story("boots-broken-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.start("agent.service", &format!("{SLEEP}[X-Fleet]\nGlobal=yes\n"))?;
        cluster.start(
            "web.service",
            &format!("{SLEEP}[X-Fleet]\nConstraint=name=m3\n"),
        )?;
        let saved = "grep agent.service /var/lib/fleet/units/.fleet-schedule";
        for (name, fault) in [
            (
                "m2",
                "systemctl kill --signal=STOP fleet; echo damaged >/var/lib/fleet/store/store.redb",
            ),
            (
                "m3",
                "echo cluster_listen=192.0.2.7 >>/etc/fleet/fleet.conf",
            ),
        ] {
            wait_for_text(&["agent"], || shell(cluster, name, saved))?;
            shell(cluster, name, fault)?;
        }
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;
        let machines = [cluster.machine("m2")?, cluster.machine("m3")?];
        machines.into_iter().try_for_each(Machine::boot)?;
        for machine in machines {
            wait_for_text(&["running"], || {
                machine.property("agent.service", "SubState")
            })?;
        }
        let started = machines[1].property("web.service", "ExecMainStartTimestampMonotonic")?;
        ensure!(started == "0", "web.service was started");
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_machine_whose_fleetd_does_not_start_runs_its_global_units,
    }
}
