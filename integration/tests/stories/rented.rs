//! Rented servers: machines behind a router, with the default fleet.conf.

mod chaos;
mod examples;
mod long;

use anyhow::{Result, ensure};
use integration::{Fleet, Lab, Machine, Uplink};

use crate::eventually::wait_for_text;

/// A web server on port 8000 of every machine.
const API: &str =
    "[Service]\nExecStart=/bin/busybox httpd -f -p 8000\n[X-Fleet]\nGlobal=yes\nPort=8000\n";

/// Boots one machine for each uplink, in no cluster.
fn rent(name: &str, uplinks: &[Uplink]) -> Result<Lab> {
    boot_rented(Lab::unique(name)?, uplinks)
}

fn boot_rented(lab: Lab, uplinks: &[Uplink]) -> Result<Lab> {
    let mut lab = lab.with_router(uplinks)?;
    let fleet = Fleet::built()?.disabled();
    lab.boot_with(uplinks.len(), |machine| machine.install(&fleet))?;
    Ok(lab)
}

/// Runs a script, and returns all that it prints.
fn sh(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-ec", &format!("exec 2>&1; {script}")])
}

/// Waits until a script succeeds and prints all `parts`.
fn expect(machine: &Machine, script: &str, parts: &[&str]) -> Result<String> {
    wait_for_text(parts, || sh(machine, script))
}

/// Joins a machine at an address of `m1`, and returns what that prints.
fn join(lab: &Lab, machine: &Machine, address: &str) -> Result<String> {
    let command = lab.machine("m1")?.read(["fleetctl", "cluster", "token"])?;
    let token = command.rsplit(' ').next().unwrap();
    sh(machine, &format!("fleetctl cluster join {address} {token}"))
}

/// Creates a cluster of all machines.
fn form(lab: &Lab, options: &str) -> Result<()> {
    let said = sh(
        lab.machine("m1")?,
        &format!("fleetctl cluster init {options}"),
    )?;
    let join = said.lines().last().unwrap();
    lab.machines()[1..]
        .iter()
        .try_for_each(|it| sh(it, join).map(drop))
}

fn start_api(machine: &Machine) -> Result<String> {
    machine.write_file("/root/api.service", API)?;
    sh(machine, "fleetctl start /root/api.service")
}

#[test]
fn one_command_makes_the_machines_use_their_private_network() -> Result<()> {
    let lab = rent("prefer", &[Uplink::Private; 3])?;
    let [m1, m2, m3] = lab.machines() else {
        unreachable!()
    };
    let said = sh(m1, "fleetctl cluster init")?;
    ensure!(said.contains("203.0.113.11 is a public address"), "{said}");
    let said = join(&lab, m2, "10.99.0.11")?;
    ensure!(said.contains("fleetctl cluster prefer"), "{said}");
    start_api(m1)?;
    expect(m1, "fleetctl resolve api", &["203.0.113.12"])?;

    expect(
        m1,
        "! fleetctl cluster prefer 10.98.0.0/16",
        &["has no address in 10.98.0.0/16, only 10.99.0.1"],
    )?;
    sh(m1, "fleetctl cluster prefer 10.99.0.0/16")?;
    join(&lab, m3, "10.99.0.11")?;
    for command in ["resolve api", "list-machines", "cluster status"] {
        expect(
            m1,
            &format!("fleetctl {command}"),
            &["10.99.0.11", "10.99.0.12", "10.99.0.13"],
        )?;
    }
    expect(
        m2,
        "fleetctl cluster check",
        &["All 6 paths", "api.service", "203.0.113.13:8000"],
    )
    .map(drop)
}
