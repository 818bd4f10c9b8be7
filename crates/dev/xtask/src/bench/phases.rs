//! Splits the time of one `fleetctl start` into phases, by the machine's journal.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use integration::Machine;

/// The log messages that end each phase, in order, and what the phase consists of.
const PHASES: [(&str, &str); 3] = [
    (
        ": writing unit file unit=",
        "command, request, plan, schedule",
    ),
    (": starting unit unit=", "unit file, links"),
    (": Started ", "systemd's start job"),
];

/// Starts one more unit and prints the duration of each phase.
///
/// # Errors
/// The start fails, or the journal lacks one of the messages.
pub(crate) fn run(machine: &Machine, unit: &str) -> Result<()> {
    let start = now()?;
    machine.read([
        "sh",
        "-c",
        &format!("cd /root/units && fleetctl start {unit}"),
    ])?;
    let end = now()?;
    let journal = machine.read([
        "journalctl",
        "-u",
        "fleet",
        "-u",
        unit,
        "--no-pager",
        "-o",
        "short-unix",
    ])?;
    println!("  phases of one start:");
    let mut phase_start = start;
    for (message, description) in PHASES {
        let phase_end = timestamp_of(&journal, message, unit)?;
        print_phase(description, phase_end - phase_start);
        phase_start = phase_end;
    }
    print_phase(
        "unit state, 100 ms of watching it, answer",
        end - phase_start,
    );
    Ok(())
}

fn print_phase(description: &str, seconds: f64) {
    println!("    {description:<42} {:9.1} ms", seconds * 1e3);
}

/// When a message about the unit was logged, in seconds since the epoch.
fn timestamp_of(journal: &str, message: &str, unit: &str) -> Result<f64> {
    let pattern = format!("{message}{unit}");
    let line = journal
        .lines()
        .find(|line| line.contains(&pattern))
        .with_context(|| format!("no message {pattern:?} in the journal"))?;
    let timestamp = line.split(' ').next().unwrap_or_default();
    timestamp
        .parse()
        .with_context(|| format!("journal line without a timestamp: {line:?}"))
}

pub(super) fn now() -> Result<f64> {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .context("the clock is before the epoch")?;
    Ok(since_epoch.as_secs_f64())
}
