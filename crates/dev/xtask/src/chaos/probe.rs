//! Starts and removes test units, to check that the leader and all agents work.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Machine, wait_for};

/// Far longer than it takes to start or remove a unit.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a global unit, waits until every machine runs it, and removes it again.
///
/// A converged cluster alone does not prove that its daemons work: they may have had nothing to do.
///
/// # Errors
/// A machine does not start or does not remove the unit.
pub(super) fn check_all_machines(cluster: &Cluster) -> Result<()> {
    let name = "probe.service";
    cluster.write_unit(
        name,
        "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nGlobal=true\n",
    )?;
    cluster.fleetctl(&format!("start --no-block {name}"))?;
    let machines = cluster.lab.machines();
    machines
        .iter()
        .try_for_each(|machine| wait_until_active(machine, name))?;
    destroy(cluster, name, machines)
}

/// Starts a unit that is pinned to a machine, without waiting for it.
///
/// # Errors
/// `fleetctl start` fails.
pub(super) fn start_on(cluster: &Cluster, name: &str, machine: &Machine) -> Result<()> {
    let id = machine.id();
    let text = format!("[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nMachineID={id}\n");
    cluster.write_unit(name, &text)?;
    cluster
        .fleetctl(&format!("start --no-block {name}"))
        .map(drop)
}

/// Waits until a unit is active on a machine.
///
/// # Errors
/// The unit is not active in time.
pub(super) fn wait_until_active(machine: &Machine, name: &str) -> Result<()> {
    wait_for_property(machine, name, "ActiveState", "active")
}

/// Destroys a unit and waits until the machines have removed it and its file.
///
/// # Errors
/// A machine still has the unit or its file.
pub(super) fn destroy(cluster: &Cluster, name: &str, machines: &[Machine]) -> Result<()> {
    cluster.fleetctl(&format!("destroy {name}"))?;
    for machine in machines {
        wait_for_property(machine, name, "LoadState", "not-found")?;
        let file = machine.read_file(format!("/etc/systemd/system/{name}"));
        ensure!(
            file.is_err(),
            "{} still has the file of {name}",
            machine.name()
        );
    }
    Ok(())
}

fn wait_for_property(machine: &Machine, name: &str, property: &str, expected: &str) -> Result<()> {
    let goal = format!("{name} on {} to be {expected}", machine.name());
    wait_for(&goal, TIMEOUT, || match machine.property(name, property) {
        Ok(value) if value == expected => Ok(()),
        Ok(value) => Err(value),
        Err(error) => Err(format!("{error:#}")),
    })
}
