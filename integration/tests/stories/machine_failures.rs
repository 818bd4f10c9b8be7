//! Failures of machines, of fleetd and of the store: when units move, and which are not disturbed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::Cluster;
use nix::sys::signal::Signal;

use crate::support::{
    SLEEP, TTL, active_since, host_uptime, running_units, stories, wait_until_moved,
};

/// The time limit for engine and agent together after a lease has expired or a machine has left.
/// It only shows that they do not wait for a lease, of which at least 3.75 s remain.
const REACTION_TIME: f64 = 3.5;

/// Starts `count` units. Returns one of them with its machine, which is not m1, because m1 may run
/// the store.
fn start_jobs_on_several_machines(cluster: &Cluster, count: usize) -> Result<(String, String)> {
    cluster.write_unit("job@.service", SLEEP)?;
    let names: Vec<String> = (1..=count).map(|n| format!("job@{n}.service")).collect();
    cluster.fleetctl(&format!("start {}", names.join(" ")))?;
    let rows = cluster.units()?;
    let row = rows.into_iter().find(|row| row.machine != "m1");
    row.map(|row| (row.unit, row.machine))
        .context("no unit away from m1")
}

/// Checks that the units that were not on `victim` still have the same main process.
fn ensure_other_units_undisturbed(
    cluster: &Cluster,
    before: &std::collections::BTreeMap<String, (String, String)>,
    victim: &str,
) -> Result<()> {
    let after = running_units(cluster)?;
    for (unit, witness) in before.iter().filter(|(_, (machine, _))| machine != victim) {
        ensure!(
            after.get(unit) == Some(witness),
            "{unit} was {witness:?}, is {:?}",
            after.get(unit)
        );
    }
    Ok(())
}

stories! {
    units_move_after_a_power_loss_as_soon_as_the_lease_expires(3, short)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let (unit, victim) = start_jobs_on_several_machines(cluster, 6)?;
        let before = running_units(cluster)?;

        let killed = host_uptime()?;
        cluster.machine(&victim)?.kill()?;
        let active_on = wait_until_moved(cluster, &unit, &victim)?;
        let took = active_since(cluster, &active_on, &unit)? - killed;
        ensure!(took <= TTL.as_secs_f64() + REACTION_TIME, "{unit} was elsewhere only after {took:.2} s");
        cluster.wait_for_members(2)?;
        ensure_other_units_undisturbed(cluster, &before, &victim)?;

        cluster.machine(&victim)?.boot()?;
        cluster.wait_for_members(3)?;
        ensure_other_units_undisturbed(cluster, &before, &victim)?;
        let stale = cluster.machine(&victim)?.property(&unit, "ActiveState")?;
        ensure!(stale == "inactive", "after its reboot {victim} runs {unit}, which is on {active_on}: {stale}");
        Ok(())
    }

    units_move_before_the_lease_ends_when_fleet_is_stopped(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let (unit, leaving) = start_jobs_on_several_machines(cluster, 6)?;
        let before = running_units(cluster)?;

        let start_time = host_uptime()?;
        cluster.machine(&leaving)?.read(["systemctl", "stop", "fleet.service"])?;
        let active_on = wait_until_moved(cluster, &unit, &leaving)?;
        let took = active_since(cluster, &active_on, &unit)? - start_time;
        ensure!(took <= REACTION_TIME, "{unit} was handed over only after {took:.2} s");
        ensure_other_units_undisturbed(cluster, &before, &leaving)?;

        let left = cluster.machine(&leaving)?;
        ensure!(left.property(&unit, "ActiveState")? == "inactive", "{leaving} still runs what it handed over");
        ensure!(left.read_file(format!("/etc/systemd/system/{unit}")).is_err(), "its file is still there");
        Ok(())
    }

    a_restart_of_fleetd_restarts_no_unit(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        start_jobs_on_several_machines(cluster, 4)?;
        cluster.start("done.service", "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo once >>/root/done'\n")?;
        let done = cluster.wait_where("done.service", "has run", |rows| match rows {
            [row] if row.active == "inactive" => Some(row.machine.clone()),
            _ => None,
        })?;
        let before = running_units(cluster)?;

        for machine in cluster.lab.machines() {
            machine.read(["systemctl", "restart", "fleet.service"])?;
        }
        cluster.wait_for_members(2)?;
        ensure!(running_units(cluster)? == before, "after a restart: {:?}, before: {before:?}", running_units(cluster)?);

        for machine in cluster.lab.machines() {
            machine.signal("fleetd", Signal::SIGKILL)?;
        }
        cluster.wait_for_members(2)?;
        // when this unit runs, the new leader has planned the whole cluster
        cluster.start("last.service", SLEEP)?;
        let mut after = running_units(cluster)?;
        after.remove("last.service");
        ensure!(after == before, "after SIGKILL: {after:?}, before: {before:?}");
        let runs = cluster.machine(&done)?.read(["cat", "/root/done"])?;
        ensure!(runs == "once", "a finished oneshot ran again: {runs:?}");
        Ok(())
    }

    units_of_a_disconnected_machine_move_and_stop_when_it_reconnects(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let (unit, victim) = start_jobs_on_several_machines(cluster, 6)?;
        let id = cluster.machine(&victim)?.id().to_owned();
        cluster.start("pinned.service", &format!("{SLEEP}[X-Fleet]\nMachineID={id}\n"))?;
        let before = running_units(cluster)?;

        cluster.machine(&victim)?.cut()?;
        wait_until_moved(cluster, &unit, &victim)?;
        ensure!(cluster.machine(&victim)?.property(&unit, "ActiveState")? == "active", "a disconnected machine keeps its units running");

        cluster.machine(&victim)?.heal()?;
        cluster.wait_for_members(3)?;
        ensure!(cluster.wait_active("pinned.service")? == victim);
        integration::wait_for("the second copy to be stopped", Duration::from_secs(20), || {
            match cluster.machine(&victim).and_then(|machine| machine.property(&unit, "ActiveState")) {
                Ok(state) if state == "inactive" => Ok(()),
                Ok(state) => Err(state),
                Err(error) => Err(format!("{error:#}")),
            }
        })?;
        let after = running_units(cluster)?;
        ensure!(after["pinned.service"] == before["pinned.service"], "the pinned unit was touched: {:?}, before {:?}", after["pinned.service"], before["pinned.service"]);
        ensure_other_units_undisturbed(cluster, &before, &victim)
    }

    a_restart_of_the_store_restarts_no_unit(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        start_jobs_on_several_machines(cluster, 4)?;
        let before = running_units(cluster)?;
        if cluster.lab.etcd().is_running() {
            cluster.lab.etcd().kill()?;
            cluster.lab.etcd().start()?;
        } else {
            cluster.machine("m1")?.signal("fleetd", Signal::SIGKILL)?;
        }
        cluster.wait_for_members(2)?;
        cluster.start("last.service", SLEEP)?;
        let mut after = running_units(cluster)?;
        after.remove("last.service");
        ensure!(after == before, "after: {after:?}, before: {before:?}");
        Ok(())
    }

    stopping_and_restarting_fleet_does_not_hang(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        start_jobs_on_several_machines(cluster, 6)?;
        for verb in ["restart", "stop", "start", "restart", "stop"] {
            let machine = cluster.machine("m1")?;
            let start_time = host_uptime()?;
            machine.read(["systemctl", verb, "fleet.service"])?;
            let took = host_uptime()? - start_time;
            ensure!(took <= 2.0 * REACTION_TIME, "systemctl {verb} fleet took {took:.2} s");
        }
        Ok(())
    }

    a_unit_that_stops_slowly_does_not_delay_the_handover_of_others(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let id = cluster.machine("m2")?.id().to_owned();
        let slow = format!("[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep 60\n[X-Fleet]\nMachineID={id}\n");
        cluster.start("slow.service", &slow)?;
        let (unit, leaving) = start_jobs_on_several_machines(cluster, 4)?;
        ensure!(leaving == "m2");

        cluster.machine("m2")?.read(["systemctl", "--no-block", "stop", "fleet.service"])?;
        wait_until_moved(cluster, &unit, "m2")?;
        ensure!(cluster.machine("m2")?.property("slow.service", "ActiveState")? == "deactivating");
        cluster.start("new.service", SLEEP)?;
        ensure!(cluster.wait_active("new.service")? == "m1", "a machine that leaves got a new unit");
        Ok(())
    }
}

/// The store accepts connections, but does not answer.
fn commands_fail_quickly_while_the_store_is_unreachable() -> Result<()> {
    let lab = integration::Lab::unique("store-away")?;
    let cluster = Cluster::boot(
        lab,
        2,
        integration::Backing::Etcd,
        &crate::support::fleet()?,
    )?;
    cluster.start("here.service", SLEEP)?;
    cluster.lab.etcd().freeze()?;
    for line in [
        "start here.service",
        "start other.service",
        "list-units",
        "stop here.service",
    ] {
        cluster.write_unit("other.service", SLEEP)?;
        let start_time = host_uptime()?;
        let output = cluster.try_fleetctl(line)?;
        let took = host_uptime()? - start_time;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(
            !output.status.success() && took < 5.0,
            "fleetctl {line} took {took:.1} s: {stderr}"
        );
        ensure!(
            stderr.contains("unable to communicate with etcd"),
            "fleetctl {line}: {stderr}"
        );
    }
    cluster.lab.etcd().thaw()?;
    cluster.wait_for_members(2)
}

mod long {
    crate::support::tests! {
        commands_fail_quickly_while_the_store_is_unreachable,
    }
}
