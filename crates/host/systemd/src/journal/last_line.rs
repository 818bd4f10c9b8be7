//! Finds the last line that a job has logged in a run.

use std::time::Duration;

use model::run::{Run, RunResult};
use unitfile::UnitName;

use super::{Entry, PROCESS_EXITED, STARTED, STARTING, failed_run, read_entries, to_single_line};
use crate::Bus;

/// Timeout of journalctl. No unit waits for the line.
const TIMEOUT: Duration = Duration::from_secs(20);

/// journald dates output when it reads it: up to this many milliseconds after the end of the run.
const LATE_OUTPUT: u64 = 5000;

/// Returns the last line of a run. For a failed run without output, it is systemd's explanation.
pub(crate) async fn last_line(bus: Bus, name: &UnitName, run: &Run) -> Option<String> {
    let ended = run.ended?;
    let option = |name, time: u64| format!("--{name}=@{}.{:03}", time / 1000, time % 1000);
    let period = [
        option("since", run.started),
        option("until", ended + LATE_OUTPUT),
    ];
    let entries = read_entries(bus, name, &period, TIMEOUT).await?;
    let mut entries: Vec<&Entry> = entries
        .iter()
        .rev()
        .take_while(|entry| !begins_run_after(entry, ended))
        .collect();
    let output = entries.iter().filter(|entry| !entry.is_by_systemd(name));
    let last = output
        .map(|entry| to_single_line(&entry.text()))
        .rfind(|line| !line.is_empty());
    if last.is_some() || run.result != RunResult::Failed {
        return last;
    }
    // the run has the exit status already
    entries.retain(|entry| entry.id != PROCESS_EXITED);
    let explanation = failed_run::explain(name, &entries, false);
    explanation.last().map(|line| to_single_line(line))
}

/// Whether an entry is the first of a run that began after `time`.
fn begins_run_after(entry: &Entry, time: u64) -> bool {
    // at the end of a service with `Type=oneshot`, the message with this ID begins with "Finished"
    let is_start =
        entry.id == STARTING || (entry.id == STARTED && entry.text().starts_with("Started"));
    is_start && entry.sent_at.parse().is_ok_and(|at: u64| at / 1000 > time)
}
