//! A machine loses `/var/lib/fleet` while its units run.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, ensure_undisturbed, run_story, running_units, stderr_of};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_machine_without_its_state_gives_up_what_runs_elsewhere() -> Result<()> {
    run_story("lost-state-s", 3, Backing::EmbeddedStore, |cluster| {
        let m2 = cluster.machine("m2")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {m2}"))?;
        cluster.start(
            "web.service",
            &format!("{SLEEP}[X-Fleet]\nConstraint=name!=m1\n"),
        )?;
        cluster.start(
            "old.service",
            &format!("{SLEEP}[X-Fleet]\nConstraint=name=m3\n"),
        )?;
        ensure!(cluster.wait_active("web.service")? == "m3");
        ensure!(cluster.wait_active("old.service")? == "m3");
        cluster.fleetctl(&format!("uncordon {m2}"))?;
        let machine = cluster.machine("m3")?;
        machine.write_file("/etc/systemd/system/own.service", SLEEP)?;
        machine.read(["systemctl", "start", "own.service"])?;

        // only the records of the unit files
        let before = running_units(cluster)?;
        machine.read(["rm", "-r", "/var/lib/fleet/units"])?;
        machine.read(["systemctl", "restart", "fleet.service"])?;
        cluster.wait_for_members(3)?;
        for unit in ["web.service", "old.service"] {
            ensure!(cluster.wait_active(unit)? == "m3");
        }
        ensure_undisturbed(cluster, &before)?;

        // everything; a fleetd that restarted between the kill and the stop would stop the units
        let drop_in = "/run/systemd/system/fleet.service.d/no-restart.conf";
        machine.write_file(drop_in, "[Service]\nRestart=no\n")?;
        machine.read(["systemctl", "daemon-reload"])?;
        let lose = "systemctl kill --signal=KILL fleet.service; systemctl stop fleet.service fleet.socket; \
                    systemctl stop fleet:lease.service; rm -r /var/lib/fleet";
        machine.read(["sh", "-c", lose])?;
        machine.read(["rm", drop_in])?;
        machine.read(["systemctl", "daemon-reload"])?;
        ensure!(machine.property("web.service", "ActiveState")? == "active");
        cluster.wait_for_members(2)?;
        cluster.fleetctl(&format!("cordon {}", machine.id()))?;
        cluster.fleetctl(&format!("cluster remove {}", machine.id()))?;
        ensure!(cluster.wait_active("web.service")? == "m2");
        cluster.fleetctl("destroy old.service")?;
        let join = cluster.fleetctl("cluster token")?;
        machine.read(["sh", "-c", join.lines().last().unwrap_or_default()])?;
        cluster.wait_for_members(3)?;
        let machines = cluster.fleetctl("list-machines")?;
        ensure!(!machines.contains("cordoned"), "{machines}");

        wait_for("web.service to stop on m3", TIMEOUT, || {
            match machine.property("web.service", "ActiveState") {
                Ok(state) if state == "inactive" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        ensure!(cluster.wait_active("web.service")? == "m2");
        wait_for_text(&["old.service on "], || {
            Ok(stderr_of(&cluster.try_fleetctl("list-units")?))
        })?;
        cluster.fleetctl("destroy old.service")?;
        wait_for("old.service to stop", TIMEOUT, || {
            match machine.property("old.service", "LoadState") {
                Ok(state) if state == "not-found" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        ensure!(
            machine.property("own.service", "ActiveState")? == "active",
            "fleetd has touched own.service"
        );
        Ok(())
    })
}
