//! `MoveOrder=start-first` and machines that leave the cluster.
//!
//! All machines share the host's monotonic clock, which is how the stories compare times.

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};

use crate::support::{
    SLEEP, TTL, active_since, host_uptime, read_uptime_copy, stories, wait_until_moved,
};

/// Takes a second to start, fails if `/root/broken` exists, and records when it begins to stop.
const WEB: &str = "[Service]\nExecStartPre=/bin/sleep 1\nExecStartPre=/bin/test ! -e /root/broken\nExecStart=/bin/sleep infinity\n\
                   ExecStop=/bin/cp /proc/uptime /root/stopping\n[X-Fleet]\nMoveOrder=start-first\n";

/// Waits until the unit runs on another machine than `old` only, and checks that it was active
/// there before it was stopped on `old`. Returns the new machine.
fn ensure_active_before_stop(cluster: &Cluster, old: &str) -> Result<String> {
    let active_on = wait_until_moved(cluster, "web.service", old)?;
    let up = active_since(cluster, &active_on, "web.service")?;
    let stopping = read_uptime_copy(cluster, old, "/root/stopping")?;
    ensure!(
        up < stopping,
        "it was stopped on {old} at {stopping} s, and was up on {active_on} at {up} s"
    );
    Ok(active_on)
}

/// Suspends the store (it accepts connections, but does not answer) or resumes it.
fn set_store_frozen(cluster: &Cluster, freeze: bool) -> Result<()> {
    let (etcd, host) = (cluster.lab.etcd(), cluster.machine("m1")?);
    match (etcd.is_running(), freeze) {
        (true, true) => etcd.freeze(),
        (true, false) => etcd.thaw(),
        (false, true) => host.freeze("fleetd").map(drop),
        (false, false) => host.thaw("fleetd").map(drop),
    }
}

stories! {
    /// All leases expire during the outage, but the leaving machine does not count as lost.
    a_leaving_machine_hands_its_units_over_after_a_store_outage(3, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        cluster.start("web.service", WEB)?;
        let active_on = cluster.wait_active("web.service")?;
        cluster.start("other.service", &format!("{SLEEP}[X-Fleet]\nMachineOf=web.service\n"))?;
        ensure!(cluster.wait_active("other.service")? == active_on);

        set_store_frozen(cluster, true)?;
        cluster.machine(&active_on)?.read(["systemctl", "stop", "--no-block", "fleet.service"])?;
        std::thread::sleep(TTL * 2);
        set_store_frozen(cluster, false)?;
        let back = host_uptime()?;
        wait_for("the old copy to be stopped", TTL * 2, || {
            match cluster.machine(&active_on).and_then(|machine| machine.property("web.service", "ActiveState")) {
                Ok(state) if state == "inactive" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        let next = ensure_active_before_stop(cluster, &active_on)?;
        let took = active_since(cluster, &next, "web.service")? - back;
        ensure!(took < TTL.as_secs_f64(), "it was handed over only after {took} s");
        ensure!(wait_until_moved(cluster, "other.service", &active_on)? == next);
        Ok(())
    }

    /// No other machine can take the units, so the shutdown does not wait for that.
    a_store_outage_does_not_delay_a_shutdown(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let only = "Constraint=name!=m1\n";
        cluster.start("web.service", &format!("{WEB}{only}"))?;
        cluster.start("db.service", &format!("{SLEEP}TimeoutStopSec=1\n[X-Fleet]\nFence=yes\n{only}"))?;
        set_store_frozen(cluster, true)?;
        let start_time = host_uptime()?;
        cluster.machine("m2")?.poweroff()?;
        let took = host_uptime()? - start_time;
        ensure!(took < 30.0, "it was off after {took} s");
        set_store_frozen(cluster, false)
    }

    a_start_first_unit_is_active_elsewhere_before_it_stops(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        cluster.start("web.service", WEB)?;
        let active_on = cluster.wait_active("web.service")?;

        let id = cluster.machine(&active_on)?.id().to_owned();
        cluster.fleetctl(&format!("drain {id}"))?;
        let next = ensure_active_before_stop(cluster, &active_on)?;
        cluster.fleetctl(&format!("uncordon {id}"))?;

        cluster.machine(&next)?.read(["systemctl", "stop", "fleet.service"])?;
        ensure!(ensure_active_before_stop(cluster, &next)? == active_on);
        cluster.machine(&next)?.read(["systemctl", "start", "fleet.service", "fleet.socket"])?;
        cluster.wait_for_members(3)?;

        cluster.machine(&active_on)?.read(["systemctl", "restart", "fleet.service"])?;
        cluster.wait_for_members(3)?;
        ensure!(cluster.wait_active("web.service")? == active_on, "a restart of fleetd moved it");

        // systemd must not stop the unit before fleetd has handed it over
        cluster.machine(&active_on)?.poweroff()?;
        ensure!(ensure_active_before_stop(cluster, &active_on)? == next);
        cluster.machine(&active_on)?.boot()?;
        cluster.wait_for_members(3)?;
        let (active_on, next) = (next, active_on);

        // a unit that fails on its new machine keeps running on the old one
        let pid = cluster.machine(&active_on)?.main_pid("web.service")?;
        let broken = cluster.machine(&next)?;
        broken.write_file("/root/broken", "")?;
        let moved = cluster.try_fleetctl(&format!("move web {}", broken.id()))?;
        let printed = String::from_utf8_lossy(&moved.stderr).into_owned();
        ensure!(!moved.status.success() && printed.contains("it still runs"), "{printed}");
        let why = cluster.fleetctl("why web")?;
        ensure!(why.contains("keeps running on its previous machine"), "{why}");
        ensure!(cluster.machine(&active_on)?.main_pid("web.service")? == pid);
        broken.read(["rm", "/root/broken", "/root/stopping"])?;
        broken.read(["systemctl", "start", "web.service"])?;
        ensure!(ensure_active_before_stop(cluster, &active_on)? == next);
        Ok(())
    }
}
