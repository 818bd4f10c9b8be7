//! `fleetctl reboot`, and a shutdown of the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, ensure_failed_with, run_story};

const LIMIT: Duration = Duration::from_secs(180);

/// The machine of each active unit.
fn placements(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let active = cluster
        .units()?
        .into_iter()
        .filter(|it| it.active == "active");
    Ok(active.map(|row| (row.unit, row.machine)).collect())
}

fn start_units(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    cluster.write_unit("web@.service", SLEEP)?;
    cluster.write_unit("db.service", &format!("{SLEEP}[X-Fleet]\nSticky=yes\n"))?;
    cluster.fleetctl("start db web@1 web@2 web@3")?;
    placements(cluster)
}

/// The lab must know the first process of a machine, so the test boots it.
pub(crate) fn power_off_instead_of_rebooting(machine: &Machine) -> Result<()> {
    let drop_in = "/etc/systemd/system/systemd-reboot.service.d/lab.conf";
    machine.write_file(drop_in, "[Unit]\nSuccessAction=poweroff-force\n")?;
    machine.read(["systemctl", "daemon-reload"]).map(drop)
}

/// Runs `fleetctl reboot --all` on three machines, and switches each one on again.
pub(crate) fn reboot_all(cluster: &Cluster, options: &str, limit: Duration) -> Result<()> {
    let machines = cluster.lab.machines();
    machines
        .iter()
        .try_for_each(power_off_instead_of_rebooting)?;
    cluster.fleetctl(&format!("reboot --all --no-block {options}"))?;
    wait_for("all machines to reboot", limit, || {
        let off: Vec<&Machine> = machines.iter().filter(|it| !it.is_running()).collect();
        assert!(off.len() <= 1, "several machines are off");
        off.iter()
            .try_for_each(|it| it.boot())
            .map_err(|error| format!("{error:#}"))?;
        match cluster.fleetctl("reboot --status --no-block") {
            Ok(status) if status.contains("(3 of 3)") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
}

#[test]
fn machines_reboot_one_at_a_time_and_get_their_units_back() -> Result<()> {
    run_story("reboot-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_units(cluster)?;
        reboot_all(
            cluster,
            "--run 'echo \"$((6 * 7))%\" >>/root/upgrades'",
            LIMIT,
        )?;
        ensure!(placements(cluster)? == before, "{:?}", placements(cluster)?);
        for machine in cluster.lab.machines() {
            ensure!(machine.read_file("/root/upgrades")? == b"42%\n");
        }

        let failed = cluster.try_fleetctl("reboot m2 m3 --run 'echo no space left; exit 100'")?;
        ensure_failed_with(&failed, "the command has failed")?;
        ensure_failed_with(&failed, "fleetctl uncordon")?;
        wait_for_text(&["no space left"], || {
            cluster.fleetctl("journal fleet-reboot")
        })
        .map(drop)
    })
}

fn units_are_spread_as_before_after_a_shutdown_of_all_machines() -> Result<()> {
    run_story("cold-start-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_units(cluster)?;
        let machines = cluster.lab.machines();
        machines.iter().rev().try_for_each(Machine::poweroff)?;
        machines.iter().try_for_each(Machine::boot)?;
        wait_for("the units to return", LIMIT, || match placements(cluster) {
            Ok(now) if now == before => Ok(()),
            other => Err(format!("{other:?}")),
        })
    })
}

fn two_servers_fail_over_with_a_witness() -> Result<()> {
    run_story("witness-s", 3, Backing::EmbeddedStore, |cluster| {
        let reload = "echo witness=true >>/etc/fleet/fleet.conf && systemctl reload fleet";
        cluster.machine("m3")?.read(["sh", "-c", reload])?;
        let states = || cluster.fleetctl("list-machines --fields=machine,state");
        wait_for_text(&["witness"], states)?;
        cluster.start("all.service", &format!("{SLEEP}[X-Fleet]\nGlobal=true\n"))?;
        let units = start_units(cluster)?.len();
        cluster.fleetctl("destroy db")?;
        cluster.machine("m2")?.kill()?;
        wait_for("all units to run on m1", LIMIT, || match cluster.units() {
            Ok(rows) if rows.len() == units - 1 && rows.iter().all(|it| it.machine == "m1") => {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        })
    })
}

mod long {
    crate::support::tests! {
        units_are_spread_as_before_after_a_shutdown_of_all_machines,
        two_servers_fail_over_with_a_witness,
    }
}
