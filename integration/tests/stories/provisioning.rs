//! A cluster from the two programs alone, and from one file that all machines get.

mod long;

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine};

use crate::eventually::wait_for_text;
use crate::support::{ensure_failed_with, fleet, stderr_of};

pub(crate) const TOKEN: &str = "9b1f3c5e7a2d4f6081a3c5e7092b4d6f8e0c2a4f6d8b1e3a5c7f9d0b2e4a6c81";

/// The programs are in a home directory, as after `cargo install`.
#[test]
fn the_two_programs_are_enough_for_a_cluster() -> Result<()> {
    let mut lab = Lab::unique("two-programs")?;
    lab.boot(2)?;
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    let programs = fleet()?.programs().to_owned();
    let cargo_install = |machine: &Machine, program: &str| {
        let shared = machine.shared_storage().join(program);
        if !shared.exists() {
            std::fs::copy(programs.join(program), shared)?;
        }
        let source = format!("/mnt/shared/{program}");
        machine.read(["install", "-D", "-t", "/root/.cargo/bin", &source])
    };
    let fleetctl = "/root/.cargo/bin/fleetctl";
    cargo_install(m1, "fleetctl")?;
    ensure_failed_with(
        &m1.run([fleetctl, "cluster", "init"])?,
        "there is no fleetd",
    )?;
    ensure!(
        !m1.run(["test", "-e", "/var/lib/fleet/identity"])?
            .status
            .success()
    );

    cargo_install(m1, "fleetd")?;
    let created = m1.run([fleetctl, "cluster", "init"])?;
    let messages = stderr_of(&created);
    let unit = "/usr/local/lib/systemd/system/fleet.service installed";
    ensure!(
        created.status.success() && messages.contains(unit),
        "{messages}"
    );
    ensure!(m1.read(["stat", "--format=%G", "/run/fleet.sock"])? == "fleet");

    // the file of unattended-upgrades does not shorten the wait for jobs
    let other = "/usr/lib/systemd/logind.conf.d/unattended-upgrades-logind-maxdelay.conf";
    m2.read(["mkdir", "-p", "/usr/lib/systemd/logind.conf.d"])?;
    m2.read([
        "sh",
        "-c",
        &format!("printf '[Login]\\nInhibitDelayMaxSec=30\\n' >{other}"),
    ])?;
    cargo_install(m2, "fleetd")?;
    cargo_install(m2, "fleetctl")?;
    let join = String::from_utf8(created.stdout)?;
    m2.read(["sh", "-c", &format!("/root/.cargo/bin/{join}")])?;
    ensure!(
        m2.read(["fleetctl", "list-machines", "--no-legend"])?
            .lines()
            .count()
            == 2
    );
    let delay = "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 \
        org.freedesktop.login1.Manager InhibitDelayMaxUSec";
    wait_for_text(&["t 3600000000"], || m2.read(["sh", "-c", delay]))?;

    // that of an administrator does, with a warning
    let own = format!("install -D {other} /etc/systemd/logind.conf.d/override.conf");
    m2.read(["sh", "-c", &own])?;
    m2.read(["systemctl", "restart", "systemd-logind"])?;
    wait_for_text(&["a reboot waits only 30s"], || m2.journal("fleet.service"))?;
    ensure!(!m1.journal("fleet.service")?.contains("a reboot waits only"));
    Ok(())
}

#[test]
fn a_machine_that_starts_early_waits_for_the_first_one() -> Result<()> {
    let mut lab = Lab::unique("one-file")?;
    let fleet = fleet()?.disabled();
    lab.boot_with(3, |machine| machine.install(&fleet))?;
    let (m1, m2, m3) = (lab.machine("m1")?, lab.machine("m2")?, lab.machine("m3")?);
    let first = m1.address().to_string();
    let example = include_str!("../../../docs/examples/cloud-init.yaml");
    let (_, script) = example.split_once("- |").context("no script")?;
    let script = script
        .replace("10.0.0.1", &first)
        .replace("TOKEN", TOKEN)
        .replace("1h", "3min");

    let mut early = m2
        .command(["sh", "-c", &script])?
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut messages = BufReader::new(early.stderr.take().context("no output")?).lines();
    let message = messages.next().context("no message")??;
    ensure!(message.starts_with("Waiting for"), "{message}");
    m1.read(["sh", "-c", &script])?;
    ensure!(early.wait()?.success(), "{:?}", Vec::from_iter(messages));
    ensure!(
        m2.read(["fleetctl", "list-machines", "--no-legend"])?
            .lines()
            .count()
            == 2
    );

    let join = |token: &str| m3.run(["fleetctl", "cluster", "join", &first, token]);
    ensure_failed_with(&join(&TOKEN.replace('9', "8"))?, "for another cluster")?;
    m1.read(["fleetctl", "cluster", "token", "--revoke"])?;
    ensure_failed_with(&join(TOKEN)?, "unknown or has expired")
}
