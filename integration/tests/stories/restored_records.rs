//! `fleetctl cluster restore` while units run, and on a new machine.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::eventually::wait_for_text;
use crate::support::{
    self, SLEEP, ensure_undisturbed, run_story, running_units, start_test_unit, stderr_of,
};

/// The CA that a machine trusts.
const AUTHORITY: &str = "/var/lib/fleet/identity/ca.pem";

/// The machines may need longer than their leases to find the restored records. The guard stops the
/// fenced units then, and they start again as soon as the leader has made a new schedule.
#[test]
fn a_restore_moves_no_unit_and_holds_up_no_fenced_one() -> Result<()> {
    run_story("restored-units-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.start("log.service", &format!("{SLEEP}[X-Fleet]\nGlobal=yes\n"))?;
        for number in 1..=4 {
            let follower =
                format!("{SLEEP}[X-Fleet]\nMachineOf=log.service\nConstraint=name!=m1\n");
            cluster.start(&format!("app{number}.service"), &follower)?;
            cluster.start(
                &format!("db{number}.service"),
                &format!("{SLEEP}[X-Fleet]\nFence=yes\n"),
            )?;
        }
        let units =
            ["app", "db"].map(|kind| [1, 2, 3, 4].map(|number| format!("{kind}{number}.service")));
        for unit in units.as_flattened() {
            cluster.wait_active(unit)?;
        }
        let before = running_units(cluster)?;
        cluster.fleetctl("cluster backup /root/fleet.backup")?;
        cluster.fleetctl("cluster restore --yes /root/fleet.backup")?;
        cluster.wait_for_members(3)?;
        cluster.start("next.service", SLEEP)?;
        cluster.wait_active("next.service")?;
        for unit in units.as_flattened() {
            let machine = cluster.wait_active(unit)?;
            ensure!(machine == before[unit].0, "{unit} has moved to {machine}");
            let is_fenced = unit.starts_with("db");
            ensure!(
                is_fenced || cluster.machine(&machine)?.main_pid(unit)? == before[unit].1,
                "{unit} was restarted"
            );
        }
        let events = cluster.fleetctl("events")?;
        ensure!(
            !events.contains("the store was restored to an earlier state"),
            "{events}"
        );
        Ok(())
    })
}

#[test]
fn a_new_machine_is_a_member_when_a_restore_reports_success() -> Result<()> {
    run_story("restored-new-s", 1, Backing::EmbeddedStore, |cluster| {
        let lost = support::cluster("restored-gone", 1, Backing::EmbeddedStore)?;
        lost.fleetctl("cluster backup /root/fleet.backup")?;
        let backup = lost.machine("m1")?.read_file("/root/fleet.backup")?;
        let authority = lost.machine("m1")?.read_file(AUTHORITY)?;
        drop(lost);
        let machine = cluster.machine("m1")?;
        let own_authority = machine.read(["cat", AUTHORITY])?;
        cluster.fleetctl("cluster backup /root/own.backup")?;
        machine.write_file("/root/lost.backup", &backup)?;

        // the second time, the machine has the right CA, but the backup does not list it
        for _ in 0..2 {
            cluster.fleetctl("cluster restore --yes /root/lost.backup")?;
            ensure!(
                machine.read_file(AUTHORITY)? == authority,
                "the machine still has its own CA"
            );
            // only a member has an address
            wait_for_text(&[":7443"], || {
                machine.read(["sh", "-c", "fleetctl cluster status | grep -w leader"])
            })?;
        }

        // if fleetd cannot save the new identity, the command fails, and fleetd keeps trying
        let obstacle = "/var/lib/fleet/identity.new";
        machine.read(["mount", "--mkdir", "--types=tmpfs", "tmpfs", obstacle])?;
        let failed = cluster.try_fleetctl("cluster restore --yes /root/own.backup")?;
        support::ensure_failed_with(&failed, obstacle)?;
        machine.read(["umount", "--lazy", obstacle])?;
        wait_for_text(&[&own_authority], || machine.read(["cat", AUTHORITY])).map(drop)
    })
}

fn a_unit_whose_secret_is_newer_than_the_backup_keeps_running_and_can_move() -> Result<()> {
    run_story("restored-secret-s", 2, Backing::EmbeddedStore, |cluster| {
        let unit = format!("{SLEEP}LoadCredential=key\n[X-Fleet]\nUpdateSettleSec=0\n");
        cluster.write_unit("app/app.service", &unit)?;
        cluster.write_unit("app/credentials/key", "one")?;
        cluster.fleetctl("apply app")?;
        cluster.fleetctl("cluster backup /root/fleet.backup")?;
        cluster.write_unit("app/credentials/key", "two")?;
        cluster.fleetctl("apply app")?;
        let before = running_units(cluster)?;
        cluster.fleetctl("cluster restore --yes /root/fleet.backup")?;
        cluster.wait_for_members(2)?;
        start_test_unit(cluster, "next.service")?;
        ensure_undisturbed(cluster, &before)?;
        let other = if before["app.service"].0 == "m1" {
            "m2"
        } else {
            "m1"
        };
        cluster.fleetctl(&format!("move app.service {other}"))?;
        let key = "/run/fleet/credentials/app.service/key";
        ensure!(cluster.machine(other)?.read(["cat", key])? == "two");
        Ok(())
    })
}

fn a_member_that_the_backup_lacks_joins_again() -> Result<()> {
    let lost = support::cluster("restored-lost", 1, Backing::EmbeddedStore)?;
    lost.fleetctl("cluster backup /root/fleet.backup")?;
    let backup = lost.machine("m1")?.read_file("/root/fleet.backup")?;
    drop(lost);

    let cluster = support::cluster("restored-new", 2, Backing::EmbeddedStore)?;
    let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
    m1.write_file("/root/fleet.backup", backup)?;
    let said = stderr_of(&cluster.try_fleetctl("cluster restore --yes /root/fleet.backup")?);
    for part in ["the backup lacks the members", "User files name"] {
        ensure!(said.contains(part), "{said}");
    }
    // m2 joins only when it has noticed that its own cluster no longer works
    wait_for_text(&["joined the cluster"], || {
        let printed = cluster.fleetctl("cluster token")?;
        m2.read(["sh", "-c", printed.lines().last().unwrap_or_default()])
    })?;
    cluster.wait_for_members(2)
}

mod long {
    crate::support::tests! {
    a_member_that_the_backup_lacks_joins_again,
    a_unit_whose_secret_is_newer_than_the_backup_keeps_running_and_can_move,
        }
}
