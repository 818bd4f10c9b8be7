//! Makes the backups of a unit's volumes, on the machine that holds them. `volume_plan::backups` decides.
//!
//! | file | content |
//! |---|---|
//! | `schedule` | makes and verifies backups on time |
//! | `dump` | stores the output of `VolumeDump=` |
//! | `repositories` | the target, the key, and where a backup goes |
//! | `catalog` | finds, lists and selects backups |
//! | `check` | checks that the latest backups exist, and publishes that |
//! | `find` | asks this or another machine whether it finds the latest backup |
//! | `restore` | restores, exports and verifies a backup |
//! | `removal` | deletes backups, or keeps them |
//!
//! A *subject* is a unit with its managed volumes. Its backups go to a restic repository at the
//! *target*, a place outside of the cluster, or else on a machine, which is then their *keeper*.

mod catalog;
mod check;
mod dump;
mod find;
mod removal;
mod repositories;
mod restore;
mod schedule;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use model::event::{Event, EventKind};
use model::volume::{Access, BackupRecord};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;
use unitfile::UnitName;
use volume_plan::backups::{self, Backup};

use crate::machine::Lock;
use crate::progress::ProgressSender;
use crate::requests::Subject;
use crate::task::{Listing, Location, Report, Repository, ResticTask, Store, Writer};
use crate::{DUMP_PATH, Volumes};

const DAY: u64 = 24 * 3600;

/// How long a request waits for another request before it tells the client.
const QUIET_WAIT: Duration = Duration::from_secs(5);

/// A time in seconds since the Unix epoch, for people.
pub(crate) fn date(seconds: u64) -> String {
    let time = jiff::Timestamp::from_second(seconds.try_into().unwrap_or(0)).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// A backup that was made just now.
struct NewBackup {
    backup: Backup,
    repository: Repository,
    listing: Listing,
    /// The result for people.
    text: String,
}

impl Volumes {
    /// Makes a backup, and records the result. Returns its ID, and a text for people.
    pub(crate) async fn back_up(
        &self,
        subject: &Subject,
        progress: &ProgressSender,
    ) -> Result<(String, String)> {
        let locks = self
            .take_turn(subject.names().map(Lock::Request).collect(), progress)
            .await;
        let unit = &subject.unit;
        self.require_holder(subject)?;
        let mut access = self.link.access.subscribe();
        let has_left = access.wait_for(|all| {
            subject
                .names()
                .any(|name| all.get(&name) != Some(&Access::Granted))
        });
        let result = tokio::select! {
            result = Box::pin(self.store(subject, progress)) => result,
            () = async { drop(has_left.await) } => Err(anyhow!("its volume is leaving the machine")),
        };
        let made = match result {
            Ok(made) => made,
            Err(error) => {
                let problem = format!("{error:#}");
                let event = Event::new(EventKind::BackupFailed).with_reason(&problem);
                self.update_backup_record(unit, Some(event), |record| {
                    record.backup.problem = problem
                })
                .await?;
                return Err(error);
            }
        };
        let is_new_day = self.record_backup(subject, &made).await?;
        self.note_new_backup(unit).await;
        let (volumes, unit) = (self.clone(), unit.clone());
        let id_and_text = (made.backup.id.clone(), made.text.clone());
        // delete expired backups in the background, still under the locks; the first backup of a
        // day also frees their space
        os::task::spawn(async move {
            if let Err(error) = volumes.thin_out(&unit, &made, is_new_day).await {
                tracing::warn!(%unit, %error, "cannot thin out backups");
            }
            drop(locks);
        });
        Ok(id_and_text)
    }

    /// Records a new backup, its keeper, and when the next backup is due. Returns whether the
    /// previous backup is of another day.
    async fn record_backup(&self, subject: &Subject, made: &NewBackup) -> Result<bool> {
        let due = schedule::next_time(&subject.options.backup_times)
            .await
            .unwrap_or(0);
        let event = Event::new(EventKind::BackedUp).with_reason(&made.text);
        let note = |record: &mut BackupRecord| {
            if let Some(machine) = self.keeper_of(&made.repository) {
                record.machines.retain(|keeper| *keeper != machine);
                record.machines.insert(0, machine);
            }
            record.outside = self.keeper_of(&made.repository).is_none();
            let is_new_day =
                record.backup.time > 0 && record.backup.time / DAY != made.backup.time / DAY;
            (record.backup.due, record.backup.problem) = (due, String::new());
            backups::made(record, &made.backup);
            is_new_day
        };
        self.update_backup_record(&subject.unit, Some(event), note)
            .await
    }

    /// Takes locks, and tells the client if that lasts longer than [`QUIET_WAIT`].
    async fn take_turn(
        &self,
        locks: Vec<Lock>,
        progress: &ProgressSender,
    ) -> Vec<OwnedMutexGuard<()>> {
        let mut turn = std::pin::pin!(self.lock(locks));
        if let Ok(guards) = timeout(QUIET_WAIT, &mut turn).await {
            return guards;
        }
        progress
            .say("Waiting for earlier work on the unit's data or backups".to_owned())
            .await;
        turn.await
    }

    /// Applies `change` to the record of a unit's backups, and writes it together with `event`.
    /// Returns the result of `change`.
    async fn update_backup_record<T>(
        &self,
        unit: &UnitName,
        event: Option<Event>,
        change: impl FnOnce(&mut BackupRecord) -> T,
    ) -> Result<T> {
        let _lock = self.lock([Lock::BackupRecord(unit.clone())]).await;
        let before = self.registry.backup_record(unit).await?;
        let mut record = before.clone();
        let result = change(&mut record);
        if record != before || event.is_some() {
            let event = event.map(|event| event.for_unit(unit).on_machine(&self.machine));
            let is_written = self
                .membership()?
                .put_backup_record(unit, &record, event)
                .await?;
            ensure!(
                is_written,
                "the machine has lost its registration; try again"
            );
            self.backup_checks.ask();
        }
        Ok(result)
    }

    pub(crate) fn holds(&self, subject: &Subject) -> bool {
        self.require_holder(subject).is_ok()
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

    /// Chooses a repository, and stores the volumes or their dump in it.
    ///
    /// The backup is tagged with its *position*: a series that only this cluster continues, and a
    /// number above all earlier ones. The record gets the series first, so that the cluster
    /// recognizes the backup as its own even if fleetd ends halfway.
    async fn store(&self, subject: &Subject, progress: &ProgressSender) -> Result<NewBackup> {
        let (unit, target) = (&subject.unit, self.backup_target().await?);
        let repository = self.repository_for_backup(unit, &target).await?;
        let place = match &repository.location {
            Location::Here => "on its own machine, as the cluster has no other".to_owned(),
            Location::Machine(machine) => format!("on machine {}", machine.short()),
            Location::Outside(..) => "at the backup target".to_owned(),
        };
        progress.say(format!("Storing the data {place}")).await;
        let present = repository.listing(ResticTask::Open).await?.backups();
        let target_hash = repositories::hash_of(&target);
        let random = crate::random_text(4)?;
        let begin = |record: &mut BackupRecord| {
            let parent = present
                .iter()
                .rfind(|backup| backup.is_own(record))
                .map(|backup| backup.id.clone());
            let position = backups::begin(record, &present, &target_hash, &random);
            (position, parent)
        };
        let (position, parent) = self.update_backup_record(unit, None, begin).await?;
        let task = match &subject.options.dump {
            Some(command) => {
                let snapshot_id = self
                    .store_dump(unit, command, &repository, &position)
                    .await?;
                ResticTask::Complete(snapshot_id)
            }
            None => ResticTask::Store(Store {
                volumes: subject.volumes(),
                writers: self.writers(subject),
                position: position.clone(),
                parent,
            }),
        };
        let (mut listing, mut remarks) = (Listing::default(), String::new());
        for report in repository.task(task).run().await? {
            match report {
                Report::Listing(reported) => listing = reported,
                Report::Progress(remark) => remarks += &format!(", {remark}"),
                _ => {}
            }
        }
        let backup = listing
            .backups()
            .into_iter()
            .rfind(|backup| backup.position == position);
        let backup = backup.context("restic has stored no snapshot")?;
        let text = format!("backup {:.8} {place}{remarks}", backup.id);
        Ok(NewBackup {
            backup,
            repository,
            listing,
            text,
        })
    }

    /// The machine's units that have one of the subject's volumes.
    fn writers(&self, subject: &Subject) -> Vec<Writer> {
        let mut all = Vec::from_iter(subject.names().flat_map(|name| self.users_of(&name)).map(
            |user| Writer {
                unit: user.version.spec.names.systemd.clone(),
                is_container: user.version.spec.requirements.is_quadlet,
                is_up: user.is_up,
            },
        ));
        // keep one entry for each unit, preferring one that is up
        all.sort_by_key(|writer| (writer.unit.clone(), !writer.is_up));
        all.dedup_by_key(|writer| writer.unit.clone());
        all
    }
}
