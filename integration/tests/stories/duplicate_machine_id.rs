//! Two machines with the same machine-id, as after cloning a disk.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, TTL, run_story, stderr_of};

const MACHINE_ID_FILE: &str = "/etc/machine-id";

/// Waits until the standard error of `list-machines` contains a text.
fn wait_for_warning(cluster: &Cluster, words: &str) -> Result<String> {
    wait_for_text(&[words], || {
        Ok(stderr_of(&cluster.try_fleetctl("list-machines")?))
    })
}

/// Without certificates, as in clusters of fleet 1.0. In others, the certificate names the machine.
#[test]
fn only_one_of_two_machines_with_the_same_id_is_admitted() -> Result<()> {
    run_story("duplicate-e", 3, Backing::Etcd, |cluster| {
        let (second, third) = (
            cluster.machine("m2")?.id().to_owned(),
            cluster.machine("m3")?.id().to_owned(),
        );
        cluster.start(
            "web.service",
            &format!("{SLEEP}[X-Fleet]\nMachineID={second}\n"),
        )?;
        let pid = cluster.machine("m2")?.main_pid("web.service")?;
        let clone = cluster.machine("m3")?;
        clone.kill()?;
        clone.write_file(MACHINE_ID_FILE, format!("{second}\n"))?;
        clone.boot()?;
        let printed = wait_for_warning(cluster, "cannot join")?;
        ensure!(
            printed.contains("10.99.0.12") && printed.contains("10.99.0.13"),
            "{printed}"
        );
        ensure!(
            cluster.machine("m2")?.main_pid("web.service")? == pid,
            "the first one was disturbed"
        );

        // when the first machine loses its lease, the other is admitted; the first must not start
        // its units
        cluster.machine("m2")?.cut()?;
        let runs_new = |name: &str| {
            cluster
                .machine(name)?
                .property("new.service", "ActiveState")
        };
        cluster.write_unit(
            "new.service",
            &format!("{SLEEP}[X-Fleet]\nMachineID={second}\n"),
        )?;
        cluster.fleetctl("start --no-block new")?;
        wait_for("the other one to run it", TTL * 12, || {
            match runs_new("m3") {
                Ok(state) if state == "active" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        cluster.machine("m2")?.heal()?;
        wait_for_warning(cluster, "cannot join")?;
        ensure!(runs_new("m2")? == "inactive", "it runs twice");

        // with different ids, both machines are admitted
        cluster
            .machine("m3")?
            .write_file(MACHINE_ID_FILE, format!("{third}\n"))?;
        cluster.wait_for_members(3)?;
        wait_for("one copy of the new unit", TTL * 4, || {
            match (runs_new("m2"), runs_new("m3")) {
                (Ok(second), Ok(third)) if second == "active" && third == "inactive" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    })
}
