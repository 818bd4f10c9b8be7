//! A replicated volume has one writer, whatever stops its machine, and continues without a person.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use super::ordinary_days::wait_until_paused;
use super::{REPLICATE, start_ledger, wait_for_start};
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{run_story, wait_until_moved};

/// Keeps the ledger from stopping for longer than a failover takes.
const SLOW_WORKER: &str = "[Unit]\nAfter=orders.service\n\
    [Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep 25\n\
    [X-Fleet]\nMachineOf=orders.service\nUpdateSettleSec=0\n";

/// Stops the holder with each script in turn. The next machine must find every acknowledged write.
fn lose_nothing_after(cluster: &Cluster, scripts: &[&str]) -> Result<()> {
    start_ledger(cluster, "orders", REPLICATE)?;
    cluster.start("worker.service", SLOW_WORKER)?;
    for (script, number) in scripts.iter().zip(2..) {
        let off = cluster
            .lab
            .machines()
            .iter()
            .find(|machine| !machine.is_running());
        off.map_or(Ok(()), Machine::boot)?;
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("orders")?;
        let holder = cluster.machine(&cluster.wait_active("worker.service")?)?;
        holder.read(["sh", "-ec", script])?;
        let start = wait_for_start(cluster, "orders", number).context(script.to_string())?;
        ensure!(
            start.machine != holder.name() && start.missing == [0, 0],
            "{script}: {start:?}"
        );
        ensure!(
            holder.processes("python3").is_empty(),
            "{script}: two writers"
        );
        holder.kill()?;
    }
    Ok(())
}

#[test]
fn a_slow_shutdown_loses_no_write() -> Result<()> {
    run_story("shutdown", 3, Backing::EmbeddedStore, |cluster| {
        let without_logind = "systemctl --no-block start poweroff.target";
        lose_nothing_after(cluster, &[THROUGH_LOGIND, without_logind])
    })
}

const THROUGH_LOGIND: &str = "busctl call org.freedesktop.login1 /org/freedesktop/login1 \
    org.freedesktop.login1.Manager PowerOff b false";

fn neither_isolate_nor_short_timeouts_lose_a_write() -> Result<()> {
    run_story("isolate", 3, Backing::EmbeddedStore, |cluster| {
        let isolate = r"printf '[Unit]\nAllowIsolate=yes\nRequires=sysinit.target\n' >/run/systemd/system/alone.target
        systemctl --no-block isolate alone.target";
        let hurried = format!(
            r"mkdir -p /run/systemd/logind.conf.d /run/systemd/system/fleet.service.d
        printf '[Login]\nInhibitDelayMaxSec=1\n' >/run/systemd/logind.conf.d/zzz.conf
        printf '[Service]\nTimeoutStopSec=5\n' >/run/systemd/system/fleet.service.d/short.conf
        systemctl kill -s HUP systemd-logind; systemctl daemon-reload
        {THROUGH_LOGIND}"
        );
        lose_nothing_after(cluster, &[isolate, &hurried])
    })
}

fn a_full_volume_leaves_with_its_last_writes() -> Result<()> {
    run_story("full-stop", 3, Backing::EmbeddedStore, |cluster| {
        let unit = format!(
            "[Service]\nExecStart=/bin/sleep infinity\nStateDirectory=db\n[X-Fleet]\n{REPLICATE}\n"
        );
        cluster.fleetctl("cordon m1 m3")?;
        cluster.start("db.service", &unit)?;
        cluster.fleetctl("uncordon m1 m3")?;
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("db")?;
        let fill =
            "mountpoint -q /var/lib/db; cat /dev/zero >/var/lib/db/rows || sync -f /var/lib/db
            stat -c %s /var/lib/db/rows; systemctl stop fleet.socket fleet.service";
        let written = cluster.machine("m2")?.read(["sh", "-ec", fill])?;
        let next = cluster.machine(&wait_until_moved(cluster, "db.service", "m2")?)?;
        let found = next.read(["stat", "-c", "%s", "/var/lib/db/rows"])?;
        ensure!(found == written, "{found} of {written} bytes have arrived");
        Ok(())
    })
}

/// Starts a command in the ledger, and a writer that the cluster does not know, in its own mount namespace.
fn start_other_writers(holder: &Machine) -> Result<()> {
    let script = "systemd-run fleetctl exec orders sleep 4321
        systemd-run -p BindPaths=/var/lib/orders:/srv sh -c 'exec sleep 4321 >>/srv/open'";
    holder.read(["sh", "-ec", script])?;
    wait_for_text(&["2"], || holder.read(["pgrep", "-cfx", "sleep 4321"])).map(drop)
}

fn ensure_no_other_writers(former: &Machine) -> Result<()> {
    let found = former.run(["pgrep", "-afx", "sleep 4321"])?;
    ensure!(found.status.code() == Some(1), "{found:?}");
    Ok(())
}

#[test]
fn no_process_writes_on_a_machine_that_has_lost_the_volume() -> Result<()> {
    run_story("writers", 3, Backing::EmbeddedStore, |cluster| {
        let [m2, m3] = [cluster.machine("m2")?, cluster.machine("m3")?];
        start_ledger(cluster, "orders", REPLICATE)?;
        start_other_writers(m2)?;
        cluster.fleetctl("move orders m3")?;
        ensure_no_other_writers(m2)?;

        start_other_writers(m3)?;
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("orders")?;
        m3.cut()?;
        wait_for_start(cluster, "orders", 3)?;
        wait_until_paused(m3, "orders")?;
        ensure!(
            !m3.run(["touch", "/var/lib/orders/late"])?.status.success(),
            "it is writable"
        );
        m3.heal()?;
        wait_for("the end of the writers", TIMEOUT, || {
            ensure!(m3.processes("python3").is_empty(), "the ledger is there");
            ensure_no_other_writers(m3)
        })?;
        wait_for_text(&["killed", "(sleep)"], || m3.journal("fleet:fence.service")).map(drop)
    })
}

#[test]
fn a_volume_is_closed_without_a_lease_and_opens_again() -> Result<()> {
    // m1 has the only vote, so the lease service cannot renew the lease
    run_story("reopen", 2, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        std::fs::write(m1.shared_storage().join("ledger.py"), super::LEDGER)?;
        let on_m1 = format!("{REPLICATE}\nMachineID={}", m1.id());
        cluster.start("orders.service", &super::ledger_unit(&on_m1))?;
        wait_for_start(cluster, "orders", 1)?;
        let process = m1.main_pid("orders.service")?;
        m1.freeze("fleetd")?;
        wait_for("a closed volume", TIMEOUT, || {
            m1.read(["sh", "-c", "! touch /var/lib/orders/late"])
        })?;
        m1.thaw("fleetd")?;
        let start = wait_for_start(cluster, "orders", 1)?;
        ensure!(m1.main_pid("orders.service")? == process, "{start:?}");
        m1.read(["touch", "/var/lib/orders/late"]).map(drop)
    })
}

mod long {
    crate::support::tests! {
        a_full_volume_leaves_with_its_last_writes,
        neither_isolate_nor_short_timeouts_lose_a_write,
    }
}
