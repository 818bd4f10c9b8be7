//! Records backups, restores and adoptions as operations, and carries out this machine's steps of them.
//!
//! An *operation* is a record with steps, which `fleetctl operations` shows. A restore has three.
//! This machine fetches the backup (`Fetch`). The leader begins `Replace` when the unit may stop,
//! and this machine replaces the data. The leader then waits for the unit to run (`AwaitReady`).
//! Once `Replace` has begun, a cancellation no longer interrupts the work.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use api_types::v2::VolumeAction;
use model::event::MAX_REASON_LENGTH;
use model::operation::{Action, Kind, Operation, Step};
use model::{MachineId, Phase};
use records::{RecordKind, Registry};
use tokio::time::{sleep, timeout};

use crate::progress::ProgressSender;
use crate::unix_time;

/// The pause before the next attempt to reach the store.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// How long the leader may take to place a unit beside its new data.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(15);

/// How long a step waits for its turn until the client is told.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// An operation whose tasks are on this machine.
pub(crate) struct OwnOperation<'a> {
    registry: &'a Registry,
    machine: &'a MachineId,
    record: Operation,
}

impl<'a> OwnOperation<'a> {
    /// Records the operation of a request. Returns none for other requests. Only a restore stores its
    /// request, so only a restore can be resumed after a restart of fleetd.
    pub(crate) async fn begin(
        registry: &'a Registry,
        machine: &'a MachineId,
        action: &VolumeAction,
        author: &str,
    ) -> Result<Option<Self>> {
        use Action::{AwaitReady, BackUp, Fetch, Replace, Verify};
        let (kind, unit, actions): (_, _, &[Action]) = match action {
            VolumeAction::Backup { unit } => (Kind::Backup, unit, &[BackUp]),
            VolumeAction::Verify { unit, .. } => (Kind::Verify, unit, &[Verify]),
            VolumeAction::Restore { unit, .. } => {
                (Kind::Restore, unit, &[Fetch, Replace, AwaitReady])
            }
            VolumeAction::Adopt { unit, .. } | VolumeAction::AdoptOld { unit, .. } => {
                (Kind::Adopt, unit, &[Replace])
            }
            _ => return Ok(None),
        };
        let step = |action: &Action| Ok(Step::new(unit.parse()?, *action).on(Some(machine)));
        let steps = actions.iter().map(step).collect::<Result<_>>()?;
        let begun = registry.begin_operation(Operation {
            pending_timeout: PLACEMENT_LIMIT,
            request: if kind == Kind::Restore {
                serde_json::to_string(action)?
            } else {
                String::new()
            },
            ..Operation::new(kind, unit, author, steps, unix_time())
        });
        Ok(Some(OwnOperation {
            registry,
            machine,
            record: begun.await?,
        }))
    }

    /// Returns the restores that an earlier process of fleetd has left open, and fails all other work.
    pub(crate) async fn interrupted(
        registry: &'a Registry,
        machine: &'a MachineId,
    ) -> Vec<(Self, VolumeAction)> {
        let cluster = persist(|| registry.snapshot(&[RecordKind::Operations])).await;
        let mut resumable = Vec::new();
        for (_, mut record) in cluster.operations {
            if record.step_of(machine).is_none() {
                continue;
            }
            let operation = OwnOperation {
                registry,
                machine,
                record,
            };
            match serde_json::from_str(&operation.record.request) {
                Ok(action) => resumable.push((operation, action)),
                // the request is empty for all work but restores
                Err(_) => {
                    let (id, unit) = (machine.short(), &operation.record.subject);
                    let problem = anyhow!(
                        "fleetd on machine {id} has restarted; see \"fleetctl why {unit}\""
                    );
                    operation.report(any_action, &Err(problem)).await;
                }
            }
        }
        resumable
    }

    /// The unit, if the operation has begun to replace its data, and the time of the request by this
    /// machine's clock in microseconds.
    pub(crate) fn replacing(&self) -> Option<(&str, u128)> {
        let unit = self.record.begun_replacement()?.unit.as_str();
        // the ID of an operation is the time of its request, as nanoseconds in hexadecimal
        Some((unit, u128::from_str_radix(&self.record.id, 16).ok()? / 1000))
    }

    /// Does the work unless the operation is cancelled, and records its result. The text that the
    /// work returns is passed on. For a restore it names the data, and the unit must run on it
    /// first.
    pub(crate) async fn carry_out(
        &self,
        work: impl Future<Output = Result<String>>,
        progress: &ProgressSender,
    ) -> Result<String> {
        let must_abort =
            |record: &Operation| !record.is_running() && record.begun_replacement().is_none();
        let result = tokio::select! {
            result = work => result,
            ended = self.wait_until(must_abort) => bail!(explain(&ended?)),
        };
        self.report(any_action, &result).await;
        let text = result?;
        if self.record.kind == Kind::Restore {
            self.until_unit_runs(&text, progress).await?;
        }
        Ok(text)
    }

    /// Waits until the leader has judged `AwaitReady`. `data` names the restored data in errors.
    async fn until_unit_runs(&self, data: &str, progress: &ProgressSender) -> Result<()> {
        let unit = &self.record.subject;
        let notice = format!("Waiting for {unit} to run on this data");
        let ended = self
            .wait_with_notice(|operation| !operation.is_running(), notice, progress)
            .await;
        let ended = ended
            .with_context(|| format!("it has the data of {data}, but its state is unknown"))?;
        if ended.state != Phase::Succeeded {
            bail!(
                "it has the data of {data}, but fails to run: {}; see \"fleetctl journal {unit}\", and \
                 \"fleetctl volume list\" for the replaced data",
                explain(&ended)
            );
        }
        Ok(())
    }

    /// Reports that the new data is at hand, and waits until the leader lets the unit stop.
    pub(crate) async fn until_unit_may_stop(&self, progress: &ProgressSender) -> Result<()> {
        self.report(|action| action == Action::Fetch, &Ok(String::new()))
            .await;
        let Operation {
            number, subject, ..
        } = &self.record;
        let notice =
            format!("Waiting until {subject} may stop; see \"fleetctl operations {number}\"");
        let has_begun = |operation: &Operation| operation.begun_replacement().is_some();
        let begun = self.wait_with_notice(has_begun, notice, progress).await?;
        // stop if the operation has ended: the leader gives up on a machine that is cut off
        if !begun.is_running() {
            bail!(explain(&begun));
        }
        Ok(())
    }

    /// Records the outcome of this machine's open step, if `selects` accepts the step's action.
    async fn report(&self, selects: fn(Action) -> bool, result: &Result<String>) {
        let (progress, text) = match result {
            Ok(text) => (model::Progress::Done, text.clone()),
            Err(error) => (model::Progress::Failed, format!("{error:#}")),
        };
        let change = |record: &mut Operation| {
            if let Some(step) = record
                .step_of(self.machine)
                .filter(|step| selects(step.action))
            {
                (step.progress, step.reason) =
                    (progress, text.chars().take(MAX_REASON_LENGTH).collect());
            }
        };
        persist(|| self.registry.change_operation(&self.record, change)).await;
    }

    async fn wait_until(&self, condition: fn(&Operation) -> bool) -> Result<Operation> {
        let reached = self.registry.operation_when(&self.record, condition).await;
        reached.context("the cluster's records have lost the operation")
    }

    /// Waits for a condition, and tells the client if that takes long.
    async fn wait_with_notice(
        &self,
        condition: fn(&Operation) -> bool,
        notice: String,
        progress: &ProgressSender,
    ) -> Result<Operation> {
        if let Ok(reached) = timeout(QUIET_WAIT, self.wait_until(condition)).await {
            return reached;
        }
        progress.say(notice).await;
        self.wait_until(condition).await
    }
}

fn any_action(_: Action) -> bool {
    true
}

/// Why an operation has not succeeded.
fn explain(ended: &Operation) -> String {
    let failed = ended.steps.iter().find(|step| step.progress.is_failure());
    failed.map_or_else(
        || format!("cancelled, because {}", ended.cancellation),
        |step| step.reason.clone(),
    )
}

/// Repeats a request until the store answers.
pub(crate) async fn persist<T, F: Future<Output = Result<T, records::Error>>>(
    request: impl Fn() -> F,
) -> T {
    loop {
        match request().await {
            Ok(answer) => return answer,
            Err(error) => tracing::warn!(%error, "cannot record a step of an operation"),
        }
        sleep(RETRY_DELAY).await;
    }
}
