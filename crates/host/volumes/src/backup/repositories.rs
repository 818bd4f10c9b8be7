//! The target and the key of backups, and the repository to which a backup goes.
//!
//! The *target* is the place for backups outside of the cluster. Without one, machines of the
//! cluster store them.

use anyhow::{Context, Result, anyhow, bail};
use api_types::v2::BackupTarget;
use model::credentials::UsedCredential;
use model::volume::{BACKUP_KEY, BACKUP_TARGET};
use model::{Machine, MachineId};
use records::RecordKind;
use unitfile::UnitName;

use crate::Volumes;
use crate::task::{
    Listing, Location, Report, Repository, ResticTask, TEST_REPOSITORY, Target, Task,
};

impl Repository {
    pub(super) fn task(&self, task: ResticTask) -> Task {
        Task::Restic(Box::new(self.clone()), task)
    }

    /// Runs a task that reports a listing.
    pub(super) async fn listing(&self, task: ResticTask) -> Result<Listing> {
        match self.task(task).run().await?.pop() {
            Some(Report::Listing(listing)) => Ok(listing),
            _ => bail!("restic has not listed its backups"),
        }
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
    #[boxed::future]
    pub async fn backup_target(&self) -> Result<BackupTarget> {
        let source = self.credentials.as_ref();
        let source = source
            .context("backups need a cluster with certificates; see \"fleetctl cluster init\"")?;
        let read = async |name| {
            source
                .read(&credential(name))
                .await
                .map_err(|error| anyhow!(error))
        };
        let mut key = read(BACKUP_KEY).await?;
        if key.is_none() {
            // create a key and read it back: if several machines try at once, only the first
            // succeeds. fleetctl recognizes a saved key by its prefix, and never ships it.
            let new = format!("{BACKUP_KEY}-{}", crate::random_text(20)?);
            source
                .restore(&credential(BACKUP_KEY), new.as_bytes())
                .await
                .map_err(|error| anyhow!(error))?;
            key = read(BACKUP_KEY).await?;
        }
        let target = read(BACKUP_TARGET)
            .await?
            .map(|json| serde_json::from_slice(&json))
            .transpose()?;
        let key = String::from_utf8(key.context("cannot store the key of the backups")?)?;
        Ok(BackupTarget {
            key,
            ..target.unwrap_or_default()
        })
    }

    /// Checks that this machine can use a target, and that its key opens what is there.
    ///
    /// # Errors
    /// Has the message of restic.
    #[boxed::future]
    pub async fn test_backup_target(&self, target: &BackupTarget) -> Result<()> {
        let repository = repository(
            outside(target).context("no target")?,
            TEST_REPOSITORY,
            target,
        );
        repository.listing(ResticTask::Open).await.map(drop)
    }

    /// Chooses the repository for a new backup: the target, or else another machine. It avoids a drained
    /// machine, prefers one in another zone, and then the machine of the previous backup.
    pub(super) async fn repository_for_backup(
        &self,
        unit: &UnitName,
        target: &BackupTarget,
    ) -> Result<Repository> {
        if let Some(location) = outside(target) {
            return Ok(repository(location, unit.as_str(), target));
        }
        let kinds = [RecordKind::Machines, RecordKind::Cordons];
        let model::Cluster {
            machines, cordons, ..
        } = self.registry.snapshot(&kinds).await?;
        let record = self.registry.backup_record(unit).await?;
        let zone = machines
            .get(&self.machine)
            .map_or("", |machine| &machine.zone);
        // the lowest rank wins, so each `true` counts against a machine; the hash spreads the units
        // over machines that are otherwise equal
        let rank = |machine: &&Machine| {
            let earlier = record.machines.iter().position(|id| *id == machine.id);
            let spread = unitfile::Hash::of(&format!("{unit}{}", machine.id));
            (
                machine.id == self.machine,
                cordons
                    .get(&machine.id)
                    .is_some_and(|cordon| cordon.drain.is_some()),
                machine.witness,
                machine.zone == zone,
                earlier.unwrap_or(usize::MAX),
                spread,
            )
        };
        let able = machines.values().filter(|machine| !machine.leaving);
        let machine = able
            .min_by_key(rank)
            .map_or(&self.machine, |machine| &machine.id);
        Ok(repository(self.location_of(machine), unit.as_str(), target))
    }

    pub(super) fn location_of(&self, machine: &MachineId) -> Location {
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
}

/// Returns the hash that identifies a target in the records. The key is part of the input, so that
/// a password in the location cannot be guessed from the hash.
pub(super) fn hash_of(target: &BackupTarget) -> String {
    match target.repository.trim_end_matches('/') {
        "" => String::new(),
        base => unitfile::Hash::of(&format!("{base} {}", target.key)).to_string(),
    }
}

pub(super) fn outside(target: &BackupTarget) -> Option<Location> {
    let location = Location::Outside(Target {
        base: target.repository.clone(),
        environment: target.environment.clone(),
        ca: target.ca.clone(),
    });
    (!target.repository.is_empty()).then_some(location)
}

pub(super) fn repository(location: Location, name: &str, target: &BackupTarget) -> Repository {
    Repository {
        // only repositories on machines need former keys: a target is not accepted with a wrong key
        former_keys: match location {
            Location::Outside(_) => Vec::new(),
            Location::Here | Location::Machine(_) => target.former_keys.clone(),
        },
        location,
        name: name.to_owned(),
        key: target.key.clone(),
    }
}
