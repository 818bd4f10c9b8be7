//! Starts a [task](crate::task) as a service of systemd, and reads what it prints.

use std::process::Stdio;

use anyhow::{Context, Result, anyhow, bail};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio_util::task::AbortOnDropHandle;

use crate::task::{Report, ResticTask, Task};

/// A task must also start while the machine shuts down. restic removes its locks only after SIGINT.
const PROPERTIES: [&str; 5] = [
    "DefaultDependencies=no",
    "KillSignal=SIGINT",
    "TimeoutStopSec=10",
    "LogLevelMax=warning",
    "Nice=5",
];

/// The most that is kept of a task's messages.
const MAX_MESSAGE_BYTES: u64 = 4096;

/// A task that runs. It ends when its input is dropped.
pub(crate) struct Running {
    pub(crate) input: Option<ChildStdin>,
    pub(crate) output: BufReader<ChildStdout>,
    child: Child,
    messages: AbortOnDropHandle<String>,
}

impl Task {
    pub(crate) async fn start(&self) -> Result<Running> {
        let program = agent::own_program();
        let mut command = Command::new("systemd-run");
        command.args([
            "--pipe",
            "--wait",
            "--collect",
            "--quiet",
            "--description=fleet: work on a volume",
        ]);
        command.arg(format!("--unit=fleet-volume-{}", crate::random_text(4)?));
        command.args(PROPERTIES.map(|it| format!("--property={it}")));
        if matches!(self, Task::Restic(..)) {
            let program = unitfile::quote_argument(&program.to_string_lossy());
            command.arg(format!("--property=ExecStopPost={program} volume thaw"));
        }
        if matches!(self, Task::Restic(_, ResticTask::Store(..))) {
            command.arg("--property=PrivateMounts=yes");
        }
        command
            .arg(program)
            .args(["volume", "task"])
            .kill_on_drop(true);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot run systemd-run")?;
        let (Some(mut input), Some(output), Some(mut errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            bail!("systemd-run has no pipes");
        };
        let messages = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut bytes = Vec::new();
            // the exit code says whether the task has failed
            let _ = (&mut errors)
                .take(MAX_MESSAGE_BYTES)
                .read_to_end(&mut bytes)
                .await;
            let _ = tokio::io::copy(&mut errors, &mut tokio::io::sink()).await;
            String::from_utf8_lossy(&bytes).into_owned()
        }));
        let line = serde_json::to_string(self)? + "\n";
        // if the task has not started, its messages say why
        let _ = input.write_all(line.as_bytes()).await;
        let output = BufReader::with_capacity(64 << 10, output);
        Ok(Running {
            input: Some(input),
            output,
            child,
            messages,
        })
    }

    /// Runs the task to its end, and returns its reports.
    pub(crate) async fn run(&self) -> Result<Vec<Report>> {
        self.start().await?.reports().await
    }

    /// Starts a task that serves a session, and waits until it has accepted it.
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
        let status = self.child.wait().await?;
        if status.success() {
            return Ok(());
        }
        let messages = (&mut self.messages).await.unwrap_or_default();
        match Vec::from_iter(messages.split_whitespace()).join(" ") {
            text if text.is_empty() => bail!("the task has ended: {status}"),
            text => Err(anyhow!(text.replace(char::is_control, " "))),
        }
    }
}
