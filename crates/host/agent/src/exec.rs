//! Runs the commands of `fleetctl exec`, each in a service of its own: `fleet-exec-ID-UNIT`.
//!
//! | file | content |
//! |---|---|
//! | `service` | the unit file, which gives the command the context of its unit |
//! | `command` | starts the service, follows it and removes it |
//! | `streams` | the pipes or the terminal between fleetd and the command |
//! | `build` | builds an image, with the same frames |
//! | `relay` | passes the client's frames to the streams, and back |
//!
//! The service normally runs `fleetd run-task`, the *task*, which gets the command and its streams
//! through a socket. If the unit's sandbox prevents that, a second service, called *confined*, runs
//! the command through a shell instead.

mod build;
mod command;
mod relay;
mod service;
mod streams;

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::Arc;

use agent_plan::Version;
use api_types::v2::exec::{Frame, Start};
use futures_util::future::BoxFuture;
use model::Namespace;
use os::program::{Peer, TaskSocket};
use quadlet::{Quadlet, QuadletKind, SECRET_PREFIX};
use tokio::sync::mpsc::{Receiver, Sender};
use unitfile::{UnitFile, UnitName, UnitType};

use crate::agent::Agent;
use crate::failure::with_causes;
use crate::unit_context::read_drop_ins;
use crate::unit_files::exec::PREFIX;
use command::{Command, ServiceFile};
use service::{Origin, Service, Texts};
use streams::Streams;

const NO_CONTAINER: &str = "none of its containers is known to run; leave out --container";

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

    /// Starts the build of an image, with the cache of a namespace. It ends when `input` is closed.
    ///
    /// # Errors
    /// The machine lacks fleetctl or memory.
    fn build(
        &self,
        namespace: Option<&Namespace>,
        input: Receiver<Frame>,
        output: Sender<Frame>,
    ) -> Result<(), ExecError>;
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
            let name = |id: &str| {
                UnitName::parse(&format!("{id}-{unit}")).map_err(|error| ExecError::of(&error))
            };
            let (task, confined) = (name(&id)?, name(&format!("{id}c"))?);
            // a failure to bind is no error yet, because the confined service needs no socket
            let socket = TaskSocket::bind(&id, task.to_string(), Peer::AnyUser);
            let service = Service {
                unit: &version.spec.names.systemd,
                id: &id,
                start: &start,
                socket: socket.as_ref().map_or(Path::new(""), TaskSocket::path),
                stream_options: &ends.options,
            };
            let texts = self.service_texts(&service, &version).await?;
            let command = Command {
                words: service::words(&start),
                ends,
                socket,
                task: ServiceFile {
                    name: task,
                    text: texts.task,
                },
                confined: texts.confined.map(|text| ServiceFile {
                    name: confined,
                    text,
                }),
            };
            os::task::spawn(async move {
                let run = |killed| self.run_command(command, &version, killed);
                Box::pin(relay::relay(streams, input, output, run)).await;
            });
            Ok(())
        })
    }

    fn build(
        &self,
        namespace: Option<&Namespace>,
        input: Receiver<Frame>,
        output: Sender<Frame>,
    ) -> Result<(), ExecError> {
        let (streams, process) = build::start(namespace).map_err(|error| ExecError::of(&error))?;
        tracing::info!("building an image");
        os::task::spawn(relay::relay(streams, input, output, |killed| {
            build::wait(process, killed)
        }));
        Ok(())
    }
}

impl Agent {
    /// Returns the installed version of the service in which a command is to run. Fails for units
    /// that fleetd has not written, such as the machine's own.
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

    /// Returns the unit files for a command. In an ordinary service, the command runs on the
    /// machine, or with `--container` in the service's container. In a Quadlet, it runs in the
    /// running container, or in a new one if the unit is down or is a job.
    async fn service_texts(
        &self,
        service: &Service<'_>,
        version: &Version,
    ) -> Result<Texts, ExecError> {
        let execution = self.systemd.execution(service.unit).await;
        let execution = execution.map_err(|error| ExecError::of(&error))?;
        let drop_ins = read_drop_ins(&execution.drop_ins).map_err(ExecError)?;
        let origin = Origin {
            file: &version.file,
            drop_ins: &drop_ins,
            execution: &execution,
        };
        let Some(quadlet) = Quadlet::of(&version.file) else {
            if !service.start.container {
                return Ok(service.on_machine(&origin));
            }
            let containers = systemd::running_containers(service.unit.as_str());
            // the container of `ExecStart=` starts after those of `ExecStartPre=`
            let latest = containers
                .iter()
                .max_by_key(|(_, processes)| processes.iter().min());
            let (container, _) = latest.ok_or(ExecError(NO_CONTAINER.to_owned()))?;
            let (engine, name) = (&engine_path(container.engine.program())?, container.name());
            return Ok(service.in_container(engine, name, &origin));
        };
        if quadlet.kind() != QuadletKind::Container {
            let message = format!("{} is no container; name a .container", quadlet.name);
            return Err(ExecError(message));
        }
        if execution.main_pid != 0 && !quadlet.is_job() && !service.start.separate {
            let podman = format!(
                "{} {}",
                engine_path("podman")?,
                quadlet.values("GlobalArgs").join(" ")
            );
            return Ok(service.in_container(&podman, &quadlet.podman_name(), &origin));
        }
        let container = quadlet.for_command(service.id, &service.run_arguments());
        let generated = self.containers.service(service.unit, &container).await;
        let generated = generated.map_err(|failure| ExecError(failure.problem))?;
        // give the secrets other names: the unit may start meanwhile, and must keep its own secrets
        let generated = generated.replace(SECRET_PREFIX, &format!("{}-", service.id));
        let generated =
            UnitFile::parse(generated.as_bytes()).map_err(|error| ExecError::of(&error))?;
        let file = &generated;
        Ok(service.in_new_container(&Origin { file, ..origin }))
    }
}

/// Finds podman or Docker. The `PATH` of the unit may lack it.
fn engine_path(program: &str) -> Result<String, ExecError> {
    let path = os::program::find(program).map_err(|error| ExecError::of(&error))?;
    Ok(path.display().to_string())
}
