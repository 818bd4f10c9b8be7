//! Faults of the machine itself: D-Bus is down, systemd restarts, disks are full or read-only.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{
    SLEEP, ensure_undisturbed, host_uptime, run_story, start_jobs, start_test_unit, stderr_of,
    stories, wait_for_state,
};

#[test]
fn units_start_while_systemd_is_executed_again() -> Result<()> {
    run_story("reexec", 1, Backing::EmbeddedStore, |cluster| {
        let machine = cluster.machine("m1")?;
        machine.write_file("/root/idle@.service", SLEEP)?;
        // each round interrupts the starts at another moment
        let script = "cd /root; for round in $(seq 9); do \
            (sleep 0.0$round; systemctl daemon-reexec) & \
            fleetctl start $(seq -f idle@$round-%g 20); wait; done";
        machine.read(["sh", "-ec", script]).map(drop)
    })
}

stories! {
    a_restart_of_dbus_or_systemd_stops_no_unit(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let before = start_jobs(cluster, 3)?;
        let fleetd = cluster.machine("m1")?.main_pid("fleet.service")?;
        for (number, disturbance) in [
            "systemctl restart dbus.service",
            "systemctl kill --signal=KILL dbus.service",
            "systemctl daemon-reexec",
            "systemctl daemon-reload",
        ].iter().enumerate() {
            cluster.machine("m1")?.read(["sh", "-c", disturbance])?;
            start_test_unit(cluster, &format!("after-{number}.service")).with_context(|| format!("after {disturbance}"))?;
            ensure_undisturbed(cluster, &before).with_context(|| format!("after {disturbance}"))?;
        }

        // a unit fails while D-Bus is down
        let machine = cluster.machine("m1")?;
        machine.read(["systemctl", "stop", "dbus.socket", "dbus.service"])?;
        machine.read(["systemctl", "kill", "--signal=KILL", "after-0.service"])?;
        wait_for("its end", Duration::from_secs(60), || match machine.property("after-0.service", "ActiveState") {
            Ok(state) if state == "failed" => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        machine.read(["systemctl", "start", "dbus.socket", "dbus.service"])?;
        wait_for_state(cluster, "after-0.service", "failed")?;

        // an administrator reloads systemd while units start
        cluster.write_unit("slow@.service", "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sleep 0.5\n")?;
        cluster.fleetctl("start --no-block slow@1 slow@2 slow@3 slow@4")?;
        for _ in 0..3 {
            machine.read(["systemctl", "daemon-reload"])?;
        }
        for number in 1..=4 {
            wait_for_state(cluster, &format!("slow@{number}.service"), "active")?;
        }
        ensure_undisturbed(cluster, &before)?;
        ensure!(machine.main_pid("fleet.service")? == fleetd, "fleetd was restarted");
        Ok(())
    }

    crashes_are_noticed_after_systemd_was_off_the_bus(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let before = start_jobs(cluster, 1)?;
        let machine = cluster.machine("m1")?;
        machine.disconnect_systemd()?;
        // "reconnect to the bus", see systemd(1)
        machine.read(["kill", "-s", "USR1", "1"])?;
        wait_for("systemd to be on the bus again", Duration::from_secs(60), || {
            match machine.read(["busctl", "status", "org.freedesktop.systemd1"]) {
                Ok(_) => Ok(()),
                Err(error) => Err(format!("{error:#}")),
            }
        })?;
        start_test_unit(cluster, "after.service")?;
        machine.read(["systemctl", "kill", "--signal=KILL", "after.service"])?;
        wait_for_state(cluster, "after.service", "failed")?;
        ensure_undisturbed(cluster, &before)
    }

    a_start_is_repeated_when_a_missing_dependency_was_installed(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("app.service", &format!("[Unit]\nRequires=engine.service\nAfter=engine.service\n{SLEEP}"))?;
        let refused = cluster.try_fleetctl("start app.service")?;
        let stderr = stderr_of(&refused);
        ensure!(!refused.status.success() && stderr.contains("engine.service not found"), "{stderr}");
        // as the installation of a package does
        let machine = cluster.machine("m1")?;
        machine.write_file("/etc/systemd/system/engine.service", SLEEP)?;
        machine.read(["systemctl", "daemon-reload"])?;
        wait_for_state(cluster, "app.service", "active")
    }

    /// `unclean` exits as `docker run` does. The engine stays active for as long as `slow` stops.
    a_stop_of_a_service_of_the_machine_lasts_and_its_dependents_return(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let machine = cluster.machine("m1")?;
        machine.write_file("/etc/systemd/system/engine.service", SLEEP)?;
        machine.read(["systemctl", "daemon-reload"])?;
        let needs = "[Unit]\nRequires=engine.service\nAfter=engine.service\n";
        let unclean = format!("{needs}[Service]\nExecStart=/bin/sh -c 'trap \"exit 143\" TERM; sleep infinity & wait'\n");
        cluster.start("unclean.service", &unclean)?;
        cluster.start("crashed.service", &unclean)?;
        cluster.start("fast.service", &format!("{needs}{SLEEP}"))?;
        cluster.start("slow.service", &format!("{needs}{SLEEP}ExecStop=/bin/sleep 2\n"))?;
        machine.read(["systemctl", "kill", "crashed.service"])?;
        wait_for_state(cluster, "crashed.service", "failed")?;

        // systemctl fails if a start cancels its job
        machine.read(["systemctl", "stop", "engine.service"])?;
        let dependents = ["unclean.service", "fast.service", "slow.service"];
        for unit in dependents {
            crate::eventually::wait_for_output(cluster, &format!("why {unit}"), "stopped together with engine.service")?;
        }
        ensure!(machine.property("engine.service", "ActiveState")? == "inactive");
        machine.read(["systemctl", "start", "engine.service"])?;
        for unit in dependents {
            wait_for_state(cluster, unit, "active")?;
        }
        ensure!(machine.property("crashed.service", "ActiveState")? == "failed");
        Ok(())
    }

    destroy_stops_units_in_the_order_of_after(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        for tier in 1..=6 {
            let stop = format!("ExecStop=/bin/sh -c 'sleep 0.1; printf {tier} >>/run/ended'\n");
            let text = format!("[Unit]\nAfter=tier{}.service\n{SLEEP}{stop}", tier - 1);
            cluster.write_unit(&format!("tier{tier}.service"), &text)?;
        }
        cluster.fleetctl("start tier?.service")?;
        let said = cluster.fleetctl("destroy tier?.service")?;
        ensure!(said.starts_with("Destroyed tier1.service\n"), "{said}");
        crate::eventually::wait_for_text(&["654321"], || cluster.machine("m1")?.read(["cat", "/run/ended"])).map(drop)
    }

    /// systemd refuses a reload while `/run` has less than 16 MiB of free space.
    a_refused_reload_is_repeated(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let machine = cluster.machine("m1")?;
        cluster.start("app.service", SLEEP)?;
        machine.read(["mount", "-o", "remount,size=15m", "/run"])?;
        let refused = machine.run(["systemctl", "daemon-reload"])?;
        ensure!(stderr_of(&refused).contains("not enough space"), "{}", stderr_of(&refused));
        // the new version of a running unit needs a reload
        cluster.write_unit("app.service", &format!("{SLEEP}Environment=VERSION=2\n"))?;
        let refused = cluster.try_fleetctl("start --replace app.service")?;
        let stderr = stderr_of(&refused);
        machine.read(["mount", "-o", "remount,size=64m", "/run"])?;
        wait_for_text(&["VERSION=2", "=active"], || machine.read(["systemctl", "show", "--property=Environment,ActiveState", "app.service"]))?;
        ensure!(stderr.is_empty() || stderr.contains("fleetd retries automatically"), "{stderr}");
        Ok(())
    }

    a_machine_with_a_full_disk_gets_no_new_units(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("job@.service", SLEEP)?;
        cluster.fleetctl("start job@1 job@2")?;
        let other = cluster.wait_active("job@1.service")?;
        let full = cluster.wait_active("job@2.service")?;
        ensure!(full != other);
        let machine = cluster.machine(&full)?;
        machine.fill_disk("/etc/systemd/system")?;
        // the machine now has the fewest units
        cluster.fleetctl("start job@3 job@4 job@5")?;
        for unit in ["job@3.service", "job@4.service", "job@5.service"] {
            ensure!(cluster.wait_active(unit)? == other);
        }
        let pinned = format!("{SLEEP}[X-Fleet]\nConstraint=name={full}\n");
        cluster.write_unit("pinned.service", &pinned)?;
        ensure!(!cluster.try_fleetctl("start pinned.service")?.status.success());
        cluster.fleetctl("start job@6")?;
        ensure!(cluster.wait_active("job@6.service")? == other);
        let why = cluster.fleetctl("why job@6")?;
        ensure!(why.contains("cannot write unit files"), "{why}");

        machine.clear_disk("/etc/systemd/system")?;
        ensure!(cluster.wait_active("pinned.service")? == full);
        cluster.fleetctl("start job@7")?;
        ensure!(cluster.wait_active("job@7.service")? == full);
        Ok(())
    }

    start_explains_a_full_or_read_only_disk(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let before = start_jobs(cluster, 2)?;
        let machine = cluster.machine("m1")?;
        for (number, directory) in ["/etc/systemd/system", "/var/lib/fleet/units"].into_iter().enumerate() {
            let unit = format!("full-{number}.service");
            machine.fill_disk(directory)?;
            ensure_start_fails_with(cluster, &unit, &[directory, "No space left on device", "free some disk space"])?;
            machine.clear_disk(directory)?;
            wait_for_state(cluster, &unit, "active")?;

            let unit = format!("protected-{number}.service");
            machine.write_protect(directory)?;
            ensure_start_fails_with(cluster, &unit, &[directory, "Read-only file system", "remount it read-write"])?;
            machine.write_enable(directory)?;
            wait_for_state(cluster, &unit, "active")?;
        }
        ensure_undisturbed(cluster, &before)
    }
}

/// Checks that `fleetctl start` fails within 5 s, with all words in one line of its error message.
fn ensure_start_fails_with(cluster: &Cluster, unit: &str, words: &[&str]) -> Result<()> {
    cluster.write_unit(unit, SLEEP)?;
    let start_time = host_uptime()?;
    let output = cluster.try_fleetctl(&format!("start {unit}"))?;
    let (took, printed) = (host_uptime()? - start_time, stderr_of(&output));
    ensure!(
        !output.status.success() && took < 5.0,
        "start {unit} took {took:.1} s: {printed}"
    );
    let mut lines = printed.lines();
    let all = |line: &str| words.iter().all(|word| line.contains(word));
    ensure!(
        lines.any(all),
        "start {unit}: no line with {words:?}: {printed}"
    );
    Ok(())
}
