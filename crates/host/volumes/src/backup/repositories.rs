//! Where the backups of a unit go, and where they are.

use anyhow::{Context, Result, anyhow, bail};
use api_types::v2::{BackupTarget, VolumeBackup};
use futures_util::future::join_all;
use model::credentials::UsedCredential;
use model::volume::{BACKUP_KEY, BACKUP_TARGET, BackupRecord};
use model::{Machine, MachineId, protocol};
use records::RecordKind;
use unitfile::UnitName;

use crate::Volumes;
use crate::requests::Progress;
use crate::task::{Location, Report, Repository, ResticTask, TEST_REPOSITORY, Task};

/// Runs a task that reports backups.
pub(super) async fn list(repository: &Repository, task: ResticTask) -> Result<Vec<VolumeBackup>> {
    match Task::Restic(repository.clone(), task).run().await?.pop() {
        Some(Report::Backups(backups)) => Ok(backups),
        _ => bail!("restic has not listed its backups"),
    }
}

fn credential(name: &str) -> UsedCredential {
    UsedCredential {
        name: name.to_owned(),
        version: None,
    }
}

impl Volumes {
    /// The target and the key of backups, with all secrets. The first call creates the key.
    ///
    /// # Errors
    /// The cluster has no credentials, or its store does not answer.
    pub async fn backup_target(&self) -> Result<BackupTarget> {
        let source = self.credentials.as_ref();
        let source = source
            .context("backups need a cluster with certificates; see \"fleetctl cluster init\"")?;
        let read = async |name| {
            source
                .read(&credential(name))
                .await
                .map_err(|it| anyhow!(it))
        };
        let mut key = read(BACKUP_KEY).await?;
        if key.is_none() {
            // only the first of several machines succeeds
            let new = crate::random_text(20)?;
            source
                .restore(&credential(BACKUP_KEY), new.as_bytes())
                .await
                .map_err(|it| anyhow!(it))?;
            key = read(BACKUP_KEY).await?;
        }
        let target = read(BACKUP_TARGET)
            .await?
            .map(|it| serde_json::from_slice(&it))
            .transpose()?;
        let key = String::from_utf8(key.context("cannot store the key of the backups")?)?;
        Ok(BackupTarget {
            key,
            ..target.unwrap_or_default()
        })
    }

    /// Checks that this machine can write to a target, and that its key opens what is there.
    ///
    /// # Errors
    /// Has the message of restic.
    pub async fn test_backup_target(&self, target: &BackupTarget) -> Result<()> {
        let repository = repository(
            outside(target).context("no target")?,
            TEST_REPOSITORY,
            target,
        );
        Task::Restic(repository, ResticTask::Open)
            .run()
            .await
            .map(drop)
    }

    /// Without a target, that is another machine: in another zone, and the same as before.
    pub(super) async fn repository_for_backup(
        &self,
        unit: &UnitName,
        record: &BackupRecord,
    ) -> Result<Repository> {
        let target = self.backup_target().await?;
        if let Some(location) = outside(&target) {
            return Ok(repository(location, unit.as_str(), &target));
        }
        let machines = self
            .registry
            .snapshot(&[RecordKind::Machines])
            .await?
            .machines;
        let zone = machines.get(&self.machine).map_or("", |it| &it.zone);
        let rank = |it: &&Machine| {
            let earlier = record.machines.iter().position(|id| *id == it.id);
            let spread = unitfile::Hash::of(&format!("{unit}{}", it.id));
            (
                it.id == self.machine,
                it.witness,
                it.zone == zone,
                earlier.unwrap_or(usize::MAX),
                spread,
            )
        };
        let able = machines
            .values()
            .filter(|it| it.protocols.include(protocol::VOLUMES) && !it.leaving);
        let machine = able.min_by_key(rank).map_or(&self.machine, |it| &it.id);
        Ok(repository(
            self.location_of(machine),
            unit.as_str(),
            &target,
        ))
    }

    fn location_of(&self, machine: &MachineId) -> Location {
        if *machine == self.machine {
            Location::Here
        } else {
            Location::Machine(machine.clone())
        }
    }

    /// The machine that keeps a repository.
    pub(super) fn keeper_of(&self, repository: &Repository) -> Option<MachineId> {
        match &repository.location {
            Location::Here => Some(self.machine.clone()),
            Location::Machine(machine) => Some(machine.clone()),
            Location::Outside(..) => None,
        }
    }

    /// The backups of a unit in all repositories, the oldest first. A repository that cannot be read is
    /// named in the progress, and in the second result.
    pub(crate) async fn find_backups(
        &self,
        unit: &UnitName,
        progress: &Progress,
    ) -> Result<(Vec<(VolumeBackup, Repository)>, bool)> {
        let (target, record) = (
            self.backup_target().await?,
            self.registry.backup_record(unit).await?,
        );
        let online = self
            .registry
            .snapshot(&[RecordKind::Machines])
            .await?
            .machines;
        let mut is_complete = true;
        for machine in record
            .machines
            .iter()
            .filter(|it| !online.contains_key(*it))
        {
            progress
                .say(format!(
                    "Machine {} has backups of {unit}, and is offline",
                    machine.short()
                ))
                .await;
        }
        // restored records may not know the latest machine
        let machines = online
            .values()
            .filter(|it| it.protocols.include(protocol::VOLUMES))
            .map(|it| &it.id);
        let machines = machines.filter(|it| record.machines.contains(it) || online.len() <= 8);
        let locations = outside(&target)
            .into_iter()
            .chain(machines.map(|it| self.location_of(it)));
        let repositories =
            Vec::from_iter(locations.map(|it| repository(it, unit.as_str(), &target)));
        let lists = join_all(repositories.iter().map(|it| list(it, ResticTask::List))).await;
        let mut all = Vec::new();
        for (repository, backups) in repositories.iter().zip(lists) {
            let machine = self.keeper_of(repository);
            match backups {
                Ok(backups) => all.extend(backups.into_iter().map(|backup| {
                    let machine_id = machine.iter().map(ToString::to_string).collect();
                    (
                        VolumeBackup {
                            machine_id,
                            ..backup
                        },
                        repository.clone(),
                    )
                })),
                Err(_)
                    if machine
                        .as_ref()
                        .is_some_and(|it| !record.machines.contains(it) && *it != self.machine) => {
                }
                Err(error) => {
                    is_complete = false;
                    let place = machine.map_or("the backup target".to_owned(), |it| {
                        format!("machine {}", it.short())
                    });
                    progress
                        .say(format!("Cannot read the backups at {place}: {error:#}"))
                        .await;
                }
            }
        }
        all.sort_by_key(|(backup, _)| backup.time);
        is_complete &= all.last().map_or(0, |it| it.0.time) >= record.time;
        Ok((all, is_complete))
    }
}

fn outside(target: &BackupTarget) -> Option<Location> {
    let location = Location::Outside(target.repository.clone(), target.environment.clone());
    (!target.repository.is_empty()).then_some(location)
}

fn repository(location: Location, name: &str, target: &BackupTarget) -> Repository {
    Repository {
        location,
        name: name.to_owned(),
        key: target.key.clone(),
    }
}
