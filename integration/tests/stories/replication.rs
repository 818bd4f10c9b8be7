//! The cluster of the README: three machines replicate the records, and any one of them may fail.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};
use nix::sys::signal::Signal;

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{
    RunningUnits, SLEEP, ensure_failed_with, ensure_undisturbed, fleet, run_story, running_units,
    start_jobs, start_test_unit, wait_until_moved, write_megabytes,
};

/// Maximum time for the machines to agree on new voters, or to copy the records.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until `fleetctl cluster status` contains a text.
fn wait_for_status(cluster: &Cluster, text: &str) -> Result<()> {
    wait_for_output(cluster, "cluster status", text)
}

fn units_of(before: &RunningUnits, is_included: impl Fn(&str) -> bool) -> RunningUnits {
    let units = before
        .iter()
        .filter(|(_, (machine, _))| is_included(machine));
    units
        .map(|(unit, process)| (unit.clone(), process.clone()))
        .collect()
}

fn any_one_of_three_machines_may_lose_its_power() -> Result<()> {
    run_story("power-s", 3, Backing::EmbeddedStore, |cluster| {
        start_jobs(cluster, 6)?;
        for victim in ["m1", "m2", "m3"] {
            wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
            let before = running_units(cluster)?;
            cluster.machine(victim)?.kill()?;
            // an election may take longer than a request waits
            wait_for("the store to answer", TIMEOUT, || cluster.units())?;
            start_test_unit(cluster, &format!("without-{victim}.service"))?;
            for unit in units_of(&before, |machine| machine == victim).keys() {
                wait_until_moved(cluster, unit, victim)?;
            }
            ensure_undisturbed(cluster, &units_of(&before, |machine| machine != victim))?;
            cluster.machine(victim)?.boot()?;
            cluster.wait_for_members(3)?;
        }
        Ok(())
    })
}

#[test]
fn a_machine_that_lost_its_records_copies_them() -> Result<()> {
    run_story("new-disk-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 6)?;
        let machine = cluster.machine("m1")?;
        // moved in one step: fleetd still writes to it
        machine.read(["mv", "/var/lib/fleet/store", "/root/lost-store"])?;
        machine.signal("fleetd", Signal::SIGKILL)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
        cluster.wait_for_members(3)?;
        start_test_unit(cluster, "next.service")?;
        ensure_undisturbed(cluster, &before)
    })
}

#[test]
fn a_machine_repairs_its_identity() -> Result<()> {
    run_story("identity-s", 2, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 2)?;
        let machine = cluster.machine("m2")?;
        for damage in ["rm ca.pem", "truncate -s 100 machine.pem", "rm members"] {
            let script =
                format!("cd /var/lib/fleet/identity && {damage} && systemctl restart fleet");
            machine.read(["sh", "-c", &script])?;
            cluster.wait_for_members(2)?;
            start_test_unit(cluster, &format!("after-{}.service", damage.len()))?;
        }
        ensure_undisturbed(cluster, &before)?;

        // only the machine had its key
        let lose_key = "rm /var/lib/fleet/identity/machine.key; systemctl restart --no-block fleet";
        machine.read(["sh", "-c", lose_key])?;
        wait_for_text(
            &["machine.key is damaged or missing: run \"fleetctl cluster remove"],
            || machine.journal("fleet.service"),
        )?;
        ensure_undisturbed(cluster, &before)
    })
}

fn a_machine_that_was_removed_while_it_was_off_must_join_again() -> Result<()> {
    run_story("removed-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 6)?;
        let removed = cluster.machine("m3")?;
        let remove = format!("cluster remove {}", removed.id());
        ensure_failed_with(&cluster.try_fleetctl(&remove)?, "is online")?;
        removed.kill()?;
        // its lease has not expired yet
        cluster.fleetctl(&remove)?;
        cluster.wait_for_members(2)?;
        for unit in units_of(&before, |machine| machine == "m3").keys() {
            wait_until_moved(cluster, unit, "m3")?;
        }
        let staying = running_units(cluster)?;
        removed.boot()?;
        // meanwhile it has a cluster of its own, whose records must not come along
        let create_own = "systemctl stop fleet && rm -r /var/lib/fleet/identity /var/lib/fleet/store \
                          && fleetctl cluster init \
                          && systemctl stop fleet && rm -r /var/lib/fleet/identity && systemctl start fleet";
        removed.read(["sh", "-c", create_own])?;
        let join = cluster.fleetctl("cluster token")?;
        cluster.wait_for_members(2)?;
        removed.read(["sh", "-c", join.trim()])?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
        ensure_undisturbed(cluster, &staying)
    })
}

fn either_of_two_machines_may_be_switched_off() -> Result<()> {
    run_story("one-off-s", 2, Backing::EmbeddedStore, |cluster| {
        cluster.write_unit("job@.service", SLEEP)?;
        for (number, (off, other)) in [("m1", "m2"), ("m2", "m1"), ("m1", "m2")]
            .into_iter()
            .enumerate()
        {
            wait_for_status(cluster, "standby\tyes\t0")?;
            cluster
                .machine(off)?
                .read(["systemctl", "stop", "fleet.service"])?;
            let unit = format!("while-{off}-is-off-{number}.service");
            let machine = cluster.machine(other)?;
            machine.write_file(format!("/root/{unit}"), SLEEP)?;
            machine.read(["fleetctl", "start", &format!("/root/{unit}")])?;
            cluster
                .machine(off)?
                .read(["systemctl", "start", "fleet.service"])?;
            cluster.wait_for_members(2)?;
        }
        wait_for_status(cluster, "standby\tyes\t0")?;
        let (off, other) = (cluster.machine("m2")?, cluster.machine("m1")?);
        off.poweroff()?;
        other.write_file("/root/without-power.service", SLEEP)?;
        other.read(["fleetctl", "start", "/root/without-power.service"])?;
        off.boot()?;
        cluster.wait_for_members(2)?;
        Ok(())
    })
}

#[test]
fn a_voter_with_a_full_disk_does_not_count() -> Result<()> {
    run_story("behind-s", 3, Backing::EmbeddedStore, |cluster| {
        const CAUSE: &str = "No space left on device";
        wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
        let full = cluster.machine("m3")?;
        full.give_small_disk("/var/lib/fleet/store", 8)?;
        wait_for("the status to say so", TIMEOUT, || {
            // fails while the leader changes
            let stuffed = write_megabytes(cluster, 2);
            match cluster.fleetctl("cluster status") {
                Ok(status) if status.contains(CAUSE) => Ok(()),
                other => Err(format!("{other:?} {stuffed:?}")),
            }
        })?;
        // no write makes it fail again, and it still does not count; its report may be late
        let status = wait_for_text(&[CAUSE], || cluster.fleetctl("cluster status"))?;
        ensure!(!status.contains("may fail"), "{status}");
        let status = full.read(["fleetctl", "cluster", "status"])?;
        ensure!(
            status.contains(CAUSE) && !status.contains("removed"),
            "{status}"
        );

        full.grow_disk("/var/lib/fleet/store", 64)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")
    })
}

fn a_backup_can_be_restored_on_any_machine() -> Result<()> {
    run_story("restore-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 6)?;
        // at least one of them does not lead the store
        for (name, previous_store) in [
            ("m2", "/var/lib/fleet/store.old-1"),
            ("m3", "/var/lib/fleet/store.old-2"),
        ] {
            let machine = cluster.machine(name)?;
            let file = "/root/fleet.backup";
            machine.read(["fleetctl", "cluster", "backup", "--force", file])?;
            machine.read(["fleetctl", "cluster", "restore", "--yes", file])?;
            for member in cluster.lab.machines() {
                member.read(["test", "-d", previous_store])?;
                member.read(["test", "-d", "/var/lib/fleet/store"])?;
            }
            cluster.wait_for_members(3)?;
            wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
            ensure_undisturbed(cluster, &before)?;
        }
        Ok(())
    })
}

#[test]
fn a_backup_brings_the_cluster_back_on_a_new_machine() -> Result<()> {
    run_story("backup-s", 1, Backing::EmbeddedStore, |cluster| {
        start_test_unit(cluster, "kept.service")?;
        cluster.fleetctl("cluster user add alice --role viewer --file /root/alice.json")?;
        let at_once = "seq 8 | xargs -P8 -I{} fleetctl cluster backup /root/{}.backup";
        cluster.fleetctl_machine()?.read(["sh", "-c", at_once])?;
        cluster.fleetctl("cluster backup /root/fleet.backup")?;
        // as on a machine that was installed again, there are neither records nor certificates
        let machine = cluster.machine("m1")?;
        let reinstall = "systemctl stop fleet.socket fleet.service && rm -r /var/lib/fleet";
        machine.read(["sh", "-c", reinstall])?;
        cluster.fleetctl("cluster init")?;
        cluster.fleetctl("cluster restore --yes /root/fleet.backup")?;
        cluster.wait_active("kept.service")?;

        let list = ["--cluster", "/root/alice.json", "list-units"];
        wait_for_text(&["kept.service"], || {
            machine.read(["fleetctl"].into_iter().chain(list))
        })?;
        cluster.grow(2, &fleet()?)
    })
}

mod long {
    crate::support::tests! {
        any_one_of_three_machines_may_lose_its_power,
        a_machine_that_was_removed_while_it_was_off_must_join_again,
        either_of_two_machines_may_be_switched_off,
        a_backup_can_be_restored_on_any_machine,
    }
}
