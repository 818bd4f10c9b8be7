//! While nothing has died, a replicated volume costs no write and no restart.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use super::{FOLLOW, REPLICATE, ensure_complete, start_ledger, wait_for_start};
use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{
    RunningUnits, SLEEP, TTL, ensure_failed_with, ensure_undisturbed, run_story, running_units,
    stories,
};
use crate::upgrades::{install, present, run};

/// Starts the ledger on m2, beside a plain unit.
pub(super) fn start_application(cluster: &Cluster) -> Result<RunningUnits> {
    cluster.ensure_certificates()?;
    start_ledger(cluster, "orders", REPLICATE)?;
    let beside = format!("{SLEEP}[X-Fleet]\nMachineOf=orders.service\n");
    cluster.start("worker.service", &beside)?;
    cluster.wait_for_votes()?;
    cluster.wait_for_replicas("orders")?;
    running_units(cluster)
}

/// Checks that the same processes run, that the ledger writes, and that the replicas follow it.
pub(super) fn ensure_continues(cluster: &Cluster, before: &RunningUnits) -> Result<()> {
    cluster.wait_for_members(cluster.lab.machines().len())?;
    wait_for_start(cluster, "orders", 1)?;
    cluster.wait_for_replicas("orders")?;
    ensure!(running_units(cluster)? == *before, "{:?}", cluster.units());
    ensure_undisturbed(cluster, before)
}

pub(super) fn status(cluster: &Cluster) -> Result<String> {
    let output = cluster.try_fleetctl("cluster status")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(super) fn wait_until_paused(holder: &Machine, unit: &str) -> Result<()> {
    let events = format!("/sys/fs/cgroup/system.slice/{unit}.service/fleet-paused/cgroup.events");
    wait_for_text(&["populated 1", "frozen 1"], || {
        holder.read(["cat", &events])
    })
    .map(drop)
}

pub(super) fn wait_until_ended(holder: &Machine, unit: &str) -> Result<()> {
    wait_for(&format!("the end of {unit}"), TIMEOUT, || {
        let pid = holder.property(unit, "MainPID")?;
        ensure!(pid == "0", "it is process {pid}");
        Ok(())
    })
}

/// Restarts fleetd with a mistake in its configuration.
pub(super) fn break_fleetd(machine: &Machine) -> Result<()> {
    let script =
        "cp /etc/fleet/fleet.conf /root/good.conf; echo agent_ttl=soon >>/etc/fleet/fleet.conf
        ! systemctl restart fleet";
    machine.read(["sh", "-ec", script]).map(drop)
}

stories! {
    a_slow_restart_of_fleetd_stops_nothing(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        let fenced = format!("{SLEEP}[X-Fleet]\nFence=yes\nMachineOf=orders.service\n");
        cluster.start("fenced.service", &fenced)?;
        let before = running_units(cluster)?;
        let slow = format!(
            r"mkdir -p /run/systemd/system/fleet.service.d
            printf '[Service]\nExecStartPre=/bin/sleep {}\n' >/run/systemd/system/fleet.service.d/slow.conf
            systemctl daemon-reload; systemctl restart fleet",
            3 * TTL.as_secs()
        );
        holder.read(["sh", "-ec", &slow])?;
        // a restart may follow another one at once
        holder.read(["systemctl", "restart", "fleet"])?;
        holder.read(["sh", "-ec", "rm -r /run/systemd/system/fleet.service.d; systemctl daemon-reload"])?;
        ensure_continues(cluster, &before)?;

        break_fleetd(holder)?;
        wait_for_text(&["fleetd is down on"], || status(cluster))?;
        let repair = "cp /root/good.conf /etc/fleet/fleet.conf; systemctl restart fleet";
        holder.read(["sh", "-ec", repair])?;
        ensure_continues(cluster, &before)
    }
}

fn a_slow_upgrade_stops_nothing() -> Result<()> {
    run("slow-upgrade", Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let fenced = format!("{SLEEP}[X-Fleet]\nFence=yes\nMachineOf=orders.service\n");
        cluster.start("fenced.service", &fenced)?;
        let before = running_units(cluster)?;
        for name in ["m2", "m1", "m3"] {
            let machine = cluster.machine(name)?;
            machine.write_file(
                "/etc/systemd/system/fleet.service.d/slow.conf",
                "[Service]\nExecStartPre=/bin/sleep 20\n",
            )?;
            install(cluster, machine, &present()?)?;
            ensure_continues(cluster, &before)?;
        }
        Ok(())
    })
}

/// The lease service has the port, so a client such as Patroni would not try another machine.
fn a_store_login_works_while_fleetd_is_down() -> Result<()> {
    run_story("down-login", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let (holder, password) = (cluster.machine("m2")?, "p".repeat(32));
        holder.read([
            "sh",
            "-c",
            "echo $0 | fleetctl credential set app.store-login",
            &password,
        ])?;
        break_fleetd(holder)?;
        let log_in = |password: &str| {
            let body = format!(r#"{{"name":"app.store-login","password":"{password}"}}"#);
            holder.read([
                "curl",
                "--cacert",
                "/run/fleet/ca.pem",
                "--data",
                &body,
                "https://localhost:7443/v3/auth/authenticate",
            ])
        };
        wait_for_text(&["\"token\""], || log_in(&password))?;
        wait_for_text(&["authentication failed"], || log_in(&"q".repeat(32))).map(drop)
    })
}

#[test]
fn a_machine_that_dies_without_its_fleetd_fails_over() -> Result<()> {
    run_story("down-dead", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        break_fleetd(holder)?;
        wait_for_text(&["fleetd is down on"], || status(cluster))?;
        cluster.wait_for_replicas("orders")?;
        holder.kill()?;
        let start = wait_for_start(cluster, "orders", 2)?;
        ensure!(start.machine != "m2" && start.count > 0, "{start:?}");

        wait_for_text(&["may have lost the last writes"], || status(cluster))?;
        holder.write_file(
            "/etc/fleet/fleet.conf",
            holder.read_file("/root/good.conf")?,
        )?;
        holder.boot()?;
        wait_for_text(&["has set its data aside in /var/lib/"], || status(cluster))?;
        cluster.fleetctl("volume acknowledge /var/lib/orders")?;
        let after = status(cluster)?;
        ensure!(!after.contains("may have lost"), "{after}");
        Ok(())
    })
}

#[test]
fn only_a_failover_that_has_lost_writes_needs_an_operator() -> Result<()> {
    run_story("drill", 3, Backing::EmbeddedStore, |cluster| {
        let holder = cluster.machine("m2")?;
        cluster.wait_for_votes()?;
        cluster.fleetctl("cordon m1 m3")?;
        for name in ["idle", "busy"] {
            let unit = format!(
                "{SLEEP}StateDirectory=%N\nExecStartPre=/bin/touch /var/lib/%N/%H\n[X-Fleet]\n{REPLICATE}\n"
            );
            cluster.start(&format!("{name}.service"), &unit)?;
        }
        cluster.fleetctl("uncordon m1 m3")?;
        cluster.wait_for_replicas("idle")?;
        cluster.wait_for_replicas("busy")?;
        holder.cut()?;
        holder.read([
            "sh",
            "-ec",
            "echo order >/var/lib/busy/last; sync /var/lib/busy/last",
        ])?;
        holder.kill()?;
        let [idle, busy] = ["idle", "busy"].map(|it| format!("The failover of /var/lib/{it} "));
        wait_for_text(&[&idle, &busy], || status(cluster))?;

        holder.boot()?;
        holder.heal()?;
        wait_for("the verdict on both failovers", TIMEOUT, || {
            let status = status(cluster)?;
            let has_set_aside = status.contains("has set its data aside in /var/lib/.fleet/busy");
            ensure!(has_set_aside && !status.contains(&idle), "{status}");
            Ok(())
        })?;
        cluster.wait_for_replicas("busy")?;
        ensure!(status(cluster)?.contains(&busy));
        cluster.fleetctl("volume acknowledge /var/lib/busy")?;
        wait_for("a healthy cluster", TIMEOUT, || {
            cluster.fleetctl("--strict cluster status").map(drop)
        })
    })
}

fn a_shutdown_without_fleetd_loses_no_write() -> Result<()> {
    run_story("down-off", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        break_fleetd(holder)?;
        wait_for_text(&["fleetd is down on"], || status(cluster))?;
        holder.poweroff()?;
        let start = wait_for_start(cluster, "orders", 2)?;
        ensure!(
            start.machine != "m2" && start.missing == [0, 0],
            "{start:?}"
        );
        Ok(())
    })
}

fn a_fleetd_that_never_returns_costs_no_write() -> Result<()> {
    run_story("never-back", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        let holder = cluster.machine("m2")?;
        break_fleetd(holder)?;
        wait_for("the end of the lease", 2 * TIMEOUT, || {
            let log = holder.journal("fleet:lease.service")?;
            ensure!(log.contains("fleetd is not back"), "{log}");
            Ok(())
        })?;
        let start = wait_for_start(cluster, "orders", 2)?;
        ensure!(
            start.machine != "m2" && start.missing == [0, 0],
            "{start:?}"
        );
        wait_until_ended(holder, "orders")
    })
}

/// Gives the ledger a slow reload, and starts a writer whose parent stops when it does.
const RELOAD_AND_OTHER_WRITER: &str = r"mkdir -p /run/systemd/system/orders.service.d
    printf '[Service]\nExecReload=/bin/sleep 1\n' >/run/systemd/system/orders.service.d/reload.conf
    systemctl daemon-reload
    systemd-run runuser -u root -- sh -c 'exec sleep 4321 >>/var/lib/orders/log'";

#[test]
fn an_outage_of_the_network_only_pauses_the_writers() -> Result<()> {
    run_story("switch", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_application(cluster)?;
        let (machines, holder) = (cluster.lab.machines(), cluster.machine("m2")?);
        holder.read(["sh", "-ec", RELOAD_AND_OTHER_WRITER])?;
        machines.iter().try_for_each(Machine::cut)?;
        wait_until_paused(holder, "orders")?;
        let stopped = || {
            holder
                .run(["pgrep", "--count", "--runstates", "T"])
                .map(|found| String::from_utf8_lossy(&found.stdout).into_owned())
        };
        wait_for_text(&["2"], stopped)?;

        // systemd thaws a unit for its reload
        let count = "cat /mnt/shared/orders.acknowledged";
        let reload = format!(
            "before=$({count}); systemctl reload orders; test \"$({count})\" = \"$before\""
        );
        holder.read(["sh", "-ec", &reload])?;

        machines.iter().try_for_each(Machine::heal)?;
        ensure_continues(cluster, &before)?;
        wait_for_text(&["0"], stopped)?;
        wait_for_text(&["paused", "lost contact", "resumed"], || {
            cluster.fleetctl("events orders")
        })
        .map(drop)
    })
}

#[test]
fn a_shutdown_of_all_machines_waits_for_the_holder() -> Result<()> {
    run_story("all-off", 3, Backing::EmbeddedStore, |cluster| {
        start_application(cluster)?;
        for name in ["m1", "m3", "m2"] {
            cluster.machine(name)?.poweroff()?;
        }
        for name in ["m1", "m3"] {
            cluster.machine(name)?.boot()?;
        }
        wait_for_output(cluster, "list-machines", "m3")?;
        // the leader has decided about the ledger when it places a later unit
        crate::support::start_test_unit(cluster, "later.service")?;
        wait_for_output(cluster, "why orders", "on the offline machine")?;
        cluster.machine("m2")?.boot()?;
        ensure_complete(cluster, "orders", 2, "m2")
    })
}

#[test]
fn a_move_spares_a_log_and_names_other_writers() -> Result<()> {
    run_story("foreign", 3, Backing::EmbeddedStore, |cluster| {
        let [m2, m3] = [cluster.machine("m2")?, cluster.machine("m3")?];
        let open = |machine: &Machine, redirection: &str| {
            let script = format!("exec sleep 4321 3{redirection}/var/lib/files/other");
            machine.read(["systemd-run", "--unit=other", "sh", "-c", &script])?;
            wait_for_text(&["1"], || machine.read(["pgrep", "-cfx", "sleep 4321"]))
        };
        start_ledger(cluster, "files", FOLLOW)?;
        open(m2, ">>")?;
        cluster.fleetctl("--strict move files m3")?;
        ensure_complete(cluster, "files", 2, "m3")?;
        ensure!(m2.property("other.service", "ActiveState")? == "active");

        open(m3, "<>")?;
        let named = "ends its other writers: sleep (process";
        ensure_failed_with(&cluster.try_fleetctl("--strict move files m1")?, named)?;
        ensure!(m3.property("other.service", "ActiveState")? == "active");
        cluster.fleetctl("move files m1")?;
        ensure_complete(cluster, "files", 3, "m1")?;
        wait_for_output(cluster, "events files", named)?;

        // a unit that stays behind with the directory does not keep the data there
        let global = format!(
            "{}StateDirectory=files\n[X-Fleet]\nGlobal=true\n",
            crate::support::SLEEP
        );
        cluster.write_unit("reader.service", &global)?;
        cluster.fleetctl("start reader.service")?;
        cluster.fleetctl("move files m2")?;
        ensure_complete(cluster, "files", 4, "m2")
    })
}

mod long {
    crate::support::tests! {
        a_fleetd_that_never_returns_costs_no_write,
        a_shutdown_without_fleetd_loses_no_write,
        a_slow_upgrade_stops_nothing,
        a_store_login_works_while_fleetd_is_down,
    }
}
