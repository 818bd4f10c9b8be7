//! `Fence=yes`: a unit never runs on two machines at once.
//!
//! All machines share the host's monotonic clock, which is how the stories compare times.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine};
use nix::sys::signal::Signal;

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{TTL, host_uptime, read_uptime_copy, run_story, stories, wait_until_moved};

/// Records when it has stopped, by the clock that all machines share.
const DB: &str = "[Service]\nExecStart=/bin/sleep infinity\nExecStopPost=/bin/cp /proc/uptime /root/down\n\
                  TimeoutStopSec=1\n[X-Fleet]\nFence=yes\n";

/// Ignores SIGTERM and keeps extending its stop timeout.
const STUBBORN: &str = "trap '' TERM\nsystemd-notify --ready\n\
                        while :; do systemd-notify EXTEND_TIMEOUT_USEC=60000000; sleep 0.5; done\n";

/// When the unit's main process was started, in seconds since the host booted.
fn started_at(cluster: &Cluster, machine: &str) -> Result<f64> {
    let machine = cluster.machine(machine)?;
    let started_at = machine.property("db.service", "ExecMainStartTimestampMonotonic")?;
    Ok(started_at
        .parse::<f64>()
        .with_context(|| format!("{started_at:?}"))?
        / 1e6)
}

/// Waits for the fencing token. A service is active before its process has executed the program
/// with its environment.
fn token(cluster: &Cluster, machine: &str) -> Result<u64> {
    integration::wait_for("the fencing token", TTL * 4, || {
        read_token(cluster, machine)
    })
}

fn read_token(cluster: &Cluster, machine: &str) -> Result<u64> {
    let pid = cluster.machine(machine)?.main_pid("db.service")?;
    let environment = cluster
        .machine(machine)?
        .read(["cat", &format!("/proc/{pid}/environ")])?;
    let mut variables = environment.split('\0');
    let token = variables.find_map(|variable| variable.strip_prefix("FLEET_FENCING_TOKEN="));
    Ok(token.context("no token")?.parse()?)
}

/// Waits until fleetd has told the guard of a renewal. Nearly a whole lease is left then.
fn wait_for_renewal(machine: &Machine) -> Result<()> {
    let read = || machine.read(["readlink", "/run/systemd/system/.fleet-fence/lease"]);
    let before = read()?;
    integration::wait_for("a renewal of the lease", TIMEOUT, || {
        ensure!(read()? != before, "it still ends at {before}");
        Ok(())
    })
}

/// Waits until the unit runs on another machine than `victim`, and checks that it had stopped there
/// before.
fn ensure_moved_without_overlap(cluster: &Cluster, victim: &str) -> Result<String> {
    let active_on = wait_until_moved(cluster, "db.service", victim)?;
    let down = read_uptime_copy(cluster, victim, "/root/down")?;
    ensure_started_after(cluster, &active_on, down)?;
    Ok(active_on)
}

/// Checks a move as [`ensure_moved_without_overlap`] does, by the end of the first stop job on
/// `victim`. A unit that exceeds its stop timeout cannot record the time: its commands are killed.
fn ensure_moved_after_kill(cluster: &Cluster, victim: &str) -> Result<()> {
    let active_on = wait_until_moved(cluster, "db.service", victim)?;
    let old = cluster.machine(victim)?;
    let find =
        "journalctl --quiet --output=short-monotonic UNIT=db.service JOB_TYPE=stop JOB_RESULT=done";
    let entries = wait_for_text(&["Stopped"], || old.read(find.split(' ')))?;
    let time = entries.split(['[', ']']).nth(1).context("no time")?;
    ensure_started_after(cluster, &active_on, time.trim().parse()?)
}

/// Checks that the unit began on a machine after it was down on the previous one.
fn ensure_started_after(cluster: &Cluster, active_on: &str, down: f64) -> Result<()> {
    let started_at = started_at(cluster, active_on)?;
    ensure!(
        down < started_at,
        "it was down at {down} s, and began on {active_on} at {started_at} s"
    );
    Ok(())
}

/// Backs the records up, or restores them.
fn backup_or_restore(cluster: &Cluster, restore: bool) -> Result<()> {
    let etcd = cluster.lab.etcd();
    if etcd.is_running() {
        etcd.stop()?;
        if restore {
            etcd.restore()?
        } else {
            etcd.back_up()?
        }
        return etcd.start();
    }
    let line = if restore {
        "cluster restore --yes /root/records.backup"
    } else {
        "cluster backup /root/records.backup"
    };
    cluster.fleetctl(line).map(drop)
}

stories! {
    /// According to the backup, the unit runs on its earlier machine, which has claimed it.
    a_fenced_unit_never_runs_twice_after_a_restore_from_backup(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        let slow = DB.replace("TimeoutStopSec=1", "ExecStop=/bin/sleep 2\nTimeoutStopSec=3");
        cluster.start("db.service", &slow)?;
        let before = cluster.wait_active("db.service")?;
        backup_or_restore(cluster, false)?;
        cluster.wait_for_members(3)?;
        let to = if before == "m2" { "m3" } else { "m2" };
        let id = cluster.machine(to)?.id().to_owned();
        cluster.fleetctl(&format!("move db.service {id}"))?;
        let active_on = ensure_moved_without_overlap(cluster, &before)?;
        // The machine learns the latest revision when it renews its lease. The first renewal may have
        // begun before the move.
        for _ in 0..2 {
            wait_for_renewal(cluster.machine(&active_on)?)?;
        }

        let back = host_uptime()?;
        backup_or_restore(cluster, true)?;
        let runs_again = |name: &str| -> Result<bool> {
            let state = cluster.machine(name)?.property("db.service", "ActiveState")?;
            Ok(state == "active" && started_at(cluster, name)? > back)
        };
        // it runs where it was, or on the machine that the backup names
        let restarted_on = integration::wait_for("it to run again", TTL * 15, || {
            match (runs_again(&active_on), runs_again(&before)) {
                (Ok(true), Ok(false)) => Ok(active_on.clone()),
                (Ok(false), Ok(true)) => Ok(before.clone()),
                other => Err(format!("{other:?}")),
            }
        })?;
        let (down, again) = (read_uptime_copy(cluster, &active_on, "/root/down")?, started_at(cluster, &restarted_on)?);
        ensure!(down < again, "it was down on {active_on} at {down} s, and began on {restarted_on} at {again} s");
        Ok(())
    }

    a_fenced_unit_never_runs_twice(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        cluster.start("db.service", DB)?;
        cluster.start("other.service", "[Service]\nExecStart=/bin/sleep infinity\n")?;
        let victim = cluster.wait_active("db.service")?;
        let before = token(cluster, &victim)?;

        // restarting and killing fleetd does not disturb the unit
        let pid = cluster.machine(&victim)?.main_pid("db.service")?;
        wait_for_renewal(cluster.machine(&victim)?)?;
        cluster.machine(&victim)?.read(["systemctl", "restart", "fleet.service"])?;
        cluster.wait_for_members(3)?;
        // fleetd is ready before it has renewed the lease, and one lease is too short for two restarts
        wait_for_renewal(cluster.machine(&victim)?)?;
        cluster.machine(&victim)?.signal("fleetd", Signal::SIGKILL)?;
        cluster.wait_for_members(3)?;
        std::thread::sleep(TTL);
        ensure!(cluster.machine(&victim)?.main_pid("db.service")? == pid, "a restart of fleetd touched it");

        // nor does a reload of systemd that outlasts the lease
        let slow = format!("#!/bin/sh\nrm $0; exec sleep {}\n", (TTL * 2).as_secs());
        cluster.machine(&victim)?.write_file("/root/slow", slow)?;
        let reload = "install -D /root/slow /run/systemd/system-generators/slow; systemctl daemon-reload";
        cluster.machine(&victim)?.read(["sh", "-ec", reload])?;
        ensure!(cluster.machine(&victim)?.main_pid("db.service")? == pid, "a slow reload touched it");

        // frozen
        cluster.machine(&victim)?.freeze("fleetd")?;
        let active_on = ensure_moved_without_overlap(cluster, &victim)?;
        let after = token(cluster, &active_on)?;
        ensure!(after > before, "the token was {before}, is {after}");
        cluster.machine(&victim)?.thaw("fleetd")?;
        cluster.wait_for_members(3)?;
        let by_hand = cluster.machine(&victim)?.run(["systemctl", "start", "db.service"])?;
        ensure!(!by_hand.status.success(), "it could be started by hand on {victim}");
        // the agent catches up in less time than the freeze has lasted
        integration::wait_for("the removal of the unit", TTL * 4, || {
            let state = cluster.machine(&victim)?.property("db.service", "LoadState")?;
            ensure!(state == "not-found", "it is {state} on {victim}");
            Ok(())
        })?;

        // cut off
        cluster.machine(&active_on)?.cut()?;
        let third = ensure_moved_without_overlap(cluster, &active_on)?;
        cluster.machine(&active_on)?.heal()?;
        cluster.wait_for_members(3)?;

        // moved by an operator
        let to = cluster.machine(&active_on)?.id().to_owned();
        cluster.fleetctl(&format!("move db.service {to}"))?;
        ensure!(ensure_moved_without_overlap(cluster, &third)? == active_on);
        Ok(())
    }

    /// Only the unit file decides how long a stop may take, not the process nor drop-ins on the
    /// machine.
    a_fenced_unit_cannot_extend_its_stop_timeout(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        for machine in ["m2", "m3"] {
            let machine = cluster.machine(machine)?;
            machine.write_file("/etc/systemd/system/db.service.d/zoo.conf", "[Service]\nTimeoutStopSec=infinity\nSendSIGKILL=no\n")?;
            machine.write_file("/root/db", STUBBORN)?;
            machine.read(["systemctl", "daemon-reload"])?;
        }
        cluster.start("db.service", "[Service]\nType=notify\nNotifyAccess=all\nExecStart=/bin/sh /root/db\n\
                                     ExecStopPost=-/bin/sleep 100\nExecStopPost=/bin/true\n\
                                     TimeoutStopSec=3\n[X-Fleet]\nFence=yes\n")?;
        let victim = cluster.wait_active("db.service")?;
        cluster.machine(&victim)?.cut()?;
        ensure_moved_after_kill(cluster, &victim)?;
        cluster.machine(&victim)?.heal()?;
        cluster.wait_for_members(3)?;

        // the same if the machine reconnects during the stop
        let victim = cluster.wait_active("db.service")?;
        cluster.machine(&victim)?.cut()?;
        cluster.wait_for_members(2)?;
        ensure!(cluster.machine(&victim)?.property("db.service", "ActiveState")? == "deactivating");
        cluster.machine(&victim)?.heal()?;
        ensure_moved_after_kill(cluster, &victim)?;
        let printed = cluster.machine(&victim)?.journal("fleet:fence.service")?;
        ensure!(printed.contains("db.service exceeds its stop timeout"), "{printed}");
        Ok(())
    }

    /// The stop job waits for another unit, is replaced by a start job, or waits for a reload or a shutdown.
    a_fenced_unit_ends_even_if_systemd_does_not_stop_it(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.fleetctl("cordon m1")?;
        cluster.start("db.service", "[Service]\nExecStart=/bin/sh -c 'trap \"\" TERM; exec sleep 4321'\n\
                                     TimeoutStopSec=1\n[X-Fleet]\nFence=yes\n")?;
        for obstacle in [
            "-p Requires=db.service -p After=db.service -p KillSignal=SIGCONT sleep infinity",
            "sh -c 'while sleep 0.3; do systemctl start --no-block db; done'",
            "sh -c 'install -D /root/slow /run/systemd/system-generators/slow; exec systemctl daemon-reload'",
            "-p After=db.service -p 'ExecStop=/bin/sleep 80' -p RemainAfterExit=yes systemctl start --no-block poweroff.target",
        ] {
            let victim = cluster.wait_active("db.service")?;
            let old = cluster.machine(&victim)?;
            old.write_file("/root/slow", "#!/bin/sh\nexec sleep 80\n")?;
            wait_for_renewal(old)?;
            old.cut()?;
            old.read(["sh", "-c", &format!("systemd-run --no-block {obstacle}")])?;
            integration::wait_for("the move", TTL * 12, || {
                let other = cluster.machine(if victim == "m2" { "m3" } else { "m2" })?;
                other.read(["pgrep", "-fx", "sleep 4321"])
            })?;
            ensure!(old.run(["pgrep", "-fx", "sleep 4321"])?.status.code() == Some(1), "it runs twice: {obstacle}");
            old.kill()?;
            old.boot()?;
            old.heal()?;
            cluster.wait_for_members(3)?;
        }
        Ok(())
    }

    a_machine_that_leaves_gives_a_fenced_unit_its_turn_to_stop(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("db.service", DB)?;
        cluster.start("app.service", "[Unit]\nRequires=db.service\nAfter=db.service\n\
                                      [Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep 12\n")?;
        cluster.machine("m1")?.read(["systemctl", "stop", "fleet.service"])?;
        read_uptime_copy(cluster, "m1", "/root/down").map(drop)
    }

    /// The stop may take three minutes, but a reboot proves that the unit has stopped.
    a_fenced_unit_moves_as_soon_as_its_lost_machine_has_rebooted(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        cluster.start("db.service", "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nFence=yes\n")?;
        let victim = cluster.wait_active("db.service")?;
        let before = token(cluster, &victim)?;
        cluster.machine(&victim)?.kill()?;
        cluster.wait_for_members(2)?;
        wait_for_text(&["may still be running the unit"], || cluster.fleetctl("why db.service"))?;
        cluster.machine(&victim)?.boot()?;
        let active_on = cluster.wait_active("db.service")?;
        let after = token(cluster, &active_on)?;
        ensure!(active_on != victim && after > before);

        // the same before the lease expires
        cluster.machine(&active_on)?.kill()?;
        cluster.machine(&active_on)?.boot()?;
        integration::wait_for("it to run again", TTL * 12, || {
            let runs = cluster.wait_active("db.service").and_then(|active_on| read_token(cluster, &active_on));
            match runs {
                Ok(token) if token > after => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    }

    a_fenced_unit_that_stops_slowly_does_not_delay_others(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let only = "TimeoutStopSec=60\n[X-Fleet]\nFence=yes\nConstraint=name!=m1\n";
        cluster.start("slow.service", &format!("[Service]\nExecStart=/bin/sh -c 'trap \"\" TERM; while :; do sleep 1; done'\n{only}"))?;
        let active_on = cluster.wait_active("slow.service")?;
        cluster.fleetctl("stop --no-block slow")?;
        cluster.wait_where("slow.service", "is being stopped", |rows| {
            matches!(rows, [row] if row.active == "deactivating").then_some(())
        })?;
        cluster.start("db.service", &format!("[Service]\nExecStart=/bin/sleep infinity\n{only}"))?;
        ensure!(cluster.wait_active("db.service")? == active_on);
        ensure!(cluster.machine(&active_on)?.property("slow.service", "ActiveState")? == "deactivating", "it was waited for");
        Ok(())
    }

    a_fenced_unit_stops_while_its_machine_is_disconnected(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        cluster.start("db.service", DB)?;
        cluster.start("other.service", "[Service]\nExecStart=/bin/sleep infinity\n")?;
        let active_on = cluster.wait_active("db.service")?;
        let pid = cluster.machine(&active_on)?.main_pid("other.service")?;
        cluster.machine(&active_on)?.cut()?;
        integration::wait_for("the fenced unit to be stopped", TTL + Duration::from_secs(5), || {
            match cluster.machine(&active_on).and_then(|machine| machine.property("db.service", "ActiveState")) {
                Ok(state) if state == "inactive" => Ok(()),
                Ok(state) => Err(state),
                Err(error) => Err(format!("{error:#}")),
            }
        })?;
        cluster.machine(&active_on)?.heal()?;
        ensure!(cluster.wait_active("db.service")? == active_on);
        ensure!(cluster.machine(&active_on)?.main_pid("other.service")? == pid, "an unfenced unit was restarted");
        let events = integration::wait_for("the event of its second start", TTL * 12, || {
            match cluster.fleetctl("events db.service") {
                Ok(events) if events.matches("active (running)").count() == 2 => Ok(events),
                Ok(events) => Err(events),
                Err(error) => Err(format!("{error:#}")),
            }
        })?;
        ensure!(events.contains("the machine's lease was not renewed in time"), "{events}");
        ensure!(events.matches("stopped").count() == 1, "it was stopped once: {events}");
        Ok(())
    }
}

/// Without a quorum, the machine cannot find out whether the unit runs elsewhere.
fn nothing_starts_a_fenced_unit_on_a_machine_that_boots_alone() -> Result<()> {
    run_story("fenced-boot-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.start("db.service", DB)?;
        let active_on = cluster.wait_active("db.service")?;
        let machine = cluster.machine(&active_on)?;
        machine.read(["systemctl", "add-wants", "multi-user.target", "db.service"])?;
        let timer = "[Timer]\nOnActiveSec=0\nUnit=db.service\n";
        machine.write_file("/etc/systemd/system/poke.timer", timer)?;
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;

        machine.boot()?;
        let by_hand = machine.run(["systemctl", "start", "db.service"])?;
        ensure!(!by_hand.status.success(), "it could be started by hand");
        machine.read(["systemctl", "start", "poke.timer"])?;
        integration::wait_for("the timer to elapse", TTL * 12, || {
            match machine.property("poke.timer", "SubState") {
                Ok(state) if state == "elapsed" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        let started = machine.property("db.service", "ExecMainStartTimestampMonotonic")?;
        ensure!(started == "0", "it was started");

        for machine in cluster.lab.machines() {
            if !machine.is_running() {
                machine.boot()?;
            }
        }
        cluster.wait_active("db.service").map(drop)
    })
}

mod long {
    crate::support::tests! {
        nothing_starts_a_fenced_unit_on_a_machine_that_boots_alone,
    }
}
