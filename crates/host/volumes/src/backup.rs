//! Makes the backups of a unit's volumes, on the machine that holds them.

mod dump;
mod repositories;
mod schedule;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api_types::v2::VolumeBackup;
use model::event::{Event, EventKind};
use model::volume::{Access, BackupRecord};

use crate::machine::Lock;
use crate::requests::{Progress, Subject};
use crate::task::{Location, Report, Repository, ResticTask, Task, Writer};
use crate::{Volumes, unix_time};

/// The name of the output of `VolumeDump=` in a backup.
pub(crate) const DUMP_PATH: &str = "/dump";

const DAY: u64 = 24 * 3600;

/// A time in seconds since the Unix epoch, for people.
pub(crate) fn date(seconds: u64) -> String {
    let time = jiff::Timestamp::from_second(seconds.try_into().unwrap_or(0)).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

impl Volumes {
    /// Makes a backup, and records the result. Returns it for people.
    pub(crate) async fn back_up(&self, subject: &Subject, progress: &Progress) -> Result<String> {
        let requests = self.lock(subject.names().map(Lock::Request)).await;
        let unit = &subject.unit;
        self.require_holder(subject)?;
        let mut record = self.registry.backup_record(unit).await?;
        let is_new_day = record.time > 0 && record.time / DAY != unix_time().as_secs() / DAY;
        let mut access = self.link.access.subscribe();
        let has_left = access.wait_for(|all| {
            subject
                .names()
                .any(|it| all.get(&it) != Some(&Access::Granted))
        });
        let result = tokio::select! {
            result = self.store(subject, &record, progress) => result,
            () = async { drop(has_left.await) } => Err(anyhow!("its volume is leaving the machine")),
        };
        let event = match &result {
            Ok((repository, backup, text)) => {
                if let Some(machine) = self.keeper_of(repository) {
                    record.machines.retain(|it| *it != machine);
                    record.machines.insert(0, machine);
                }
                (record.time, record.problem) = (backup.time, String::new());
                record.due = schedule::next_time(&record.schedule)
                    .await
                    .unwrap_or(record.due);
                Event::new(EventKind::BackedUp).with_reason(text)
            }
            Err(error) => {
                record.problem = format!("{error:#}");
                Event::new(EventKind::BackupFailed).with_reason(&record.problem)
            }
        };
        let event = event.for_unit(unit).on_machine(&self.machine);
        self.membership()?
            .put_backup_record(unit, &record, Some(event))
            .await?;
        let (repository, _, text) = result?;
        let unit = unit.clone();
        tokio::spawn(async move {
            if let Err(error) = Task::Restic(repository, ResticTask::Thin(is_new_day))
                .run()
                .await
            {
                tracing::warn!(%unit, %error, "cannot thin out backups");
            }
            drop(requests);
        });
        Ok(text)
    }

    fn require_holder(&self, subject: &Subject) -> Result<()> {
        for name in subject.names() {
            match self.link.access.borrow().get(&name) {
                Some(Access::Granted) => {}
                Some(Access::Waiting(reason) | Access::Revoked(reason)) => {
                    bail!("volume {name}: {reason}")
                }
                None => bail!("machine {} does not have {name}", self.machine.short()),
            }
        }
        Ok(())
    }

    async fn store(
        &self,
        subject: &Subject,
        record: &BackupRecord,
        progress: &Progress,
    ) -> Result<(Repository, VolumeBackup, String)> {
        let repository = self.repository_for_backup(&subject.unit, record).await?;
        let place = match &repository.location {
            Location::Here => "on its own machine, as the cluster has no other".to_owned(),
            Location::Machine(machine) => format!("on machine {}", machine.short()),
            Location::Outside(..) => "at the backup target".to_owned(),
        };
        progress.say(format!("Storing the data {place}")).await;
        let reports = if let Some(command) = &subject.options.dump {
            self.store_dump(&subject.unit, command, &repository).await?
        } else {
            let task = ResticTask::Store(subject.volumes(), self.writers(subject));
            Task::Restic(repository.clone(), task).run().await?
        };
        let (mut snapshot, mut remarks) = (String::new(), String::new());
        for report in reports {
            match report {
                Report::Stored(id) => snapshot = id,
                Report::Progress(remark) => remarks += &format!(", {remark}"),
                _ => {}
            }
        }
        ensure!(!snapshot.is_empty(), "restic has stored no snapshot");
        let mut backups = repositories::list(&repository, ResticTask::Complete(snapshot)).await?;
        let backup = backups.pop().context("restic has stored no snapshot")?;
        let text = format!("backup {} {place}{remarks}", backup.short_id());
        Ok((repository, backup, text))
    }

    /// The machine's units that have one of the subject's volumes.
    fn writers(&self, subject: &Subject) -> Vec<Writer> {
        let mut all = Vec::from_iter(subject.names().flat_map(|it| self.users_of(&it)).map(
            |user| Writer {
                unit: user.version.spec.names.systemd.clone(),
                is_container: user.version.spec.requirements.is_quadlet,
                is_up: user.is_up,
            },
        ));
        all.sort_by_key(|it| (it.unit.clone(), !it.is_up));
        all.dedup_by_key(|it| it.unit.clone());
        all
    }
}
