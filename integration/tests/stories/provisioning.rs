//! A cluster from one file that all machines get.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::Lab;

use crate::support::{ensure_failed_with, fleet};

const TOKEN: &str = "9b1f3c5e7a2d4f6081a3c5e7092b4d6f8e0c2a4f6d8b1e3a5c7f9d0b2e4a6c81";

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
