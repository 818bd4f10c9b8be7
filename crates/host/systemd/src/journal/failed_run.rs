//! Chooses the messages that explain why a run of a unit has failed.

use model::program_output;
use unitfile::UnitName;

use super::{Entry, PROCESS_EXITED, ROUTINE_MESSAGES, without_name};

/// The message that the kernel has killed a process for lack of memory.
const OUT_OF_MEMORY: &str = "fe6faa94e7774663a0da52717891d8ef";

/// How systemd reports that it could not start a process: with the cause, such as `No such file or
/// directory`. The message before it often names the file.
const START_FAILURES: [&str; 2] = ["Failed to run ", "Failed at step "];

/// The highest priority number, which is the lowest severity, of systemd's messages about problems.
const WARNING: u8 = 4;

/// Returns the messages that explain the failure, from old to new. `run` is sorted in the same way.
///
/// `has_stop_commands` tells whether the unit has `ExecStop=` or `ExecStopPost=`.
///
/// The result is the first of these that exists: the telling lines among the program's output and
/// systemd's warnings, systemd's message that it could not start the process, or the exit status.
pub(super) fn explain(name: &UnitName, run: &[&Entry], has_stop_commands: bool) -> Vec<String> {
    let exit_index = run.iter().position(|entry| is_failed_exit(entry));
    let mut texts = Vec::new();
    let mut start_failure = None;
    let mut is_last_by_systemd = false;
    for entry in relevant_entries(name, run, exit_index, has_stop_commands) {
        let is_by_program = !entry.is_by_systemd(name);
        let text = without_name(name, entry);
        let is_start_failure = START_FAILURES.iter().any(|prefix| text.starts_with(prefix));
        if !is_by_program && is_start_failure {
            start_failure = Some(text);
        } else {
            is_last_by_systemd = !is_by_program;
            texts.push(text);
        }
    }
    let exit_message = exit_index.map(|index| describe_exit(name, run[index]));
    let output: Vec<&str> = texts.iter().map(String::as_str).collect();
    let explanation = program_output::explain(&output);
    // a program's ordinary output does not explain why it was killed
    let is_killed = exit_message
        .as_ref()
        .is_some_and(|text| text.contains("code=killed") || text.contains("code=dumped"));
    let says_why = explanation.is_error || is_last_by_systemd || !is_killed;
    if !explanation.lines.is_empty() && says_why {
        return explanation.lines.into_iter().map(str::to_owned).collect();
    }
    start_failure.or(exit_message).into_iter().collect()
}

/// Whether systemd reports that a process has failed, and that the unit fails with it.
fn is_failed_exit(entry: &Entry) -> bool {
    entry.id == PROCESS_EXITED && entry.command() != "ExecReload"
}

/// The messages of the failed process, and systemd's about problems.
///
/// After the failure, systemd stops the unit: its other processes end, and `ExecStopPost=` runs. Their
/// messages explain nothing. Late messages of the failed process may arrive among them.
fn relevant_entries<'a>(
    name: &UnitName,
    run: &[&'a Entry],
    exit_index: Option<usize>,
    has_stop_commands: bool,
) -> Vec<&'a Entry> {
    let is_by_program = |entry: &Entry| !entry.is_by_systemd(name);
    let (before, after) = run.split_at(exit_index.unwrap_or(run.len()));
    let last_before = before.iter().rev().find(|entry| is_by_program(entry));
    let first_after = after.iter().find(|entry| is_by_program(entry));
    // The failed process is taken to be the last that wrote before the exit. If none did, it is the
    // first that wrote afterwards, provided that this cannot be a stop command.
    let failed_process = last_before
        .or(first_after.filter(|_| !has_stop_commands))
        .map(|entry| entry.pid.as_str());
    let is_relevant = |index: usize, entry: &Entry| {
        if is_by_program(entry) {
            index < before.len() || failed_process == Some(entry.pid.as_str())
        } else {
            is_problem(name, entry)
        }
    };
    let entries = run.iter().enumerate();
    entries
        .filter(|(index, entry)| is_relevant(*index, entry))
        .map(|(_, entry)| *entry)
        .collect()
}

/// Whether a message of systemd is about a problem of the run, and not about the unit file.
fn is_problem(name: &UnitName, entry: &Entry) -> bool {
    let is_about_run = entry.text().starts_with(&format!("{name}: "));
    let is_severe = entry
        .priority
        .parse()
        .is_ok_and(|priority: u8| priority <= WARNING);
    let is_routine = entry.id == PROCESS_EXITED || ROUTINE_MESSAGES.contains(&&*entry.id);
    // such as "Failed to read pids.max attribute of root cgroup, ignoring: No such file or directory"
    let is_ignored = entry.text().contains(", ignoring");
    entry.id == OUT_OF_MEMORY || (is_about_run && is_severe && !is_routine && !is_ignored)
}

/// How a process has ended, and which one if it is not the main process.
fn describe_exit(name: &UnitName, exit: &Entry) -> String {
    let text = without_name(name, exit);
    match (text.strip_prefix("Control process "), exit.command()) {
        (Some(status), command) if !command.is_empty() => format!("{command}= {status}"),
        _ => text,
    }
}
