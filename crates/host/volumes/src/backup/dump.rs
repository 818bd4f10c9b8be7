//! Stores the output of `VolumeDump=`, which runs as `fleetctl exec` would run it.

use anyhow::{Context, Result, anyhow, bail};
use api_types::v2::exec::{Frame, Start};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use unitfile::UnitName;

use crate::Volumes;
use crate::task::{Report, Repository, ResticTask, Task};

/// Runs `$0` so that a failure anywhere in a pipeline counts, as in `pg_dump | gzip`. Debian's sh cannot.
const STRICT_SHELL: &str = r#"command -v bash >/dev/null && exec bash -eo pipefail -c "$0"; (set -o pipefail) 2>/dev/null && set -o pipefail; set -e; eval "$0""#;

impl Volumes {
    pub(super) async fn store_dump(
        &self,
        unit: &UnitName,
        command: &str,
        repository: &Repository,
    ) -> Result<Vec<Report>> {
        let mut restic = Task::Restic(repository.clone(), ResticTask::StoreDump)
            .start()
            .await?;
        let mut to_restic = restic.input.take().context("no pipe")?;
        let command = Vec::from(["/bin/sh", "-c", STRICT_SHELL, command].map(str::to_owned));
        let ((input, received), (sent, mut output)) = (mpsc::channel(1), mpsc::channel(4));
        let start = Start {
            command,
            terminal: None,
        };
        self.executor
            .clone()
            .exec(unit.clone(), start, received, sent)
            .await?;
        // the end of its input; without the sender, the command would be killed
        input.send(Frame::Input(Vec::new())).await.ok();
        let (mut last_message, mut is_empty) = (String::new(), true);
        let problem = loop {
            match output
                .recv()
                .await
                .ok_or_else(|| anyhow!("VolumeDump= has ended"))?
            {
                Frame::Output(bytes) => {
                    is_empty = false;
                    if to_restic.write_all(&bytes).await.is_err() {
                        restic.reports().await?;
                        bail!("restic has ended");
                    }
                }
                Frame::ErrorOutput(bytes) => {
                    let text = String::from_utf8_lossy(&bytes);
                    last_message = text
                        .trim()
                        .lines()
                        .last()
                        .unwrap_or_default()
                        .chars()
                        .take(200)
                        .collect();
                }
                Frame::Exit(0) if is_empty => break "has printed nothing".to_owned(),
                Frame::Exit(0) => {
                    drop(to_restic);
                    return restic.reports().await;
                }
                Frame::Exit(status) => break format!("has exited with {status}: {last_message}"),
                Frame::Failure(problem) => break format!("has failed: {problem}"),
                _ => {}
            }
        };
        bail!("VolumeDump= {}", problem.replace(char::is_control, " "))
    }
}
