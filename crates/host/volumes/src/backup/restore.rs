//! Restores, exports and verifies a backup.
//!
//! The *catalog* lists a unit's backups, each of which is a restic *snapshot*. An empty `id` leaves
//! the choice to the catalog. The *subject* of a restore is the unit with its managed volumes.

use anyhow::{Context, Result, bail, ensure};
use api_types::v2::VolumeReply;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::Cluster;
use model::event::{Event, EventKind};
use model::volume::{BackupRecord, VolumeMode, VolumeName};
use records::RecordKind;
use tokio::io::AsyncBufReadExt;
use unitfile::UnitName;
use volume_plan::backups;

use super::{DUMP_PATH, date, schedule};
use crate::machine::Lock;
use crate::progress::ProgressSender;
use crate::requests::{Subject, prepared};
use crate::task::{Report, ResticTask, Snapshot};
use crate::{Volumes, unix_time};

impl Volumes {
    /// Checks that a backup is within reach, and returns its description.
    pub(crate) async fn find_backup(&self, unit: &UnitName, id: &str) -> Result<String> {
        let catalog = self.catalog(unit, &ProgressSender::default()).await?;
        let (snapshot, _) = catalog.select(id)?;
        Ok(describe(snapshot))
    }

    /// Gives `unit` a backup of the unit `from`. The unit's data changes only in the last step:
    ///
    /// 1. Fetch the backup. This is the slow step, and the unit keeps its data if it fails.
    /// 2. Await `is_wanted`, which can still call the restore off.
    /// 3. Update the record of the backups, so that those of the replaced data do not expire. After
    ///    a restore of Monday's backup, the operator may still need Tuesday's.
    /// 4. Claim the volumes, which installs the fetched data.
    pub(crate) async fn restore(
        &self,
        unit: &UnitName,
        from: &UnitName,
        id: &str,
        is_wanted: impl Future<Output = Result<()>>,
        progress: &ProgressSender,
    ) -> Result<String> {
        let _backups = self
            .take_turn(vec![Lock::Backups(from.clone())], progress)
            .await;
        let catalog = self.catalog(from, progress).await?;
        let (snapshot, repository) = catalog.select(id)?;
        ensure!(
            snapshot.paths != [DUMP_PATH],
            "the backup is the output of VolumeDump=; fetch it with --to DIRECTORY, and load it with \"fleetctl exec\""
        );
        let cluster = self
            .registry
            .snapshot(&[RecordKind::Units, RecordKind::Files])
            .await?;
        let subject = match cluster.units.get(unit) {
            Some(existing) => existing
                .requirements
                .as_deref()
                .and_then(|requirements| Subject::new(unit, requirements))
                .context("it has no managed volume")?,
            None if unit == from => future_subject(&cluster, unit, snapshot)?,
            None => bail!("the unit does not exist; --from needs it"),
        };
        let _requests = self
            .take_turn(subject.names().map(Lock::Request).collect(), progress)
            .await;
        let text = describe(snapshot);
        progress
            .say(format!(
                "Fetching {text} to machine {}",
                self.machine.short()
            ))
            .await;
        let task = repository.task(ResticTask::Restore(snapshot.clone(), subject.volumes()));
        let sources = Vec::from_iter(prepared(task.run().await?).map(|source| (source, None)));
        is_wanted.await?;
        // Step 3. Only a holder that returns to its latest backup lets the present ones expire.
        let is_holder = self.holds(&subject);
        if unit == from {
            if !is_holder {
                self.keep_backups(unit, is_holder).await?;
            }
            let (backup, all) = (&snapshot.backup, catalog.backups());
            let note = |record: &mut _| backups::restored(record, backup, &all, &catalog.target);
            self.update_backup_record(unit, None, note).await?;
        } else {
            self.keep_backups(unit, is_holder).await?;
        }
        self.claim(&subject, &sources, progress).await?;
        Ok(text)
    }

    pub(crate) async fn export(
        &self,
        unit: &UnitName,
        id: &str,
        progress: &ProgressSender,
    ) -> Result<String> {
        let backups = self
            .take_turn(vec![Lock::Backups(unit.clone())], progress)
            .await;
        let catalog = self.catalog(unit, progress).await?;
        let (snapshot, repository) = catalog.select(id)?;
        let mut running = repository
            .task(ResticTask::Export(snapshot.clone()))
            .start()
            .await?;
        while let Some(Report::Progress(text)) = running.next_report().await? {
            progress.say(text).await;
        }
        // release the lock before the download, so that a slow client does not delay a restore
        drop(backups);
        loop {
            let bytes = running.output.fill_buf().await?;
            let (length, data) = (bytes.len(), VolumeReply::Data(STANDARD.encode(bytes)));
            if length == 0 {
                return running.finish().await.map(|()| describe(snapshot));
            }
            running.output.consume(length);
            ensure!(progress.send(data).await, "the client has left");
        }
    }

    /// Reads a backup back. The record notes the result for the latest one.
    pub(crate) async fn verify(
        &self,
        unit: &UnitName,
        id: &str,
        progress: &ProgressSender,
    ) -> Result<String> {
        let result = self.read_back(unit, id, progress).await;
        let record = self.registry.backup_record(unit).await?;
        let has_backup = record.backup.time != 0;
        // `id` may be abbreviated or empty
        let is_latest = has_backup && record.history.latest.starts_with(id);
        if !is_latest {
            return result;
        }
        let due = schedule::next_time(&record.verification.schedule)
            .await
            .unwrap_or(0);
        let problem = result.as_ref().err().map(|error| format!("{error:#}"));
        let event = problem.as_ref().map(|problem| {
            Event::new(EventKind::BackupFailed)
                .with_reason(format!("cannot be read back: {problem}"))
        });
        let note = |record: &mut BackupRecord| {
            let job = &mut record.verification;
            if problem.is_none() {
                (job.time, job.due) = (unix_time().as_secs(), due);
            }
            job.problem = problem.unwrap_or_default();
        };
        self.update_backup_record(unit, event, note).await?;
        result
    }

    async fn read_back(
        &self,
        unit: &UnitName,
        id: &str,
        progress: &ProgressSender,
    ) -> Result<String> {
        let _lock = self
            .take_turn(vec![Lock::Verification(unit.clone())], progress)
            .await;
        let catalog = self.catalog(unit, progress).await?;
        let (snapshot, repository) = catalog.select_to_verify(id)?;
        let read = repository
            .task(ResticTask::Verify(snapshot.clone()))
            .run()
            .await;
        read.with_context(|| {
            format!(
                "backup {:.8} at {}",
                snapshot.backup.id, repository.location
            )
        })?;
        Ok(describe(snapshot))
    }
}

/// Describes the volumes of a unit that does not exist yet, as its backup names them. They can then
/// be restored before the unit first runs.
fn future_subject(cluster: &Cluster, unit: &UnitName, snapshot: &Snapshot) -> Result<Subject> {
    let first = snapshot.contents.first().context(
        "the unit does not exist, and a backup of 1.3.0 does not name its volumes; submit or apply the unit first",
    )?;
    let names = Vec::from_iter(
        snapshot
            .contents
            .iter()
            .map(|content| content.volume.name.clone()),
    );
    let overlaps = |used: &&VolumeName| {
        names
            .iter()
            .any(|name| name.is_within(used) || used.is_within(name))
    };
    for other in cluster.units.values() {
        if let Some(name) = other
            .requirements
            .iter()
            .flat_map(|requirements| requirements.volume_names())
            .find(overlaps)
        {
            bail!(
                "the unit does not exist, and {} uses {name}; restore that unit with --from {unit}",
                other.name
            );
        }
    }
    let layout = first.volume.layout;
    let options = model::volume::Volumes {
        names,
        mode: VolumeMode::Follow,
        is_common_to_instances: false,
        is_private: layout.is_private,
        backup_times: Vec::new(),
        backup_before_deployment: false,
        verify_times: Vec::new(),
        state_directories: Vec::new(),
        dump: None,
        keep_replaced: None,
    };
    Ok(Subject {
        unit: unit.clone(),
        options,
        layout,
    })
}

fn describe(snapshot: &Snapshot) -> String {
    format!(
        "backup {:.8} of {}",
        snapshot.backup.id,
        date(snapshot.backup.time)
    )
}
