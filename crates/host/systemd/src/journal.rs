//! Searches the journal for the reason why a unit cannot be started.
//!
//! systemd reports a failure with a single word, such as `failed`. The journal has the explanation:
//! the line of the unit file that systemd rejects, or the last message of the program.

mod failed_run;
mod last_line;
mod logged_run;

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use os::command;
use os::program::Run;
use serde::Deserialize;
use unitfile::UnitName;

use crate::Bus;
pub(crate) use last_line::last_line;
pub(crate) use logged_run::{has_only_exited_cleanly, logged_run, logged_start};

/// Timeout of journalctl. Without its output the explanation is omitted.
const JOURNALCTL_TIMEOUT: Duration = Duration::from_secs(4);
/// Number of entries to read, newest first.
const MAX_ENTRIES: &str = "200";
/// Number of bytes to read. journalctl omits fields larger than 4 KiB.
const MAX_BYTES: u64 = 256 * 1024;
/// Maximum length of an explanation in characters.
const MAX_LENGTH: usize = 200;

/// The `MESSAGE_ID=` of messages that systemd logs at every start and stop (`sd-messages.h`). They
/// explain nothing.
const ROUTINE_MESSAGES: [&str; 10] = [
    STARTING,
    STARTED,
    START_FAILED,
    "de5b426a63be47a7b6ac3eaac82e2f6f", // Stopping
    STOPPED,
    RESTARTED,
    SUCCEEDED,
    FAILED,
    "ae8f7b866b0347b9af31fe1c80b127c0", // Consumed CPU time
    SKIPPED,
];
/// The message that a start job has begun. A service with `Type=simple` has none.
const STARTING: &str = "7d4958e842da4a758f6c1cdc7b36dcc5";
/// The message that a start job has succeeded.
const STARTED: &str = "39f53479d3a045ac8e11786248231fbf";
/// The message that a start job has failed, with `JOB_RESULT=`.
const START_FAILED: &str = "be02cf6855d2428ba40df7e9d022f03d";
/// The message that `ExecCondition=` has skipped a service.
const SKIPPED: &str = "0e4284a0caca4bfc81c0bb6786972673";
/// The message that a stop job has ended.
const STOPPED: &str = "9d1aaa27d60140bd96365438aad20286";
/// The message that a run has ended without an error.
const SUCCEEDED: &str = "7ad2d189f7e94e70a38c781354912448";
/// The message that a run has failed, with its result.
const FAILED: &str = "d9b373ed55a64feb8242e02dbe79a49c";
/// The message that systemd restarts a service because of `Restart=`.
const RESTARTED: &str = "5eb03494b6584870a536b337290809b3";
/// The message with the exit status of a process. It is used only if there is no better
/// explanation.
const PROCESS_EXITED: &str = "98e322203f7a4ed290d09fe03c09fe15";

/// The problem to explain.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject {
    /// systemd rejects the unit file. The most severe message about it explains that, however old
    /// it is.
    RejectedFile,
    /// The unit failed, or was restarted, after it was started at this time. The end of its first
    /// run explains that: see [`failed_run`].
    FailedRun(SystemTime),
}

/// An entry as `journalctl --output=json` prints it.
#[derive(Debug, Default, Deserialize)]
struct Entry {
    /// A string, or a list of bytes if the message is not UTF-8.
    #[serde(rename = "MESSAGE", default)]
    message: serde_json::Value,
    #[serde(rename = "MESSAGE_ID", default)]
    id: String,
    #[serde(rename = "PRIORITY", default)]
    priority: String,
    #[serde(rename = "_PID", default)]
    pid: String,
    /// When the sender wrote the message, in microseconds since the Unix epoch. Output has none.
    #[serde(rename = "_SOURCE_REALTIME_TIMESTAMP", default)]
    sent_at: String,
    /// The option whose process has exited, such as `ExecStartPre`. Programs may give it any value.
    #[serde(rename = "COMMAND", default)]
    command: serde_json::Value,
    #[serde(rename = "JOB_RESULT", default)]
    job_result: serde_json::Value,
    #[serde(rename = "PODMAN_EVENT", default)]
    podman_event: serde_json::Value,
}

impl Entry {
    /// The message; empty if journalctl has omitted it.
    fn text(&self) -> String {
        without_sequences(&message_text(&self.message).unwrap_or_default())
    }

    fn command(&self) -> &str {
        self.command.as_str().unwrap_or_default()
    }

    /// Whether podman says this about every container: an event, a warning of its monitor, or its ID.
    fn is_podman_routine(&self) -> bool {
        let text = self.text();
        let is_id = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        !self.podman_event.is_null()
            || is_id
            || (text.starts_with("conmon ") && text.contains(" <nwarn>: "))
    }

    /// Whether systemd wrote the message, also on behalf of a process that it could not start.
    fn is_by_systemd(&self, name: &UnitName) -> bool {
        self.pid == "1"
            || ROUTINE_MESSAGES.contains(&&*self.id)
            || self.text().starts_with(&format!("{name}: "))
    }
}

/// Returns the message that explains the problem of a unit; none if there is no such message or no
/// journal.
pub(crate) async fn explain(bus: Bus, name: &UnitName, subject: Subject) -> Option<String> {
    let mut period = Vec::new();
    if let Subject::FailedRun(started_at) = subject {
        let timestamp = started_at.duration_since(UNIX_EPOCH).ok()?.as_secs();
        period.push(format!("--since=@{timestamp}"));
    }
    let entries = read_entries(bus, name, &period, JOURNALCTL_TIMEOUT).await?;
    let has_stop_commands = match subject {
        Subject::FailedRun(_) => has_stop_commands(bus, name).await,
        Subject::RejectedFile => false,
    };
    choose_message(name, subject, &entries, has_stop_commands)
}

/// Returns the last entries of a unit, from new to old. `period` has arguments of journalctl.
async fn read_entries(
    bus: Bus,
    name: &UnitName,
    period: &[String],
    limit: Duration,
) -> Option<Vec<Entry>> {
    _ = sync(limit).await;
    read_written(bus, name, period, limit).await.ok()
}

/// Waits until journald has written the messages that it has got so far.
async fn sync(limit: Duration) -> io::Result<()> {
    command!("journalctl", "--sync").run(limit).await.map(drop)
}

/// Like [`read_entries`], but the latest messages may be missing.
async fn read_written(
    bus: Bus,
    name: &UnitName,
    period: &[String],
    limit: Duration,
) -> io::Result<Vec<Entry>> {
    let unit_option = match bus {
        Bus::System => "--unit",
        Bus::User => "--user-unit",
    };
    let mut command = command!("journalctl");
    command
        .arg(format!("{unit_option}={name}"))
        // no --boot: inside of fleetd's sandbox, a container has the boot id of its host
        .args(["--quiet", "--no-pager", "--reverse"])
        .args([
            "--output=json",
            "--output-fields=MESSAGE,MESSAGE_ID,PRIORITY,_PID,COMMAND,JOB_RESULT,PODMAN_EVENT,_SOURCE_REALTIME_TIMESTAMP",
        ])
        .args(["--lines", MAX_ENTRIES]);
    let mut process = command.args(period).start()?;
    process.max_output = MAX_BYTES;
    let output = process.wait(limit).await?.output;
    Ok(output
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .filter(|entry: &Entry| !entry.is_podman_routine())
        .collect())
}

/// Whether systemd runs commands after the unit has failed.
async fn has_stop_commands(bus: Bus, name: &UnitName) -> bool {
    let mut command = command!("systemctl");
    if bus == Bus::User {
        command.arg("--user");
    }
    command.args(["show", "--value", "--property=ExecStop,ExecStopPost", "--"]);
    let commands = command.arg(name.as_str()).run(JOURNALCTL_TIMEOUT).await;
    commands.is_ok_and(|commands| !commands.trim_ascii().is_empty())
}

/// Chooses the message that explains most. `entries` are sorted from new to old.
fn choose_message(
    name: &UnitName,
    subject: Subject,
    entries: &[Entry],
    has_stop_commands: bool,
) -> Option<String> {
    let messages = match subject {
        Subject::FailedRun(started_at) => {
            let entries = without_previous_run(entries, started_at);
            let run: Vec<&Entry> = first_run(entries).iter().rev().collect();
            failed_run::explain(name, &run, has_stop_commands)
        }
        Subject::RejectedFile => {
            let mut explanations = entries.iter().collect::<Vec<_>>();
            explanations.retain(|entry| {
                entry.id != PROCESS_EXITED && !ROUTINE_MESSAGES.contains(&&*entry.id)
            });
            // a lower number is more severe; among equals, this returns the first, which is the
            // newest
            let most_severe = explanations
                .into_iter()
                .min_by_key(|entry| entry.priority.parse().unwrap_or(u8::MAX));
            let text = most_severe.map(|entry| without_name(name, entry));
            text.into_iter().collect()
        }
    };
    let line = to_single_line(&messages.join("; "));
    (!line.is_empty()).then_some(line)
}

/// The message without the name of the unit, with which systemd begins it.
fn without_name(name: &UnitName, entry: &Entry) -> String {
    let text = entry.text();
    match text.strip_prefix(&format!("{name}: ")) {
        Some("Failed to determine user credentials: No such process") => {
            "the machine does not have the user of User=".to_owned()
        }
        Some("Failed to determine group credentials: No such process") => {
            "the machine does not have the group of Group=".to_owned()
        }
        // the root directory that the unit sees
        Some(text) => text.replace("/run/systemd/unit-root/", "/"),
        None => text,
    }
}

/// Returns the entries after the last stop before `started_at`. The journal is read from the beginning
/// of that second, in which an update has often stopped the previous version.
fn without_previous_run(entries: &[Entry], started_at: SystemTime) -> &[Entry] {
    let is_earlier_stop = |entry: &Entry| {
        let sent_at = entry.sent_at.parse().map(Duration::from_micros);
        entry.id == STOPPED && sent_at.is_ok_and(|it| UNIX_EPOCH + it < started_at)
    };
    let stop = entries.iter().position(is_earlier_stop);
    stop.map_or(entries, |stop| &entries[..stop])
}

/// Returns the entries before the first restart. `entries` are sorted from new to old, so these are
/// at the end.
fn first_run(entries: &[Entry]) -> &[Entry] {
    let restart = entries.iter().rposition(|entry| entry.id == RESTARTED);
    restart.map_or(entries, |restart| &entries[restart + 1..])
}

fn message_text(message: &serde_json::Value) -> Option<String> {
    if let Some(text) = message.as_str() {
        return Some(text.to_owned());
    }
    let values = message.as_array()?.iter();
    let bytes: Option<Vec<u8>> = values
        .map(|value| value.as_u64()?.try_into().ok())
        .collect();
    Some(String::from_utf8_lossy(&bytes?).into_owned())
}

/// Removes terminal sequences (ECMA-48), such as colors.
fn without_sequences(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        if char == '\x1b' && chars.as_str().starts_with('[') {
            chars.next();
            chars.by_ref().find(|char| ('@'..='~').contains(char));
        } else {
            plain.push(char);
        }
    }
    plain
}

/// Replaces control characters, and shortens the text to [`MAX_LENGTH`].
fn to_single_line(text: &str) -> String {
    let line = text.replace(char::is_control, " ");
    let trimmed = line.trim();
    match trimmed.char_indices().nth(MAX_LENGTH) {
        Some((end, _)) => format!("{}...", &trimmed[..end]),
        None => trimmed.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const RUN: Subject = Subject::FailedRun(UNIX_EPOCH);
    const FAILED: &str = r#"{"PRIORITY":"4","MESSAGE_ID":"d9b373ed55a64feb8242e02dbe79a49c",
        "MESSAGE":"a.service: Failed with result 'exit-code'."}"#;
    const EXITED: &str = r#"{"PRIORITY":"5","MESSAGE_ID":"98e322203f7a4ed290d09fe03c09fe15",
        "MESSAGE":"a.service: Main process exited, code=exited, status=1/FAILURE"}"#;

    /// Returns the explanation that is chosen from these entries, given from new to old.
    fn explanation(subject: Subject, lines: &[&str]) -> Option<String> {
        explanation_with(false, subject, lines)
    }

    fn explanation_with(
        has_stop_commands: bool,
        subject: Subject,
        lines: &[&str],
    ) -> Option<String> {
        let entries: Vec<Entry> = lines
            .iter()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        let name = UnitName::parse("a.service").unwrap();
        choose_message(&name, subject, &entries, has_stop_commands)
    }

    #[test]
    fn last_message_of_a_program_explains_its_failure() {
        let last = r#"{"PRIORITY":"6","MESSAGE":"bind: Address already in use"}"#;
        let older = r#"{"PRIORITY":"3","MESSAGE":"more severe, but older"}"#;
        let line = explanation(RUN, &[FAILED, EXITED, last, older]);
        assert_eq!(line.as_deref(), Some("bind: Address already in use"));
    }

    #[test]
    fn commands_after_a_failure_do_not_explain_it() {
        let stopped = r#"{"_PID":"9","MESSAGE":"error: no lock to remove"}"#;
        let end = r#"{"_PID":"7","MESSAGE":"giving up"}"#;
        let start = r#"{"_PID":"7","MESSAGE":"no license"}"#;
        let explain = |lines: &[&str]| explanation_with(true, RUN, lines).unwrap();
        assert_eq!(explain(&[FAILED, stopped, EXITED, start]), "no license");
        // the last message of the process arrives late
        let late = [FAILED, stopped, end, EXITED, start];
        assert_eq!(explain(&late), "giving up");
        assert_eq!(
            explanation(RUN, &[FAILED, end, EXITED]).unwrap(),
            "giving up"
        );
        let check = r#"{"_PID":"1","PRIORITY":"5","MESSAGE_ID":"98e322203f7a4ed290d09fe03c09fe15","COMMAND":"ExecStartPre",
            "MESSAGE":"a.service: Control process exited, code=exited, status=1/FAILURE"}"#;
        assert_eq!(
            explain(&[FAILED, stopped, check]),
            "ExecStartPre= exited, code=exited, status=1/FAILURE"
        );
    }

    #[test]
    fn notes_of_systemd_do_not_explain_a_failure() {
        let triggering = r#"{"_PID":"1","PRIORITY":"6","MESSAGE":"a.service: Triggering OnFailure= dependencies."}"#;
        let unsafe_user = r#"{"_PID":"1","PRIORITY":"5","MESSAGE":"/a.service:2: Special user nobody configured"}"#;
        let last = r#"{"_PID":"7","PRIORITY":"6","MESSAGE":"no license"}"#;
        let line = explanation(RUN, &[triggering, FAILED, EXITED, last, unsafe_user]);
        assert_eq!(line.as_deref(), Some("no license"));
        let ignored = r#"{"_PID":"1","PRIORITY":"4","MESSAGE":"a.service: Failed to read pids.max attribute of root cgroup, ignoring: No such file or directory"}"#;
        let line = explanation(RUN, &[triggering, FAILED, EXITED, ignored, unsafe_user]);
        let status = "Main process exited, code=exited, status=1/FAILURE";
        assert_eq!(line.as_deref(), Some(status));
    }

    #[test]
    fn the_signal_explains_why_a_program_was_killed() {
        let killed = r#"{"_PID":"1","PRIORITY":"4","MESSAGE_ID":"98e322203f7a4ed290d09fe03c09fe15","COMMAND":"ExecStart",
            "MESSAGE":"a.service: Main process exited, code=killed, status=11/SEGV"}"#;
        let last = r#"{"_PID":"7","PRIORITY":"6","MESSAGE":"listening on port 80"}"#;
        let line = explanation(RUN, &[FAILED, killed, last]);
        let status = "Main process exited, code=killed, status=11/SEGV";
        assert_eq!(line.as_deref(), Some(status));
        let timeout = r#"{"_PID":"1","PRIORITY":"4","MESSAGE":"a.service: start operation timed out. Terminating."}"#;
        let line = explanation(RUN, &[FAILED, killed, timeout, last]);
        assert_eq!(
            line.as_deref(),
            Some("start operation timed out. Terminating.")
        );
    }

    #[test]
    fn the_cause_of_a_failed_start_is_named() {
        let step = |text: &str| {
            format!(
                r#"{{"_PID":"7","PRIORITY":"3","MESSAGE_ID":"641257651c1b4ec9a8624d7a40a9e1e7","MESSAGE":"a.service: {text}"}}"#
            )
        };
        let summary = step("Failed at step NAMESPACE spawning /bin/a: No such file or directory");
        for (cause, expected) in [
            (
                "Failed to set up mount namespacing: /run/systemd/unit-root/srv: No such file or directory",
                "Failed to set up mount namespacing: /srv: No such file or directory",
            ),
            (
                "Failed to determine user credentials: No such process",
                "the machine does not have the user of User=",
            ),
        ] {
            let line = explanation(RUN, &[FAILED, EXITED, &summary, &step(cause)]);
            assert_eq!(line.as_deref(), Some(expected));
        }
        let line = explanation(RUN, &[FAILED, EXITED, &summary]);
        let expected = "Failed at step NAMESPACE spawning /bin/a: No such file or directory";
        assert_eq!(line.as_deref(), Some(expected));
    }

    #[test]
    fn messages_after_a_restart_explain_nothing() {
        let restarted =
            r#"{"PRIORITY":"6","MESSAGE_ID":"5eb03494b6584870a536b337290809b3","MESSAGE":"x"}"#;
        let second_run = r#"{"PRIORITY":"6","MESSAGE":"listening on port 80"}"#;
        let first_run = r#"{"PRIORITY":"6","MESSAGE":"bad configuration"}"#;
        let entries = [
            second_run, restarted, second_run, restarted, FAILED, first_run,
        ];
        assert_eq!(
            explanation(RUN, &entries).as_deref(),
            Some("bad configuration")
        );
    }

    #[test]
    fn messages_of_the_previous_version_explain_nothing() {
        let stopped = r#"{"MESSAGE_ID":"9d1aaa27d60140bd96365438aad20286","MESSAGE":"Stopped a.service.",
            "_SOURCE_REALTIME_TIMESTAMP":"200000"}"#;
        let last = r#"{"PRIORITY":"6","MESSAGE":"shutting down"}"#;
        let started_at = |millis| Subject::FailedRun(UNIX_EPOCH + Duration::from_millis(millis));
        let line = explanation(started_at(300), &[FAILED, EXITED, stopped, last]);
        let status = "Main process exited, code=exited, status=1/FAILURE";
        assert_eq!(line.as_deref(), Some(status));
        // this stop has ended the failed run
        let line = explanation(started_at(100), &[stopped, FAILED, EXITED, last]);
        assert_eq!(line.as_deref(), Some("shutting down"));
    }

    #[test]
    fn exit_status_explains_the_failure_of_a_silent_program() {
        let line = explanation(RUN, &[FAILED, EXITED]);
        let status = "Main process exited, code=exited, status=1/FAILURE";
        assert_eq!(line.as_deref(), Some(status));
        assert_eq!(explanation(RUN, &[FAILED]), None);
    }

    #[test]
    fn missing_file_is_named() {
        let cause = r#"{"PRIORITY":"4",
            "MESSAGE":"a.service: Failed to load environment files: No such file or directory"}"#;
        let summary = r#"{"PRIORITY":"4",
            "MESSAGE":"a.service: Failed to run 'start' task: No such file or directory"}"#;
        let line = explanation(RUN, &[FAILED, summary, cause]);
        let expected = "Failed to load environment files: No such file or directory";
        assert_eq!(line.as_deref(), Some(expected));
        let line = explanation(RUN, &[FAILED, summary]);
        let expected = "Failed to run 'start' task: No such file or directory";
        assert_eq!(line.as_deref(), Some(expected));
    }

    #[test]
    fn most_severe_message_explains_a_rejected_file() {
        let warning =
            r#"{"PRIORITY":"4","MESSAGE":"/a.service:9: Unknown key name 'Foo', ignoring."}"#;
        let error =
            r#"{"PRIORITY":"3","MESSAGE":"/a.service:5: Neither a valid name nor a path: x"}"#;
        let line = explanation(Subject::RejectedFile, &[warning, error, warning]);
        let expected = "/a.service:5: Neither a valid name nor a path: x";
        assert_eq!(line.as_deref(), Some(expected));
    }

    #[test]
    fn messages_become_one_short_line() {
        let colored = r#"{"MESSAGE":"\u001b[1;31merror\u001b[0m: no\u0007 such\tfile\n"}"#;
        assert_eq!(
            explanation(RUN, &[colored]).unwrap(),
            "error: no  such file"
        );
        let not_utf8 = r#"{"MESSAGE":[111,255,107]}"#;
        assert_eq!(explanation(RUN, &[not_utf8]).unwrap(), "o\u{fffd}k");
        let omitted = r#"{"MESSAGE":null}"#;
        assert_eq!(explanation(RUN, &[omitted]), None);
        let long = to_single_line(&"é".repeat(1000));
        assert_eq!(long.chars().count(), MAX_LENGTH + 3);
    }
}
