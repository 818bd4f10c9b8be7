//! What a run prints and saves, so that a failure can be traced in the journals.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use anyhow::Result;
use integration::Machine;

/// What is kept of each machine after a violation.
const EVIDENCE: &str = "exec 2>&1; cat /etc/machine-id
    for it in 'cluster status' 'volume list' 'events --lines 1000'; do timeout 20 fleetctl $it; done
    ls -l /var/lib/.fleet/* /var/lib/fleet-volumes/*/ /var/lib/fleet-volumes/*/snapshots
    journalctl --no-pager --output=short-iso-precise";

/// Saves the state of each machine and the last minutes of its journal, in a file with its name.
pub(super) fn save_machines(machines: &[Machine], folder: &Path, minutes: u64) -> Result<()> {
    fs::create_dir_all(folder)?;
    let script = format!("{EVIDENCE} --since=-{minutes}min");
    for machine in machines {
        fs::write(folder.join(machine.name()), output_of(machine, &script))?;
    }
    Ok(())
}

/// The standard output of a script, or the reason why it cannot run.
pub(super) fn output_of(machine: &Machine, script: &str) -> String {
    match machine.run(["sh", "-c", script]) {
        Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Err(error) => format!("{error:#}"),
    }
}

/// Prints a text with the time in UTC, which the journals have too.
pub(super) fn note(text: &str) {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    let text = text.replace('\n', "\n             ");
    println!(
        "{:02}:{:02}:{:02} {text}",
        now / 3600 % 24,
        now / 60 % 60,
        now % 60
    );
}
