//! Deletes backups that have expired or that an operator names, and keeps those of abandoned data.
//!
//! restic may take several *passes* for one backup. Each leaves a snapshot, and only the last is
//! complete. All have the same *position*: a number, and the *series* by which a cluster recognizes
//! its own backups. To *forget* deletes snapshots, and to *prune* frees their space.

use anyhow::{Result, ensure};
use futures_util::FutureExt;
use model::MachineId;
use model::volume::{BackupRecord, VolumeName};
use records::RecordKind;
use unitfile::UnitName;
use volume_plan::backups;

use super::NewBackup;
use crate::Volumes;
use crate::machine::Lock;
use crate::progress::ProgressSender;
use crate::task::{ResticTask, Snapshot};

/// The unused part of a repository that is not worth rewriting each day.
const UNUSED_PERCENT: u8 = 5;

impl Volumes {
    /// Deletes the backups that a new one has made unnecessary, unless backups are being read.
    pub(super) async fn thin_out(
        &self,
        unit: &UnitName,
        made: &NewBackup,
        must_prune: bool,
    ) -> Result<()> {
        let Some(_lock) = self.lock(reader_locks(unit)).now_or_never() else {
            return Ok(());
        };
        let (record, present) = (
            self.registry.backup_record(unit).await?,
            made.listing.backups(),
        );
        let sets = self.registry.snapshot(&[RecordKind::Sets]).await?.sets;
        let steps = sets
            .values()
            .flat_map(|set| &set.deployments)
            .flat_map(|deployment| &deployment.steps);
        let needed = Vec::from_iter(steps.filter_map(|step| Some(step.task.backup()?.id.as_str())));
        let is_leftover = |snapshot: &&Snapshot| {
            !snapshot.is_complete && snapshot.backup.position.series == made.backup.position.series
        };
        // delete the incomplete snapshots of this series, and the expired backups that no
        // deployment refers to
        let leftovers = made
            .listing
            .snapshots
            .iter()
            .filter(is_leftover)
            .map(|snapshot| &snapshot.backup);
        let ids = Vec::from_iter(
            leftovers
                .chain(backups::expired(&record, &present, &needed))
                .map(|backup| backup.id.clone()),
        );
        if !ids.is_empty() {
            made.repository.task(ResticTask::Forget(ids)).run().await?;
        }
        if must_prune {
            let _packs = self.lock([Lock::Packs(unit.clone())]).await;
            made.repository
                .task(ResticTask::Prune(UNUSED_PERCENT))
                .run()
                .await?;
        }
        Ok(())
    }

    /// Deletes backups with all their data.
    pub(crate) async fn remove_backups(
        &self,
        unit: &UnitName,
        ids: &[String],
        may_be_foreign: bool,
        progress: &ProgressSender,
    ) -> Result<String> {
        let _lock = self.take_turn(reader_locks(unit), progress).await;
        let catalog = self.catalog(unit, progress).await?;
        let mut selected = Vec::new();
        for id in ids {
            ensure!(!id.is_empty(), "the ID of a backup is empty");
            let (snapshot, _) = catalog.select(id)?;
            let backup = &snapshot.backup;
            ensure!(
                may_be_foreign || backup.is_own(&catalog.record),
                "another cluster has made backup {id:.8}; --foreign deletes it all the same"
            );
            selected.push(backup);
        }
        // also select the earlier passes of a backup, which contain its data too
        let is_selected = |snapshot: &&Snapshot| {
            let is_numbered_pass = !snapshot.is_complete && snapshot.backup.position.number > 0;
            selected.iter().any(|backup| {
                backup.id == snapshot.backup.id
                    || (is_numbered_pass && backup.position == snapshot.backup.position)
            })
        };
        let mut remaining = catalog.backups();
        for (repository, snapshots) in &catalog.repositories {
            let deleted = Vec::from_iter(
                snapshots
                    .iter()
                    .filter(is_selected)
                    .map(|snapshot| snapshot.backup.clone()),
            );
            if deleted.is_empty() {
                continue;
            }
            let _packs = self.lock([Lock::Packs(unit.clone())]).await;
            let ids = deleted.iter().map(|backup| backup.id.clone()).collect();
            repository.task(ResticTask::Forget(ids)).run().await?;
            remaining.retain(|backup| !deleted.contains(backup));
            self.update_backup_record(unit, None, |record| {
                backups::removed(record, &deleted, &remaining)
            })
            .await?;
            repository.task(ResticTask::Prune(0)).run().await?;
        }
        Ok(String::new())
    }

    /// Exempts the present backups of a unit from expiry, before the unit gets other data. A
    /// machine that is not the holder also begins a new series: it may belong to a rehearsal with a
    /// copy of the records, while the real holder continues the present series.
    pub(crate) async fn keep_backups(&self, unit: &UnitName, is_holder: bool) -> Result<()> {
        let new_series = (!is_holder).then(|| crate::random_text(4)).transpose()?;
        let note = |record: &mut BackupRecord| {
            if *record != BackupRecord::default() {
                backups::diverge(record, new_series);
            }
        };
        self.update_backup_record(unit, None, note).await
    }

    /// Exempts the backups of a volume's last unit from expiry, before the volume is deleted.
    pub(crate) async fn keep_backups_of(
        &self,
        name: &VolumeName,
        holder: &MachineId,
    ) -> Result<()> {
        let inventories = self
            .registry
            .snapshot(&[RecordKind::Inventories])
            .await?
            .volumes
            .inventories;
        match inventories
            .get(holder)
            .and_then(|inventory| inventory.volumes.get(name)?.unit.as_ref())
        {
            Some(unit) => self.keep_backups(unit, *holder == self.machine).await,
            None => Ok(()),
        }
    }
}

/// The locks that restores, exports and verifications hold while they read a unit's backups.
fn reader_locks(unit: &UnitName) -> Vec<Lock> {
    vec![
        Lock::Backups(unit.clone()),
        Lock::Verification(unit.clone()),
    ]
}
