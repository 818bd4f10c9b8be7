//! When fleet.service counts as started, and what happens when fleetd hangs.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};
use nix::sys::signal::Signal;

use crate::support::{ensure_undisturbed, run_story, start_jobs, stderr_of};

/// Runs at boot and needs a working fleetctl.
const AT_BOOT: &str = "[Unit]\nAfter=fleet.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
                       ExecStart=fleetctl list-machines\n";

#[test]
fn fleetctl_works_as_soon_as_fleet_service_has_started() -> Result<()> {
    run_story("ready-s", 3, Backing::EmbeddedStore, |cluster| {
        for machine in cluster.lab.machines() {
            for _ in 0..2 {
                machine.read(["systemctl", "restart", "fleet.service"])?;
                let output = machine.run(["fleetctl", "list-machines"])?;
                ensure!(output.status.success(), "{}", stderr_of(&output));
            }
        }

        // the power returns on all machines at once
        for machine in cluster.lab.machines() {
            machine.write_file("/etc/systemd/system/at-boot.service", AT_BOOT)?;
            let target = "multi-user.target";
            machine.read(["systemctl", "add-wants", target, "at-boot.service"])?;
        }
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;
        boot_together(cluster)?;
        for machine in cluster.lab.machines() {
            let result = machine.property("at-boot.service", "ActiveState")?;
            ensure!(
                result == "active",
                "{}",
                machine.journal("at-boot.service")?
            );
        }
        Ok(())
    })
}

fn boot_together(cluster: &Cluster) -> Result<()> {
    let machines = cluster.lab.machines().iter();
    thread::scope(|scope| {
        let booting: Vec<_> = machines
            .map(|machine| scope.spawn(|| machine.boot()))
            .collect();
        booting
            .into_iter()
            .try_for_each(|booted| booted.join().unwrap())
    })
}

fn a_machine_boots_without_the_others() -> Result<()> {
    run_story("alone-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;
        let machine = cluster.machine("m2")?;
        machine.boot()?;
        ensure!(machine.read(["systemctl", "is-system-running"])? == "running");
        ensure!(machine.property("fleet.service", "ActiveState")? == "active");
        ensure!(machine.property("fleet.service", "NRestarts")? == "0");
        let listed = machine.run(["fleetctl", "list-machines"])?;
        ensure!(!listed.status.success(), "there is no quorum");
        Ok(())
    })
}

#[test]
fn a_fleetd_that_hangs_is_restarted() -> Result<()> {
    run_story("watchdog-s", 1, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 2)?;
        let machine = cluster.machine("m1")?;
        let configured = machine.property("fleet.service", "WatchdogUSec")?;
        ensure!(configured == "2min", "{configured}");
        let shorter = "[Service]\nWatchdogSec=5\nTimeoutAbortSec=1\n";
        machine.write_file("/etc/systemd/system/fleet.service.d/watchdog.conf", shorter)?;
        machine.read(["systemctl", "daemon-reload"])?;
        machine.read(["systemctl", "restart", "fleet.service"])?;
        let fleetd = machine.main_pid("fleet.service")?;

        // fleetd works, although the bus does not
        machine.read(["systemctl", "stop", "dbus.socket", "dbus.service"])?;
        thread::sleep(Duration::from_secs(12));
        machine.read(["systemctl", "start", "dbus.socket", "dbus.service"])?;
        ensure!(
            machine.main_pid("fleet.service")? == fleetd,
            "fleetd was restarted"
        );

        machine.signal("fleetd", Signal::SIGSTOP)?;
        wait_for("a new fleetd", Duration::from_secs(60), || {
            match machine.main_pid("fleet.service") {
                Ok(pid) if pid != fleetd && pid != "0" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        cluster.wait_for_members(1)?;
        ensure_undisturbed(cluster, &before)
    })
}

mod long {
    crate::support::tests! {
        a_machine_boots_without_the_others,
    }
}
