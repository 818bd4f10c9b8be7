//! Starts a [task](crate::task) as a service of systemd, and reads what it prints.

use anyhow::{Context, Result, bail};
use os::program::{self, NO_LIMIT, Process, own_program};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};

use crate::task::{Report, ResticTask, Task};

/// The properties of a task's service. A task must also start while the machine shuts down. restic
/// removes its locks only after SIGINT.
const PROPERTIES: [&str; 6] = [
    "DefaultDependencies=no",
    "IgnoreOnIsolate=yes",
    "KillSignal=SIGINT",
    "TimeoutStopSec=10",
    "LogLevelMax=warning",
    "Nice=5",
];

/// Records and events get this much of the messages of a task; the log has the rest.
const MAX_MESSAGE_CHARS: usize = 1000;

/// A task that runs. It ends when its input is dropped.
pub(crate) struct Running {
    pub(crate) input: Option<ChildStdin>,
    pub(crate) output: BufReader<ChildStdout>,
    process: Process,
}

impl Task {
    /// Starts `fleetd volume task`, and sends it the task as one line of JSON.
    pub(crate) async fn start(&self) -> Result<Running> {
        let program = own_program().display().to_string();
        let mut task = program::Task::new("fleet: work on a volume", &[&program, "volume", "task"])
            .named("fleet-volume")
            .properties(PROPERTIES)
            .with_input();
        // a backup freezes units, which must continue even if the task is killed
        if matches!(self, Task::Restic(..)) {
            let program = unitfile::quote_argument(&program);
            task = task.properties([format!("ExecStopPost={program} volume thaw")]);
        }
        // a backup mounts a snapshot or a copy over the volume's path, which only restic may see
        if matches!(self, Task::Restic(_, ResticTask::Store(..))) {
            task = task.properties(["PrivateMounts=yes"]);
        }
        let mut process = task.start()?;
        let mut input = process.input.take().context("no pipe")?;
        let line = serde_json::to_string(self)? + "\n";
        // ignore a failed write: if the task has not started, its messages say why
        let _ = input.write_all(line.as_bytes()).await;
        Ok(Running {
            input: Some(input),
            output: BufReader::with_capacity(64 << 10, process.take_output()?),
            process,
        })
    }

    /// Runs the task to its end, and returns its reports.
    pub(crate) async fn run(&self) -> Result<Vec<Report>> {
        self.start().await?.reports().await
    }

    /// Starts a task that serves a session, which is a connection from a task on another machine.
    /// Waits for the one byte with which the task accepts it.
    pub(crate) async fn serve(&self) -> Result<Running> {
        let mut running = self.start().await?;
        if running.output.read_u8().await.is_err() {
            running.finish().await?;
            bail!("the task has ended");
        }
        Ok(running)
    }
}

impl Running {
    /// Waits for the next report; none after the task has succeeded.
    pub(crate) async fn next_report(&mut self) -> Result<Option<Report>> {
        let mut line = String::new();
        if self.output.read_line(&mut line).await? == 0 {
            return self.finish().await.map(|()| None);
        }
        Ok(Some(
            serde_json::from_str(&line).context("malformed report")?,
        ))
    }

    /// Waits for the end, and returns the remaining reports.
    pub(crate) async fn reports(&mut self) -> Result<Vec<Report>> {
        let mut all = Vec::new();
        while let Some(report) = self.next_report().await? {
            all.push(report);
        }
        Ok(all)
    }

    /// Waits for the end, after all output was read.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        let ended = self.process.wait(NO_LIMIT).await?;
        let errors = ended.message();
        match errors.char_indices().nth(MAX_MESSAGE_CHARS) {
            _ if ended.status.success() => Ok(()),
            None if errors.is_empty() => bail!("the task has ended: {}", ended.status),
            None => bail!(errors),
            Some((end, _)) => {
                tracing::warn!(errors, "a task on a volume has failed");
                bail!("{}...; the log of fleetd has the rest", &errors[..end])
            }
        }
    }
}
