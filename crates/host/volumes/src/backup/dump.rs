//! Stores the output of `VolumeDump=`, which runs as `fleetctl exec` would run it.

use anyhow::{Context, Result, anyhow, bail};
use api_types::v2::exec::{Frame, Start};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use unitfile::UnitName;
use volume_plan::backups::Position;

use crate::Volumes;
use crate::task::{Report, Repository, ResticTask};

/// Runs `$0` so that a failure anywhere in a pipeline fails the command, as in `pg_dump | gzip`. It
/// prefers bash, because Debian's sh may lack `pipefail`.
const STRICT_SHELL: &str = r#"command -v bash >/dev/null && exec bash -eo pipefail -c "$0"; (set -o pipefail) 2>/dev/null && set -o pipefail; set -e; eval "$0""#;

/// Runs the script `$0` with `$1`, and prints `$2` after its success. systemd counts an end by SIGTERM or
/// SIGPIPE as a success, so only that trailer shows that a dump is whole.
const WITH_TRAILER: &str = r#"/bin/sh -c "$0" "$1" && printf %s "$2""#;

impl Volumes {
    /// Runs the dump command, and returns the ID of the snapshot that has its whole output.
    pub(super) async fn store_dump(
        &self,
        unit: &UnitName,
        command: &str,
        repository: &Repository,
        position: &Position,
    ) -> Result<String> {
        let mut restic = repository
            .task(ResticTask::StoreDump(position.clone()))
            .start()
            .await?;
        let mut to_restic = restic.input.take().context("no pipe")?;
        let trailer = crate::random_text(16)?;
        let (to_command, command_input) = mpsc::channel(1);
        let (command_output, mut from_command) = mpsc::channel(4);
        let start = Start {
            command: command_line(command, &trailer),
            ..Start::default()
        };
        self.executor
            .clone()
            .exec(unit.clone(), start, command_input, command_output)
            .await?;
        // close the command's input with an empty frame; dropping the sender would kill the command
        to_command.send(Frame::Input(Vec::new())).await.ok();
        let (mut last_message, mut is_empty) = (String::new(), true);
        // the last bytes are held back from restic, because they may be the trailer
        let mut held = Vec::new();
        let problem = loop {
            let frame = tokio::select! {
                frame = from_command.recv() => frame.context("VolumeDump= was cut off")?,
                // early output means that restic has failed: the task prints nothing before the end
                // of its input
                _ = restic.output.fill_buf() => {
                    restic.reports().await?;
                    bail!("restic has ended");
                }
            };
            match frame {
                Frame::Output(bytes) => {
                    held.extend(bytes);
                    let bytes = take_all_but_last(&mut held, trailer.len());
                    is_empty &= bytes.is_empty();
                    if to_restic.write_all(&bytes).await.is_err() {
                        restic.reports().await?;
                        bail!("restic has ended");
                    }
                }
                Frame::ErrorOutput(bytes) => last_message = last_line(&bytes),
                Frame::Exit(0) if held != trailer.as_bytes() => break "was cut off".to_owned(),
                Frame::Exit(0) if is_empty => break "has printed nothing".to_owned(),
                Frame::Exit(0) => {
                    drop(to_restic);
                    return match restic.reports().await?.pop() {
                        Some(Report::Stored(id)) => Ok(id),
                        _ => Err(anyhow!("restic has stored no snapshot")),
                    };
                }
                Frame::Exit(status) => break format!("has exited with {status}: {last_message}"),
                Frame::Failure(problem) => break format!("has failed: {problem}"),
                _ => {}
            }
        };
        bail!("VolumeDump= {}", problem.replace(char::is_control, " "))
    }
}

/// The arguments that run `command` in a strict shell, and print `trailer` after its success.
fn command_line(command: &str, trailer: &str) -> Vec<String> {
    let words = [
        "/bin/sh",
        "-c",
        WITH_TRAILER,
        STRICT_SHELL,
        command,
        trailer,
    ];
    Vec::from(words.map(str::to_owned))
}

/// Leaves the last `count` bytes in `buffer`, and returns the bytes before them.
fn take_all_but_last(buffer: &mut Vec<u8>, count: usize) -> Vec<u8> {
    let last = buffer.split_off(buffer.len().saturating_sub(count));
    std::mem::replace(buffer, last)
}

/// The last line of an output, shortened for a message.
fn last_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let line = text.trim().lines().last().unwrap_or_default();
    line.chars().take(200).collect()
}
