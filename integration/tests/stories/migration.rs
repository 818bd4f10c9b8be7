//! Moving units to another cluster, and exporting and importing them.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Fleet, Lab, Machine, wait_for};

use crate::support::SLEEP;

/// Two clusters of one machine each. The API of the first also listens on a port.
pub(crate) fn two_clusters() -> Result<Lab> {
    let mut lab = Lab::unique("moving")?;
    let fleet = Fleet::built()?.conf("embedded_store=true");
    lab.boot_with(2, |machine| {
        machine.write_file(
            "/etc/systemd/system/fleet.socket.d/tcp.conf",
            "[Socket]\nListenStream=49153\n",
        )?;
        machine.install(&fleet)
    })?;
    for machine in lab.machines() {
        wait_for(
            "each machine to be a cluster of its own",
            Duration::from_secs(20),
            || {
                let table = machine
                    .read(["fleetctl", "list-machines", "--no-legend"])
                    .map_err(|error| format!("{error:#}"))?;
                if table.lines().count() == 1 {
                    Ok(())
                } else {
                    Err(table)
                }
            },
        )?;
    }
    Ok(lab)
}

fn run_on(machine: &Machine, line: &str) -> Result<String> {
    machine.read([
        "bash",
        "-c",
        &format!("mkdir -p /root/here && cd /root/here && {line}"),
    ])
}

#[test]
fn units_migrate_between_clusters_and_through_an_export() -> Result<()> {
    let lab = two_clusters()?;
    let (old, new) = (lab.machine("m1")?, lab.machine("m2")?);
    old.write_file("/root/here/web@.service", SLEEP)?;
    old.write_file(
        "/root/here/all.service",
        format!("{SLEEP}[X-Fleet]\nGlobal=true\n"),
    )?;
    old.write_file("/root/here/idle.service", SLEEP)?;
    run_on(
        old,
        "fleetctl submit web@.service idle.service && fleetctl start web@{1..3} all && fleetctl load idle",
    )?;

    let import = "fleetctl import --from http://10.99.0.11:49153";
    let plan = run_on(new, &format!("{import} --dry-run 2>&1"))?;
    ensure!(
        plan.ends_with("6 of 6 units would be imported, 0 unchanged, 0 skipped"),
        "{plan}"
    );
    ensure!(
        run_on(new, "fleetctl list-unit-files --no-legend")?.is_empty(),
        "a dry run does nothing"
    );
    run_on(new, &format!("{import} --state inactive"))?;
    ensure!(
        run_on(new, "fleetctl list-units --no-legend")?.is_empty(),
        "nothing is started"
    );

    let old_pid = old.main_pid("web@2.service")?;
    run_on(
        new,
        "fleetctl --endpoint http://10.99.0.11:49153 stop web@1 && fleetctl start web@1",
    )?;
    ensure!(new.property("web@1.service", "ActiveState")? == "active");
    ensure!(old.property("web@1.service", "ActiveState")? != "active");
    ensure!(
        old.main_pid("web@2.service")? == old_pid,
        "the others are not touched"
    );
    run_on(new, &format!("{import} --replace web@2 web@3 all idle"))?;
    let listed = "fleetctl list-unit-files --no-legend --full --fields=unit,hash,dstate";
    run_on(new, "fleetctl start web@2 web@3")?;

    let before = run_on(new, listed)?;
    ensure!(
        before
            .lines()
            .filter(|line| line.ends_with("launched"))
            .count()
            == 4,
        "{before}"
    );
    run_on(
        new,
        "fleetctl export saved && fleetctl destroy $(fleetctl list-unit-files --fields=unit --no-legend)",
    )?;
    ensure!(run_on(new, listed)?.is_empty());
    run_on(new, "fleetctl import saved")?;
    ensure!(
        run_on(new, listed)? == before,
        "the import restores the same units"
    );
    let again = run_on(new, "fleetctl import saved 2>&1")?;
    ensure!(
        again.ends_with("0 of 6 units imported, 6 unchanged, 0 skipped"),
        "{again}"
    );
    run_on(new, "fleetctl start web@1 web@2 web@3")?;
    Ok(())
}
