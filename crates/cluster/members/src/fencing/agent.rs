//! Runs a fence agent as Pacemaker does: without arguments, with its parameters on standard input.
//!
//! The agent is a child of fleetd, with the restrictions of `fleet.service`.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use model::MachineId;
use os::command;
use os::program::{Ended, NO_LIMIT, Run};
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::FenceError;
use super::parameters::Parameters;
use crate::ClusterHandle;

/// Maximum time to read the state of the power. Members wait 30 s for each other's answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(25);
/// The exit code with which `action=status` reports that the power is off.
const STATUS_OFF: i32 = 2;
/// The longest message of an agent in an event or a log line.
const MAX_MESSAGE_CHARS: usize = 300;
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The program that switches machines off.
pub struct FenceAgent {
    program: PathBuf,
    directory: PathBuf,
    /// Maximum time to switch a machine off.
    off_timeout: Duration,
    pub(super) cluster: Option<ClusterHandle>,
    /// Held while the agent reads a power state, so that clients cannot start many processes at
    /// once.
    status_turn: Mutex<()>,
}

/// The state of a machine's power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// The machine has power.
    On,
    /// The machine is off.
    Off,
}

impl FenceAgent {
    /// Describes an agent whose parameters are in `directory`. Without a `cluster`, the hostnames of
    /// lost machines are unknown.
    pub fn new(
        program: PathBuf,
        directory: PathBuf,
        off_timeout: Duration,
        cluster: Option<ClusterHandle>,
    ) -> Self {
        FenceAgent {
            program,
            directory,
            off_timeout,
            cluster,
            status_turn: Mutex::default(),
        }
    }

    /// Asks for the state of a machine's power, and changes nothing.
    ///
    /// # Errors
    /// The parameters are unusable, or the agent fails.
    #[boxed::future]
    pub async fn status(&self, machine: &MachineId) -> Result<Power, FenceError> {
        let _turn = self.status_turn.lock().await;
        match self.run(machine, "status", STATUS_TIMEOUT).await {
            Err(FenceError::Failed(status, _)) if status.code() == Some(STATUS_OFF) => {
                Ok(Power::Off)
            }
            result => result.map(|()| Power::On),
        }
    }

    /// Switches a machine off. Dropping the future kills the agent.
    pub(super) async fn power_off(&self, machine: &MachineId) -> Result<(), FenceError> {
        match self.run(machine, "off", self.off_timeout).await {
            Err(FenceError::TimedOut(limit)) => Err(FenceError::OffTimedOut(limit)),
            result => result,
        }
    }

    async fn run(
        &self,
        machine: &MachineId,
        action: &str,
        limit: Duration,
    ) -> Result<(), FenceError> {
        let parameters = Parameters::read(&self.directory, &self.names(machine)).await?;
        let Ended { status, errors, .. } = timeout(limit, self.execute(&parameters.input(action)))
            .await
            .map_err(|_| FenceError::TimedOut(limit))?
            .map_err(FenceError::NotRun)?;
        if status.success() {
            return Ok(());
        }
        let errors = parameters.redact(&errors);
        if errors.len() > MAX_MESSAGE_CHARS {
            tracing::warn!(%machine, action, errors, "complete error output of the fence agent");
        }
        Err(FenceError::Failed(status, tail(&errors)))
    }

    /// The ID of a machine, and its hostname if no other member has the same.
    fn names(&self, machine: &MachineId) -> Vec<String> {
        let mut names = vec![machine.to_string()];
        if let Some(cluster) = &self.cluster {
            let mut members = cluster.access_list.subscribe().borrow().members.clone();
            let hostname = members.remove(machine).map(|member| member.hostname);
            names.extend(
                hostname.filter(|name| members.values().all(|other| other.hostname != *name)),
            );
        }
        names
    }

    /// Runs the agent with `input`. Dropping the future kills the agent and its children, so that
    /// none of them can switch a machine off later.
    async fn execute(&self, input: &str) -> io::Result<Ended> {
        let mut command = command!(&self.program);
        // clear the environment, which may contain the password of etcd
        command.env_clear().env("PATH", PATH);
        let mut agent = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .start()?;
        if let Some(mut stream) = agent.input.take() {
            // ignore a failed write: an agent that ends without reading reports the reason itself
            _ = stream.write_all(input.as_bytes()).await;
        }
        // set no limit here: the caller's limit covers both the input and this wait
        agent.wait(NO_LIMIT).await
    }
}

/// The end of an output, in one line and without control characters.
fn tail(output: &str) -> String {
    let words = output.split(|c: char| c.is_whitespace() || c.is_control());
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    match line.char_indices().nth_back(MAX_MESSAGE_CHARS) {
        Some((start, _)) => format!("...{}", &line[start..]),
        None if line.is_empty() => "no message".to_owned(),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn an_agent_is_killed_after_the_configured_time() {
        let directory = tempfile::tempdir().unwrap();
        // the shell runs its standard input: two assignments, the second one for a command
        let file = tempfile::NamedTempFile::new_in(&directory).unwrap();
        std::fs::write(&file, "plug=1 sleep 60").unwrap();
        file.persist(directory.path().join("m2.conf")).unwrap();
        let limit = Duration::from_millis(50);
        let agent = FenceAgent::new("/bin/sh".into(), directory.path().into(), limit, None);
        let error = agent.power_off(&MachineId::parse("m2").unwrap()).await;
        let message = error.unwrap_err().to_string();
        assert!(
            message.contains("within 50ms") && message.contains("fence_timeout"),
            "{message}"
        );
    }
}
