//! Runs the command of a health check in its [service](super::check_service), never in fleetd.
//!
//! systemd connects the service to a socket of fleetd before it drops any rights. The service ends when
//! that connection does, so it does not outlive fleetd.
//!
//! One service runs many checks. For each, fleetd sends the line [`REQUEST`]. The service runs the
//! command, and answers with the output, the same text, and the exit status.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use agent_plan::Version;
use systemd::JobResult;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use unitfile::UnitName;

use super::limit::within;
use super::{Verdict, check_service};
use crate::agent::Agent;
use crate::failure::with_causes;
use crate::unit_context::read_drop_ins;
use crate::unit_files::exec;

/// The line that asks for a check. The service repeats it after the output, with the exit status.
const REQUEST: &str = "fleetd-end-of-check";
/// How much of the end of an output is kept.
const MAX_TAIL: usize = 4096;
/// How long systemd may take to start the service. The time limit of the check begins afterwards.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the service of a unit's check when it is needed.
pub(super) struct CommandRunner<'a> {
    agent: &'a Agent,
    version: &'a Version,
    /// The position of its `NameCheck=`; none for the health check.
    name_check: Option<usize>,
    /// The service, if it may be up.
    service: Option<UnitName>,
    socket: Option<PathBuf>,
    connection: Option<UnixStream>,
}

impl<'a> CommandRunner<'a> {
    pub(super) fn new(agent: &'a Agent, version: &'a Version, name_check: Option<usize>) -> Self {
        CommandRunner {
            agent,
            version,
            name_check,
            service: None,
            socket: None,
            connection: None,
        }
    }

    /// Runs the command once. One that takes longer than `limit` is killed, with all its processes.
    pub(super) async fn run(&mut self, command: &str, limit: Duration) -> Verdict {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self
                .start_in_time(command)
                .await
                .map_err(|error| format!("cannot run the command: {error}"))?,
        };
        let mut output = Vec::new();
        let Ok(answer) = within(limit, request(&mut connection, &mut output)).await else {
            self.close().await;
            let failure = format!("no result within {limit:?}");
            return Err(with_last_line(&failure, &output));
        };
        let Ok(status) = answer else {
            return Err(with_last_line("the command was killed", &output));
        };
        // only a service that has answered is kept for the next check
        self.connection = Some(connection);
        if status != 0 {
            return Err(with_last_line(&format!("exit status {status}"), &output));
        }
        Ok(())
    }

    async fn start_in_time(&mut self, command: &str) -> Result<UnixStream, String> {
        within(START_TIMEOUT, self.start(command))
            .await
            .map_err(|_| format!("systemd has not started it within {START_TIMEOUT:?}"))?
    }

    /// Stops the service, and removes its files.
    pub(super) async fn close(&mut self) {
        self.connection = None;
        if let Some(socket) = self.socket.take() {
            // ignore a failure: the next start removes the socket
            let _ = fs::remove_file(socket);
        }
        let Some(service) = &self.service else {
            return;
        };
        if let Ok(job) = self.agent.systemd.stop(service).await {
            job.result().await;
        }
        if let Err(error) = self.agent.files.remove_check_service(service) {
            tracing::warn!(%service, error = %with_causes(&error), "cannot remove unit file");
        }
        self.service = None;
    }

    async fn start(&mut self, command: &str) -> Result<UnixStream, String> {
        let (systemd, files) = (self.agent.systemd(), &self.agent.files);
        let unit = &self.version.spec.names.systemd;
        let service = match self.name_check {
            None => files.check_service_name(unit),
            // under this name, the guard and the next agent end it like any command in the unit
            Some(index) => UnitName::parse(&format!("{}name{index}-{unit}", exec::PREFIX)).ok(),
        };
        let service =
            service.ok_or_else(|| format!("the name fleet-health-{unit} is too long or in use"))?;
        // Stop the service first: an earlier agent may have left it, and systemd reads the file of
        // a stopped service again. `close` needs `self.service` and clears it, so it is set twice.
        self.service = Some(service.clone());
        self.close().await;
        self.service = Some(service.clone());

        let execution = systemd
            .execution(unit)
            .await
            .map_err(|error| with_causes(&error))?;
        let drop_ins = read_drop_ins(&execution.drop_ins)?;
        let unit_files = Vec::from_iter([&*self.version.file].into_iter().chain(&drop_ins));
        let socket = files
            .prepare_check_socket(&service)
            .map_err(|error| with_causes(&error))?;
        let cannot_listen = |error| format!("cannot listen at {}: {error}", socket.display());
        let listener = UnixListener::bind(&socket).map_err(cannot_listen)?;
        self.socket = Some(socket.clone());
        let text = check_service::text(unit, &unit_files, &execution, command, &socket);
        files
            .write_check_service(&service, &text)
            .map_err(|error| with_causes(&error))?;

        let started_at = SystemTime::now();
        let job = systemd
            .start(&service)
            .await
            .map_err(|error| with_causes(&error))?;
        if let JobResult::Failed(reason) = job.result().await {
            let line = systemd.explain_failure(&service, started_at).await;
            return Err(line.unwrap_or(reason));
        }
        let (connection, _) = listener.accept().await.map_err(cannot_listen)?;
        Ok(connection)
    }
}

/// Asks for a check. Returns its exit status, and leaves the end of its output in `output`.
async fn request(connection: &mut UnixStream, output: &mut Vec<u8>) -> io::Result<u8> {
    connection
        .write_all(format!("{REQUEST}\n").as_bytes())
        .await?;
    loop {
        output.drain(..output.len().saturating_sub(MAX_TAIL));
        output.reserve(MAX_TAIL);
        if connection.read_buf(output).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some((length, status)) = find_end(output) {
            output.truncate(length);
            return Ok(status);
        }
    }
}

/// Returns the length of the command's own output and its exit status, once both are complete.
fn find_end(output: &[u8]) -> Option<(usize, u8)> {
    let mut candidates = output.windows(REQUEST.len());
    let length = candidates.rposition(|text| text == REQUEST.as_bytes())?;
    let rest = String::from_utf8_lossy(&output[length + REQUEST.len()..]);
    Some((length, rest.split_once('\n')?.0.trim().parse().ok()?))
}

fn with_last_line(failure: &str, output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    match output.lines().rfind(|line| !line.trim().is_empty()) {
        Some(line) => format!("{failure}: {line}"),
        None => failure.to_owned(),
    }
}
