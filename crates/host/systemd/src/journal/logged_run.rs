//! Finds out from the journal how a run of a service has ended.

use std::io;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use model::run::{Run, RunResult};
use unitfile::UnitName;

use super::{
    Entry, FAILED, JOURNALCTL_TIMEOUT, PROCESS_EXITED, SKIPPED, START_FAILED, STARTED, SUCCEEDED,
    read_entries, read_written, sync,
};
use crate::{Bus, JobResult, JournalBusy};

/// Implements [`Systemd::logged_run`](crate::Systemd::logged_run).
pub(crate) async fn logged_run(bus: Bus, name: &UnitName, period: Range<u64>) -> Option<Run> {
    let mut arguments = vec![format!("--since=@{}", period.start / 1000)];
    arguments.extend([SUCCEEDED, FAILED, PROCESS_EXITED].map(|id| format!("MESSAGE_ID={id}")));
    let entries = read_entries(bus, name, &arguments, JOURNALCTL_TIMEOUT).await?;
    find_run(&entries, period)
}

/// Implements [`Systemd::has_only_exited_cleanly`](crate::Systemd::has_only_exited_cleanly).
pub(crate) async fn has_only_exited_cleanly(
    bus: Bus,
    name: &UnitName,
    started_at: SystemTime,
) -> bool {
    let started = started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut arguments = vec![format!("--since=@{}", started.as_secs())];
    arguments.extend([SUCCEEDED, FAILED].map(|id| format!("MESSAGE_ID={id}")));
    let entries = read_entries(bus, name, &arguments, JOURNALCTL_TIMEOUT).await;
    let mut ends = entries.unwrap_or_default();
    ends.retain(|entry| {
        entry
            .sent_at
            .parse()
            .is_ok_and(|it: u128| it > started.as_micros())
    });
    !ends.is_empty() && ends.iter().all(|entry| entry.id == SUCCEEDED)
}

/// Implements [`Systemd::logged_start`](crate::Systemd::logged_start).
pub(crate) async fn logged_start(
    bus: Bus,
    name: &UnitName,
    since: SystemTime,
) -> Result<Option<JobResult>, JournalBusy> {
    let since = since.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut arguments = vec![format!("--since=@{}", since.as_secs())];
    arguments.extend([STARTED, START_FAILED, SKIPPED].map(|id| format!("MESSAGE_ID={id}")));
    unless_busy(sync(JOURNALCTL_TIMEOUT).await)?;
    let mut entries = unless_busy(read_written(bus, name, &arguments, JOURNALCTL_TIMEOUT).await)?;
    entries.retain(|entry| {
        let sent_at = entry.sent_at.parse::<u128>();
        sent_at.is_ok_and(|time| time >= since.as_micros())
    });
    Ok(start_result(&entries))
}

/// Turns a timeout into [`JournalBusy`], which is worth another attempt. Any other error, as on a
/// machine without a journal, counts as an empty result.
fn unless_busy<T: Default>(result: io::Result<T>) -> Result<T, JournalBusy> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(JournalBusy),
        result => Ok(result.unwrap_or_default()),
    }
}

/// Returns the result of the latest start job. `entries` are sorted from new to old. The job of a
/// skipped unit has the result `done`, so only its messages tell it from a success.
fn start_result(entries: &[Entry]) -> Option<JobResult> {
    let (latest, earlier) = entries.split_first()?;
    let text = latest.text();
    // test the verb first, because the unit's description may contain " skipped", as in "Started
    // Report of skipped jobs"
    let is_success = ["Started ", "Finished "]
        .iter()
        .any(|verb| text.starts_with(verb));
    let says_skipped =
        !is_success && latest.job_result.as_str() == Some("done") && text.contains(" skipped");
    let follows_skip =
        latest.id == STARTED && earlier.first().is_some_and(|entry| entry.id == SKIPPED);
    if says_skipped || follows_skip || latest.id == SKIPPED {
        return Some(JobResult::Skipped);
    }
    latest.job_result.as_str().map(JobResult::parse)
}

/// Returns the first run that ends within `period`, in Unix milliseconds. `entries` are sorted from
/// new to old.
fn find_run(entries: &[Entry], period: Range<u64>) -> Option<Run> {
    let mut exit = None;
    for entry in entries.iter().rev() {
        let time = entry.sent_at.parse::<u64>().unwrap_or_default() / 1000;
        // the end of the previous run may share its millisecond with this start
        if time <= period.start || time > period.end {
            continue;
        }
        let text = entry.text();
        let (result, reason) = match entry.id.as_str() {
            SUCCEEDED => (RunResult::Succeeded, String::new()),
            FAILED => (RunResult::Failed, failure_reason(&text, exit.as_deref())),
            _ => {
                exit = exit.or(text.contains("Main process exited").then_some(text));
                continue;
            }
        };
        return Some(Run {
            started: period.start,
            ended: Some(time),
            result,
            reason,
            ..Run::default()
        });
    }
    None
}

/// Reads `Failed with result 'exit-code'.` and `Main process exited, code=exited, status=3/NOTIMPLEMENTED`.
fn failure_reason(failure: &str, exit: Option<&str>) -> String {
    let result = failure.split('\'').nth(1).unwrap_or("failed");
    let status = exit.and_then(|text| text.split_once("status=")?.1.split('/').next());
    match (result, status) {
        ("exit-code", Some(status)) => format!("exit status {status}"),
        ("signal", Some(status)) => format!("signal {status}"),
        _ => result.to_owned(),
    }
}
