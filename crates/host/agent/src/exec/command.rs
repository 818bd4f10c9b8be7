//! Starts the service of a command, follows it to its end, and removes it.
//!
//! A command of `fleetctl exec` runs in a service with `Type=oneshot` and `RemainAfterExit=yes`.
//! The start job of that service lasts as long as the command, and succeeds with any exit code. An
//! *active* service therefore means that the command has ended.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use agent_plan::{Version, volume_wait};
use api_types::v2::exec::Frame;
use model::ActiveState;
use os::program::TaskSocket;
use systemd::{Job, JobResult, SystemdError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use unitfile::UnitName;

use super::relay::Killed;
use super::streams::CommandEnds;
use crate::agent::Agent;
use crate::failure::with_causes;
use crate::unit_files::exec::{remove_service, service_path};

/// The exit codes with which systemd ends a process that it cannot set up; see systemd.exec(5).
const SETUP_FAILURES: std::ops::RangeInclusive<u8> = 200..=245;

/// How often to ask systemd after the connection to it was lost.
const POLL_PAUSE: Duration = Duration::from_millis(200);

/// How long a command waits for the volumes of its unit to arrive.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(10);

/// A command that is ready to run.
pub(super) struct Command {
    pub(super) words: Vec<String>,
    pub(super) ends: CommandEnds,
    /// Passes the command to `task`. It is an error if fleetd runs as an ordinary user, who cannot
    /// create the socket.
    pub(super) socket: io::Result<TaskSocket>,
    /// Runs fleetd's program, which gets the command through `socket` and executes it.
    pub(super) task: ServiceFile,
    /// The fallback for a sandbox that hides that program or forbids sockets.
    pub(super) confined: Option<ServiceFile>,
}

pub(super) struct ServiceFile {
    pub(super) name: UnitName,
    pub(super) text: String,
}

/// How a service has ended.
enum End {
    Exit(u8),
    /// The exit code is one of the [`SETUP_FAILURES`], and the journal has this line about it. The
    /// command itself may also have exited with such a code.
    NotSetUp(u8, String),
    Failed(String),
    /// Its client, its unit or the machine has ended it.
    Interrupted(&'static str),
}

impl Agent {
    /// Waits until the machine holds the volumes of a unit, and registers a command in it. The
    /// returned *admission* changes when the command must end, because the unit is losing its claim
    /// or a volume. That release waits until the admission is dropped.
    async fn admit(&self, unit: &Arc<Version>) -> Result<watch::Receiver<()>, String> {
        let mut access = self.volumes.access.subscribe();
        let granted = access.wait_for(|all| volume_wait(all, &unit.spec).is_none());
        let _ = timeout(VOLUME_TIMEOUT, granted).await;
        // Register the command before checking the access. When a volume leaves, the access ends
        // first and the registered commands afterwards, so this command is either refused or ended.
        let admission = self.fence.commands.add(unit);
        let wait = volume_wait(&access.borrow(), &unit.spec);
        wait.map_or(Ok(admission), |wait| {
            Err(format!("{wait}; try again when the unit runs"))
        })
    }

    /// Runs a command until none of its processes is left. Returns the last frame for the client:
    /// the exit status, or a failure.
    pub(super) async fn run_command(
        &self,
        command: Command,
        unit: &Arc<Version>,
        killed: Killed,
    ) -> Frame {
        let mut admission = match self.admit(unit).await {
            Ok(admission) => admission,
            Err(reason) => return Frame::Failure(reason),
        };
        // borrow the admission, because it must last until the service has stopped
        let mut interruption = pin!(async {
            tokio::select! {
                _ = killed => "the command was ended",
                _ = admission.changed() => "the command was ended, because its unit has stopped or its data is leaving",
            }
        });
        let mut handed_over = Err(io::Error::other("its task has not connected to fleetd"));
        // pass the command to the task while its service runs; only the service's end ends the wait
        let hand_over = async {
            let attempt = async {
                command
                    .socket?
                    .hand_over(command.words, command.ends.duplicate()?)
                    .await
            };
            handed_over = attempt.await;
            std::future::pending().await
        };
        let end = tokio::select! {
            end = self.run_service(&command.task, interruption.as_mut()) => end,
            never = hand_over => never,
        };
        let end = match (end, handed_over, &command.confined) {
            // the task got the command, so the exit code comes from the command, not from systemd
            (End::NotSetUp(status, _), Ok(()), _) => End::Exit(status),
            // the task never got the command, so the fallback does not run it a second time
            (End::Exit(_) | End::NotSetUp(..) | End::Failed(_), Err(_), Some(confined)) => {
                self.run_service(confined, interruption).await
            }
            (End::Exit(_), Err(error), None) => {
                End::Failed(format!("the command has not run: {error}"))
            }
            (end, ..) => end,
        };
        match end {
            End::Exit(status) => Frame::Exit(status),
            End::Failed(reason) | End::NotSetUp(_, reason) => Frame::Failure(reason),
            End::Interrupted(reason) => Frame::Failure(reason.to_owned()),
        }
    }

    async fn run_service(
        &self,
        file: &ServiceFile,
        interruption: Pin<&mut impl Future<Output = &'static str>>,
    ) -> End {
        let (service, started_at) = (&file.name, SystemTime::now());
        if let Err(error) = fs::write(service_path(&self.files, service), &file.text) {
            return End::Failed(format!("cannot write {service}: {error}"));
        }
        // never cancel this call: the stop must reach systemd after the start
        let end = match self.systemd.start(service).await {
            Ok(job) => tokio::select! {
                result = self.follow(service, job) => self.end_of(service, result, started_at).await,
                reason = interruption => End::Interrupted(reason),
            },
            Err(error) => End::Failed(with_causes(&error)),
        };
        // retry until the command has stopped, or it would take the closed input for complete
        while !self.try_stop(service).await {
            sleep(POLL_PAUSE).await;
        }
        remove_service(&self.files, service);
        end
    }

    /// Stops a service. Returns false if the connection to systemd has failed, so that the stop
    /// must be repeated.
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

    async fn end_of(&self, service: &UnitName, result: JobResult, started_at: SystemTime) -> End {
        let explanation = || self.systemd.explain_failure(service, started_at);
        match result {
            JobResult::Done => {}
            JobResult::Failed(reason) => return End::Failed(explanation().await.unwrap_or(reason)),
            JobResult::Lost | JobResult::Canceled | JobResult::Skipped => {
                return End::Interrupted("the command was stopped on its machine");
            }
        }
        let status = match self.systemd.exit_status(service).await {
            Ok(Some(status)) => status,
            Ok(None) => return End::Failed("systemd has not run the command".to_owned()),
            Err(error) => return End::Failed(with_causes(&error)),
        };
        if SETUP_FAILURES.contains(&status)
            && let Some(line) = explanation().await
        {
            return End::NotSetUp(status, line);
        }
        End::Exit(status)
    }
}
