//! What operators do when fleetd misbehaves costs no write, and gives no volume a second writer.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use super::ordinary_days::{
    break_fleetd, ensure_continues, start_application, status, wait_until_ended, wait_until_paused,
};
use super::wait_for_start;
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{run_story, shell, tests};

const GUARD: &str = "fleet:fence.service";
const LEASE: &str = "fleet:lease.service";

/// Waits for the failover from m2, after which the old copy must be gone.
fn ensure_fails_over(cluster: &Cluster) -> Result<[u64; 2]> {
    let start = wait_for_start(cluster, "orders", 2)?;
    ensure!(start.machine != "m2", "{start:?}");
    wait_until_ended(cluster.machine("m2")?, "orders")?;
    Ok(start.missing)
}

fn wait_for_other_process(machine: &Machine, service: &str, earlier: &str) -> Result<()> {
    wait_for(&format!("another process of {service}"), TIMEOUT, || {
        let pid = machine.main_pid(service)?;
        ensure!(pid != earlier && pid != "0", "MainPID={pid}");
        Ok(())
    })
}

/// Ends a service, and lets systemd start another program in its place.
fn replace_program(machine: &Machine, service: &str, program: &str) -> Result<()> {
    let drop_in = format!("[Service]\nExecStart=\nExecStart={program}\n");
    machine.write_file(
        format!("/run/systemd/system/{service}.d/other.conf"),
        drop_in,
    )?;
    machine.read(["systemctl", "daemon-reload"])?;
    machine
        .read(["systemctl", "kill", "--signal=KILL", service])
        .map(drop)
}

#[test]
fn stopping_all_services_without_fleetd_hands_the_volume_over() -> Result<()> {
    run_story("stop-all", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        // closing the volume waits for the disk
        let slow_disk = "#!/bin/sh\n[ $1 != property ] || sleep 8\nexec /usr/bin/btrfs \"$@\"\n";
        holder.write_file("/root/btrfs", slow_disk)?;
        holder.read(["install", "/root/btrfs", "/usr/local/bin/"])?;
        break_fleetd(holder)?;
        holder.run(["systemctl", "stop", "fleet*"])?;
        holder.read(["systemctl", "is-active", GUARD])?;
        let missing = ensure_fails_over(cluster)?;
        ensure!(missing == [0, 0], "{missing:?}");
        let status = status(cluster)?;
        ensure!(!status.contains("may have lost"), "{status}");
        Ok(())
    })
}

#[test]
fn signals_and_stalls_stop_nothing() -> Result<()> {
    run_story("signals", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        let pids = || Ok::<_, anyhow::Error>([holder.main_pid(GUARD)?, holder.main_pid(LEASE)?]);
        let [guard, lease] = pids()?;
        let named = holder.read(["pidof", "fleetd"])?;
        let fleetd = holder.main_pid("fleet")?;
        ensure!(named.trim() == fleetd, "{named} instead of {fleetd}");
        // a process that ends has a new pid by the time of the check below
        let signals =
            format!("for name in HUP INT TERM USR1; do kill -$name {guard} {lease}; done");
        shell(cluster, "m2", &signals)?;

        holder.freeze("fleetd")?;
        wait_until_paused(holder, "orders")?;
        wait_for_text(&["fleetd is down on"], || status(cluster))?;
        holder.thaw("fleetd")?;
        ensure_continues(cluster, &before)?;
        wait_for_text(&["Any 1 of 3 machines may fail"], || status(cluster))?;
        ensure!(
            pids()? == [guard.clone(), lease.clone()],
            "a service has ended"
        );
        ensure!(holder.main_pid("fleet")? == fleetd, "fleetd was restarted");

        // systemd replaces a service that stands still, and fleetd one that is stopped
        shell(cluster, "m2", &format!("kill -STOP {guard} {lease}"))?;
        wait_for_other_process(holder, GUARD, &guard)?;
        wait_for_other_process(holder, LEASE, &lease)?;
        let lease = holder.main_pid(LEASE)?;
        holder.read(["systemctl", "stop", LEASE])?;
        wait_for_other_process(holder, LEASE, &lease)?;
        replace_program(holder, LEASE, "/nonexistent")?;
        wait_for_text(&["fleet:lease.service does not work"], || status(cluster))?;
        ensure_continues(cluster, &before)
    })
}

fn a_long_stall_becomes_a_restart() -> Result<()> {
    run_story("long-stall", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        let fleetd = holder.main_pid("fleet")?;
        holder.freeze("fleetd")?;
        wait_for_other_process(holder, "fleet", &fleetd)?;
        ensure_continues(cluster, &before)
    })
}

#[test]
fn a_paused_copy_ends_without_fleetd_when_it_has_a_successor() -> Result<()> {
    run_story("successor", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        break_fleetd(holder)?;
        holder.cut()?;
        // systemd restarts the guard in time for the pause
        holder.read(["systemctl", "kill", "--signal=STOP", GUARD])?;
        wait_for_start(cluster, "orders", 2)?;
        wait_until_paused(holder, "orders")?;
        holder.heal()?;
        ensure_fails_over(cluster).map(drop)
    })
}

/// Replaces the guard's program, and cuts its machine off.
fn cut_with_guard(cluster: &Cluster, program: &str) -> Result<()> {
    let before = start_application(cluster)?;
    let holder = cluster.machine("m2")?;
    replace_program(holder, GUARD, program)?;
    wait_for_text(&["fleet:fence.service does not work"], || status(cluster))?;
    // nothing ends while the lease lasts
    ensure_continues(cluster, &before)?;
    holder.cut()?;
    wait_for_start(cluster, "orders", 2)?;
    let pid = holder.property("orders", "MainPID")?;
    ensure!(pid == "0", "process {pid} runs beside its successor");
    Ok(())
}

fn systemd_ends_the_writers_if_the_guard_cannot_run() -> Result<()> {
    run_story("no-guard", 3, Backing::EmbeddedStore, |cluster| {
        cut_with_guard(cluster, "/nonexistent")
    })
}

fn systemd_ends_the_writers_if_each_start_of_the_guard_hangs() -> Result<()> {
    run_story("slow-guard", 3, Backing::EmbeddedStore, |cluster| {
        cut_with_guard(cluster, "/bin/sleep infinity")
    })
}

/// Gives fleetd a unit file of fleet 1.0's time, which does not order it after D-Bus.
const WITHOUT_ORDER: &str = "systemctl cat fleet | sed 's/ dbus.service$//' >/root/fleet.service
    cp /root/fleet.service /etc/systemd/system/; systemctl daemon-reload
    systemctl show --property=After fleet | grep -v dbus.service";

/// Shuts m2 down after a script. Its volume must lose no write. Returns the events.
fn shut_down_after(cluster: &Cluster, script: &str) -> Result<String> {
    start_application(cluster)?;
    shell(cluster, "m2", script)?;
    cluster.machine("m2")?.poweroff()?;
    let missing = wait_for_start(cluster, "orders", 2)?.missing;
    ensure!(missing == [0, 0], "{missing:?}");
    cluster.fleetctl("events --full --lines all")
}

#[test]
fn a_shutdown_keeps_the_bus_until_fleetd_has_stopped() -> Result<()> {
    run_story("bus-order", 3, Backing::EmbeddedStore, |cluster| {
        let events = shut_down_after(cluster, WITHOUT_ORDER)?;
        ensure!(
            events.contains("its machine leaves the cluster"),
            "{events}"
        );
        Ok(())
    })
}

fn a_shutdown_without_a_bus_hands_the_units_over() -> Result<()> {
    run_story("no-bus", 3, Backing::EmbeddedStore, |cluster| {
        shut_down_after(cluster, "systemctl stop dbus.socket dbus.service").map(drop)
    })
}

mod long {
    super::tests! {
        a_long_stall_becomes_a_restart,
        systemd_ends_the_writers_if_the_guard_cannot_run,
        systemd_ends_the_writers_if_each_start_of_the_guard_hangs,
        a_shutdown_without_a_bus_hands_the_units_over,
    }
}
