//! Finds the backups of a unit in all repositories, lists them, and selects one.
//!
//! An *undo* of a deployment may restore earlier data. The backups of the data that it has replaced
//! count as *rejected*, and are restored only by their IDs.

use anyhow::{Result, bail, ensure};
use api_types::v2::{BackupTarget, VolumeBackup, VolumeReply};
use futures_util::future::join_all;
use model::Cluster;
use model::deployment::Deployment;
use model::volume::BackupRecord;
use records::RecordKind;
use unitfile::UnitName;
use volume_plan::backups::{self, Backup, NoChoice};

use super::repositories::{hash_of, outside, repository};
use crate::Volumes;
use crate::progress::ProgressSender;
use crate::task::{Location, Repository, ResticTask, Snapshot};

/// Up to this number of machines, all of them are searched for backups, because restored records
/// may not know where the latest backups are.
const MAX_SEARCHED_MACHINES: usize = 8;

/// The backups of a unit.
pub(super) struct Catalog {
    unit: UnitName,
    pub(super) record: BackupRecord,
    /// The hash of the backup target, the destination that `fleetctl volume target` sets.
    pub(super) target: String,
    pub(super) repositories: Vec<(Repository, Vec<Snapshot>)>,
    /// The kept deployments that have saved or restored data of the unit.
    deployments: Vec<Deployment>,
    /// Why backups may be missing.
    problems: Vec<String>,
}

impl Catalog {
    /// Lists the complete backups with their repositories, the oldest first.
    fn entries(&self) -> Vec<(&Snapshot, &Repository)> {
        let all = self
            .repositories
            .iter()
            .flat_map(|(repository, all)| all.iter().map(move |snapshot| (snapshot, repository)));
        let mut complete = Vec::from_iter(all.filter(|(snapshot, _)| snapshot.is_complete));
        complete.sort_by_key(|(snapshot, _)| snapshot.backup.order());
        complete
    }

    pub(super) fn backups(&self) -> Vec<Backup> {
        self.entries()
            .iter()
            .map(|(snapshot, _)| snapshot.backup.clone())
            .collect()
    }

    /// Finds a backup by a prefix of its ID. An empty `id` selects the latest backup that no undo
    /// has rejected, and fails if that backup cannot be determined.
    pub(super) fn select(&self, id: &str) -> Result<(&Snapshot, &Repository)> {
        self.select_unrejected(id, &self.deployments)
    }

    /// Like [`select`](Self::select), but an empty `id` selects the latest backup even if an undo
    /// has rejected it.
    pub(super) fn select_to_verify(&self, id: &str) -> Result<(&Snapshot, &Repository)> {
        self.select_unrejected(id, &[])
    }

    /// The repository from which a restore would fetch the latest backup.
    pub(super) fn repository_of_latest(&self) -> Result<&Repository> {
        if let Some(problem) = self.problems.first() {
            bail!("{problem}");
        }
        // if backups of another cluster make the choice ambiguous, select by the recorded ID, as an
        // operator would
        let found = self
            .select_to_verify("")
            .or_else(|_| self.select_to_verify(&self.record.history.latest));
        let place = match self.record.keeper() {
            Some(machine) => format!("on machine {}", machine.short()),
            None => "at the backup target".to_owned(),
        };
        match found {
            Ok((_, repository)) => Ok(repository),
            Err(_) => bail!(
                "it is not {place}; \"fleetctl volume backup {}\" makes a new one",
                self.unit
            ),
        }
    }

    /// Selects a backup by `id`, or else the latest one that no undo in `deployments` has rejected.
    fn select_unrejected(
        &self,
        id: &str,
        deployments: &[Deployment],
    ) -> Result<(&Snapshot, &Repository)> {
        let (unit, all) = (&self.unit, self.backups());
        let latest = backups::to_restore(&self.record, &all, &self.target, deployments);
        if matches!(latest, Err(NoChoice::None))
            && let Some(problem) = self.problems.first()
        {
            bail!("{problem}");
        }
        if !id.is_empty() {
            return self.find_by_prefix(id);
        }
        // If m1 has Monday's backup and the repository on m2 cannot be read, m2 may have Tuesday's.
        let latest = if self.problems.is_empty() {
            latest
        } else {
            Err(NoChoice::OutOfReach)
        };
        let list = self.list_command();
        match latest {
            Ok(latest) => self.find_by_prefix(&latest.id),
            Err(NoChoice::None) => bail!(
                "no backup of {unit} was found; \"fleetctl volume backups\" lists the units that have some"
            ),
            Err(NoChoice::Ambiguous) => bail!(
                "{unit} has several series of backups, as from different clusters; name a backup from {list}"
            ),
            Err(NoChoice::Rejected) => bail!(
                "all backups of {unit} have data that an undo has rejected; name one from {list}"
            ),
            Err(NoChoice::OutOfReach) => bail!(
                "cannot choose a backup, because the latest backup may be out of reach; name one from {list}"
            ),
        }
    }

    /// The command that lists the unit's backups, quoted for a message.
    fn list_command(&self) -> String {
        format!("\"fleetctl volume backups {}\"", self.unit)
    }

    fn find_by_prefix(&self, id: &str) -> Result<(&Snapshot, &Repository)> {
        let (unit, list) = (&self.unit, self.list_command());
        let mut matching = self.entries();
        matching.retain(|(snapshot, _)| snapshot.backup.id.starts_with(id));
        matching.dedup_by_key(|(snapshot, _)| snapshot.backup.id.clone());
        match matching[..] {
            [found] => Ok(found),
            [] => bail!("{unit} has no backup {id}; {list} lists its backups"),
            _ => bail!("several backups begin with {id}; {list} lists them"),
        }
    }

    /// False for another machine that is searched only in case the record is outdated.
    fn expects_backups_at(&self, location: &Location) -> bool {
        match location {
            Location::Machine(machine) => self.record.machines.contains(machine),
            _ => true,
        }
    }

    fn add_problem(&mut self, location: &Location, cause: &str) {
        let problem = format!("cannot read the backups at {location}: {cause}");
        self.problems.push(problem);
    }
}

fn deployments_with_data_of(cluster: &Cluster, unit: &UnitName) -> Vec<Deployment> {
    let concerns_unit = |deployment: &&Deployment| {
        let steps = deployment.steps.iter();
        let mut backups = steps.filter_map(|step| step.task.backup());
        backups.any(|backup| backup.unit == *unit)
    };
    let deployments = cluster.sets.values().flat_map(|set| &set.deployments);
    deployments.filter(concerns_unit).cloned().collect()
}

impl Volumes {
    pub(super) async fn catalog(
        &self,
        unit: &UnitName,
        progress: &ProgressSender,
    ) -> Result<Catalog> {
        let (target, record) = (
            self.backup_target().await?,
            self.registry.backup_record(unit).await?,
        );
        let cluster = self
            .registry
            .snapshot(&[RecordKind::Machines, RecordKind::Sets])
            .await?;
        Ok(self.search(unit, target, record, cluster, progress).await)
    }

    /// Lists the backups at the target, and on the machines that `cluster` has.
    pub(super) async fn search(
        &self,
        unit: &UnitName,
        target: BackupTarget,
        record: BackupRecord,
        cluster: Cluster,
        progress: &ProgressSender,
    ) -> Catalog {
        let deployments = deployments_with_data_of(&cluster, unit);
        let online = cluster.machines;
        for machine in record
            .machines
            .iter()
            .filter(|id| !online.contains_key(*id))
        {
            progress
                .say(format!(
                    "Machine {} has backups of {unit}, and is offline",
                    machine.short()
                ))
                .await;
        }
        let machines = online.values().filter(|machine| {
            record.machines.contains(&machine.id) || online.len() <= MAX_SEARCHED_MACHINES
        });
        let locations = outside(&target)
            .into_iter()
            .chain(machines.map(|machine| self.location_of(&machine.id)));
        let searched =
            Vec::from_iter(locations.map(|location| repository(location, unit.as_str(), &target)));
        let listings = join_all(
            searched
                .iter()
                .map(|repository| repository.listing(ResticTask::List)),
        )
        .await;
        let mut catalog = Catalog {
            unit: unit.clone(),
            record,
            target: hash_of(&target),
            repositories: Vec::new(),
            deployments,
            problems: Vec::new(),
        };
        for (repository, listing) in searched.into_iter().zip(listings) {
            match listing {
                Ok(listing) => {
                    if let Some(damage) = &listing.damage {
                        catalog.add_problem(&repository.location, damage);
                    }
                    catalog.repositories.push((repository, listing.snapshots));
                }
                Err(error) if catalog.expects_backups_at(&repository.location) => {
                    catalog.add_problem(&repository.location, &format!("{error:#}"));
                }
                Err(_) => {}
            }
        }
        // warn only if backups were found; otherwise the problem becomes the error of the request
        if !catalog.entries().is_empty() {
            for problem in &catalog.problems {
                progress.say(format!("WARNING: {problem}")).await;
            }
        }
        catalog
    }

    pub(crate) async fn list_backups(
        &self,
        unit: &UnitName,
        progress: &ProgressSender,
    ) -> Result<String> {
        let catalog = self.catalog(unit, progress).await?;
        let (entries, problems) = (catalog.entries(), &catalog.problems);
        ensure!(
            !entries.is_empty() || problems.is_empty(),
            problems.join("; ")
        );
        let latest = catalog.select("").ok().map(|(snapshot, _)| snapshot);
        for (snapshot, repository) in entries {
            let backup = VolumeBackup {
                id: snapshot.backup.id.clone(),
                time: snapshot.backup.time,
                machine_id: self
                    .keeper_of(repository)
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                paths: snapshot.paths.clone(),
                unit: unit.to_string(),
                series: snapshot.backup.position.series.clone(),
                foreign: !snapshot.backup.is_own(&catalog.record),
                latest: latest == Some(snapshot),
            };
            progress.send(VolumeReply::Backup(backup)).await;
        }
        Ok(String::new())
    }

    /// Lists what the records know, including the backups of units that were removed.
    pub(crate) async fn list_latest_backups(&self, progress: &ProgressSender) -> Result<String> {
        let records = self
            .registry
            .snapshot(&[RecordKind::Backups])
            .await?
            .volumes
            .backups;
        for (unit, record) in records.iter().filter(|(_, record)| record.backup.time > 0) {
            let backup = VolumeBackup {
                unit: unit.to_string(),
                time: record.backup.time,
                latest: true,
                ..VolumeBackup::default()
            };
            progress.send(VolumeReply::Backup(backup)).await;
        }
        Ok(String::new())
    }
}
