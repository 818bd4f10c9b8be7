//! Runs the commands of `fleetctl exec`, each in a service of its own: `fleet-exec-ID-UNIT`.
//!
//! | file | content |
//! |---|---|
//! | `service` | the unit file, which gives the command the context of its unit |
//! | `streams` | the pipes or the terminal between fleetd and the command |
//! | `relay` | passes the client's frames to the streams, and back |

mod relay;
mod service;
mod streams;

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use agent_plan::{Version, volume_wait};
use api_types::v2::exec::{Frame, Start};
use futures_util::future::BoxFuture;
use model::ActiveState;
use quadlet::{Quadlet, QuadletKind, SECRET_PREFIX, containers_of};
use systemd::{Job, JobResult, SystemdError};
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use unitfile::{UnitFile, UnitName, UnitType};

use crate::agent::Agent;
use crate::failure::with_causes;
use crate::unit_context::read_drop_ins;
use crate::unit_files::exec::{PREFIX, remove_service, service_path};
use service::Service;
use streams::{CommandEnds, Streams};

/// The exit codes with which systemd ends a process that it cannot set up; see systemd.exec(5).
const SETUP_FAILURES: std::ops::RangeInclusive<u8> = 200..=245;

/// How often to ask systemd after the connection to it was lost.
const POLL_PAUSE: Duration = Duration::from_millis(200);

/// How long a command waits for the volumes of its unit to arrive.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(10);

const NO_CONTAINER: &str =
    "its ExecStart= has no \"docker run --name NAME\"; leave out --container";

/// Why a command cannot be run.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ExecError(String);

impl ExecError {
    fn of(error: &(impl std::error::Error + 'static)) -> Self {
        ExecError(with_causes(error))
    }
}

/// Runs commands as the units of this machine run.
pub trait Executor: Send + Sync {
    /// Prepares a command, and runs it in the background. It is killed when `input` is closed.
    fn exec(
        self: Arc<Self>,
        unit: UnitName,
        start: Start,
        input: Receiver<Frame>,
        output: Sender<Frame>,
    ) -> BoxFuture<'static, Result<(), ExecError>>;
}

impl Executor for Agent {
    fn exec(
        self: Arc<Self>,
        unit: UnitName,
        start: Start,
        input: Receiver<Frame>,
        output: Sender<Frame>,
    ) -> BoxFuture<'static, Result<(), ExecError>> {
        Box::pin(async move {
            let version = self.version_to_enter(&unit)?;
            let opened = Streams::open(start.terminal.as_ref());
            let (streams, ends) = opened.map_err(|error| ExecError::of(&error))?;
            let id = format!("{PREFIX}{:08x}", RandomState::new().hash_one(()) >> 32);
            // prepend the ID, so that `%i` and `%j` expand as they do in the unit
            let name =
                UnitName::parse(&format!("{id}-{unit}")).map_err(|error| ExecError::of(&error))?;
            let service = Service {
                unit: &version.spec.names.systemd,
                id: &id,
                start: &start,
                stream_options: &ends.options,
            };
            let text = self.service_text(&service, &version).await?;
            fs::write(service_path(&self.files, &name), text)
                .map_err(|error| ExecError::of(&error))?;
            tokio::spawn(async move {
                let run = |killed| self.run_service(&name, &version, ends, killed);
                Box::pin(relay::relay(streams, input, output, run)).await;
            });
            Ok(())
        })
    }
}

impl Agent {
    /// The machine's own units cannot be entered.
    fn version_to_enter(&self, unit: &UnitName) -> Result<Arc<Version>, ExecError> {
        if unit.unit_type() != UnitType::Service {
            return Err(ExecError("only a service runs commands".to_owned()));
        }
        let found = self.files.is_managed(unit).then(|| self.files.find(unit));
        let version = found
            .flatten()
            .and_then(|found| found.file.version().cloned());
        let missing = "the machine does not have its files yet; \"fleetctl why\" says why";
        version.ok_or_else(|| ExecError(missing.to_owned()))
    }

    async fn service_text(
        &self,
        service: &Service<'_>,
        version: &Version,
    ) -> Result<String, ExecError> {
        let execution = self.systemd.execution(service.unit).await;
        let execution = execution.map_err(|error| ExecError::of(&error))?;
        let drop_ins = read_drop_ins(&execution.drop_ins).map_err(ExecError)?;
        let Some(quadlet) = Quadlet::of(&version.file) else {
            let files = Vec::from_iter([&*version.file].into_iter().chain(&drop_ins));
            if !service.start.container {
                return Ok(service.on_machine(&files, &execution));
            }
            let containers = containers_of(service.unit, &version.file);
            let container = containers
                .first()
                .ok_or(ExecError(NO_CONTAINER.to_owned()))?;
            let (engine, name) = (container.engine.program(), container.name());
            return Ok(service.in_container(engine, name, &files, &execution));
        };
        if quadlet.kind() != QuadletKind::Container {
            let message = format!("{} is no container; name a .container", quadlet.name);
            return Err(ExecError(message));
        }
        if execution.main_pid != 0 && !quadlet.is_job() {
            let files = Vec::from_iter([&*version.file].into_iter().chain(&drop_ins));
            let podman = format!("podman {}", quadlet.values("GlobalArgs").join(" "));
            return Ok(service.in_container(&podman, &quadlet.podman_name(), &files, &execution));
        }
        let container = quadlet.for_command(service.id, &service.run_arguments());
        let generated = self.containers.service(service.unit, &container).await;
        let generated = generated.map_err(|failure| ExecError(failure.problem))?;
        // give the secrets other names: the unit may start meanwhile, and must keep its own secrets
        let generated = generated.replace(SECRET_PREFIX, &format!("{}-", service.id));
        let generated =
            UnitFile::parse(generated.as_bytes()).map_err(|error| ExecError::of(&error))?;
        let files = Vec::from_iter([&generated].into_iter().chain(&drop_ins));
        Ok(service.in_new_container(&files, &execution))
    }

    /// Waits until the machine holds the volumes of a unit, and registers a command in it.
    async fn admit(&self, unit: &Arc<Version>) -> Result<watch::Receiver<()>, String> {
        let mut access = self.volumes.access.subscribe();
        let granted = access.wait_for(|all| volume_wait(all, &unit.spec).is_none());
        let _ = timeout(VOLUME_TIMEOUT, granted).await;
        // register the command before checking the access: a keeper withdraws the access before it
        // ends the commands, so none can slip through
        let admission = self.fence.commands.add(unit);
        let wait = volume_wait(&access.borrow(), &unit.spec);
        wait.map_or(Ok(admission), |wait| {
            Err(format!("{wait}; try again when the unit runs"))
        })
    }

    /// Returns the last frame, when no process of the service is left.
    async fn run_service(
        &self,
        service: &UnitName,
        unit: &Arc<Version>,
        ends: CommandEnds,
        killed: relay::Killed,
    ) -> Frame {
        let mut admission = match self.admit(unit).await {
            Ok(admission) => admission,
            Err(reason) => {
                remove_service(&self.files, service);
                return Frame::Failure(reason);
            }
        };
        let started_at = SystemTime::now();
        // never cancel this call: the stop must reach systemd after the start
        let result = match self.systemd.start(service).await {
            Ok(job) => tokio::select! {
                result = self.follow(service, job) => self.result_of(service, result, started_at).await,
                _ = killed => Err("the command was ended".to_owned()),
                _ = admission.changed() => Err("the command was ended, because its unit has stopped or its data is leaving".to_owned()),
            },
            Err(error) => Err(with_causes(&error)),
        };
        // retry until the command has stopped, or it would take the closed input for complete
        while !self.try_stop(service).await {
            sleep(POLL_PAUSE).await;
        }
        remove_service(&self.files, service);
        drop(ends);
        result.map_or_else(Frame::Failure, Frame::Exit)
    }

    /// Returns whether systemd has given its last answer.
    async fn try_stop(&self, service: &UnitName) -> bool {
        match self.systemd.stop(service).await {
            Ok(job) => job.result().await != JobResult::Lost,
            Err(error) => !matches!(error, SystemdError::Unreachable { .. }),
        }
    }

    /// Waits for the end of the command, even if systemd leaves the bus meanwhile, as in an upgrade.
    async fn follow(&self, service: &UnitName, job: Job) -> JobResult {
        let mut result = job.result().await;
        while result == JobResult::Lost {
            sleep(POLL_PAUSE).await;
            let status = self
                .systemd
                .status(std::slice::from_ref(service))
                .await
                .unwrap_or_default();
            result = match status
                .get(service)
                .filter(|status| !status.starting)
                .map(model::Status::active_state)
            {
                Some(ActiveState::Active) => JobResult::Done,
                Some(ActiveState::Failed) => JobResult::Failed("failed".to_owned()),
                Some(ActiveState::Inactive) => JobResult::Canceled,
                _ => JobResult::Lost,
            };
        }
        result
    }

    async fn result_of(
        &self,
        service: &UnitName,
        result: JobResult,
        started_at: SystemTime,
    ) -> Result<u8, String> {
        let explanation = || self.systemd.explain_failure(service, started_at);
        match result {
            JobResult::Done => {}
            JobResult::Failed(reason) => return Err(explanation().await.unwrap_or(reason)),
            JobResult::Lost | JobResult::Canceled | JobResult::Skipped => {
                return Err("the command was stopped on its machine".to_owned());
            }
        }
        let status = self.systemd.exit_status(service).await;
        let status = status.map_err(|error| with_causes(&error))?;
        let status = status.ok_or("systemd has not run the command")?;
        if SETUP_FAILURES.contains(&status)
            && let Some(line) = explanation().await.filter(|line| line.contains("Failed "))
        {
            return Err(line);
        }
        Ok(status)
    }
}
