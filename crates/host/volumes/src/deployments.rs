//! Makes and restores the backups that deployments ask of the volumes which this machine holds.
//!
//! A deployment makes backups before it changes units, and an *undo* of it may restore them. That
//! sets the replaced data aside. A step with `set_aside` returns to such data instead of a backup.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use model::deployment::{DataStep, DataTask, StepOutcome, UnitBackup};
use model::event::MAX_REASON_LENGTH;
use model::volume::{VolumeRecord, VolumeRecords};
use records::DueStep;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::Volumes;
use crate::operation::persist;
use crate::progress::ProgressSender;
use crate::replication::Unprotected;
use crate::requests::WantedData;

/// The pause before the next attempt to restore a backup.
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl Volumes {
    /// Carries out the data steps that are due for this machine's volumes. Only a machine that
    /// holds a volume watches the deployments.
    pub(crate) async fn serve_deployments(&self) -> Infallible {
        let is_own = |record: &VolumeRecord| record.machine == self.machine && !record.ended;
        let holds_any = |records: &VolumeRecords| records.all.values().any(is_own);
        let holds = |backup: &UnitBackup| {
            self.record(&backup.volume)
                .is_some_and(|record| is_own(&record))
        };
        let mut records = self.records.subscribe();
        loop {
            let _ = records.wait_for(holds_any).await;
            let (mut watch, mut running) = (self.registry.watch_steps(), Vec::new());
            while holds_any(&records.borrow_and_update()) {
                let due = watch
                    .steps()
                    .filter(|step| step.task.backup().is_some_and(holds));
                let due = Vec::from_iter(due.cloned());
                // dropping its handle aborts a step that is no longer due
                running.retain(|(step, _)| due.contains(step));
                for step in due {
                    if running.iter().all(|(started, _)| *started != step) {
                        let task = os::task::spawn(self.clone().complete_step(step.clone()));
                        running.push((step, AbortOnDropHandle::new(task)));
                    }
                }
                tokio::select! {
                    () = watch.changed() => {}
                    _ = records.changed() => {}
                }
            }
        }
    }

    /// Carries out a step, and records its outcome. A restore is repeated until it succeeds,
    /// because the units of the set are already stopped. Other steps get one attempt.
    async fn complete_step(self, due: DueStep) {
        loop {
            let mut step = DataStep::from(due.task.clone());
            let result = Box::pin(self.attempt_step(&due, &mut step.task)).await;
            step.outcome = Some(match result {
                Ok(description) => StepOutcome::Done(description),
                Err(error) => {
                    let reason = format!("{error:#}");
                    StepOutcome::Failed(reason.chars().take(MAX_REASON_LENGTH).collect())
                }
            });
            persist(|| self.registry.record_step(&due, &step)).await;
            if step.has_passed() || !step.is_restore() {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Tries a step once, and returns a description of the result. The ID of a new backup is
    /// written to `task`.
    async fn attempt_step(&self, due: &DueStep, task: &mut DataTask) -> Result<String> {
        let progress = &ProgressSender::default();
        match task {
            DataTask::BackUp(backup) | DataTask::AttemptBackup(backup) => {
                let subject = self.subject(backup.unit.as_str()).await?;
                let (id, text) = self.back_up(&subject, progress).await?;
                backup.id = id;
                Ok(text)
            }
            DataTask::Find(backup) if backup.set_aside.is_empty() => {
                self.find_backup(&backup.unit, &backup.id).await
            }
            DataTask::Find(backup) => {
                let subject = self.subject(backup.unit.as_str()).await?;
                Ok(self.find_set_aside(&subject, &backup.set_aside)?.join(", "))
            }
            DataTask::Restore(backup) => match self.restore_step(due, backup).await {
                // count missing replicas as a warning: another attempt would keep the set down, and
                // bring no replica back
                Err(error) if error.is::<Unprotected>() => {
                    Ok(format!("{}; WARNING: {error}", backup.describe()))
                }
                result => result,
            },
            DataTask::Stop | DataTask::Load | DataTask::Unknown => {
                bail!("this step is not carried out by the machine of a volume")
            }
        }
    }

    async fn restore_step(&self, due: &DueStep, backup: &UnitBackup) -> Result<String> {
        let (unit, progress) = (&backup.unit, &ProgressSender::default());
        // check again before the data is replaced: while this machine was cut off, another machine
        // may have finished the step
        let ensure_still_due = async {
            ensure!(
                self.registry.is_due(due).await?,
                "the deployment no longer needs this step"
            );
            Ok(())
        };
        if backup.set_aside.is_empty() {
            return self
                .restore(unit, unit, &backup.id, ensure_still_due, progress)
                .await;
        }
        let subject = self.subject(unit.as_str()).await?;
        let paths = self.find_set_aside(&subject, &backup.set_aside)?;
        ensure_still_due.await?;
        self.adopt(&subject, WantedData::SetAside(&paths), progress)
            .await?;
        Ok(paths.join(", "))
    }
}
