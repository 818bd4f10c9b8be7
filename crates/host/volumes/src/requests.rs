//! Takes the requests of operators; adopts and removes volumes.
//!
//! To replace the data of a volume, a request prepares a directory and notes a *claim* on it in the
//! machine's ledger. The volume's [keeper](crate::keeper) then updates the record and installs the
//! data.
//!
//! The *ledger* is the machine's own notes on its disk. A volume's *custody* in it has the
//! generation that the machine holds, and the claim.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api_types::v2::{VolumeAction, VolumeReply};
use model::volume::{State, VolumeName, VolumeRecord};
use model::{MachineId, Requirements};
use records::RecordKind;
use tokio::sync::mpsc;
use tokio::time::timeout;
use unitfile::UnitName;
use volume_plan::{Custody, Source, Stamp};

use crate::ledger::Entries;
use crate::machine::{Lock, uses};
use crate::operation::OwnOperation;
use crate::place::Place;
use crate::place::{Layout, Volume};
use crate::progress::ProgressSender;
use crate::task::{Report, Task, Upkeep};
use crate::{Volumes, unix_time};

/// How long a removal waits for units to stop: a little more than systemd's default stop timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(100);

/// A unit whose volumes are managed.
pub(crate) struct Subject {
    pub(crate) unit: UnitName,
    pub(crate) options: model::volume::Volumes,
    pub(crate) layout: Layout,
}

impl Subject {
    pub(crate) fn new(unit: &UnitName, requirements: &Requirements) -> Option<Subject> {
        let options = requirements.managed_volumes()?.clone();
        Some(Subject {
            unit: unit.clone(),
            options,
            layout: Layout::of(requirements),
        })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = VolumeName> + use<> {
        self.options.names.clone().into_iter()
    }

    pub(crate) fn volumes(&self) -> Vec<Volume> {
        self.names()
            .map(|name| Volume {
                name,
                layout: self.layout,
            })
            .collect()
    }
}

/// The data with which a unit continues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WantedData<'a> {
    /// The directories that were set aside at these paths, one for each volume.
    SetAside(&'a [String]),
    /// No data: an empty directory.
    Empty,
    /// The machine's newest state.
    Newest,
    /// What an operator has put at the volume's path, or else the newest state.
    Directory,
}

impl Volumes {
    /// Carries out a request on this machine, even if its client leaves.
    pub fn carry_out(&self, action: VolumeAction, author: String) -> mpsc::Receiver<VolumeReply> {
        let ((sender, replies), volumes) = (mpsc::channel(4), self.clone());
        os::task::spawn(async move {
            let progress = ProgressSender(Some(sender));
            let result = Box::pin(volumes.serve(action, &author, &progress)).await;
            volumes.disks_changed.notify_one();
            progress
                .send(result.map_or_else(
                    |error| VolumeReply::Error(format!("{error:#}")),
                    VolumeReply::Done,
                ))
                .await;
        });
        replies
    }

    async fn serve(
        &self,
        action: VolumeAction,
        author: &str,
        progress: &ProgressSender,
    ) -> Result<String> {
        ensure!(
            *self.is_loaded.borrow(),
            "machine {} has not loaded the state of its volumes yet",
            self.machine.short()
        );
        // wait until the operations of an earlier fleetd have been sorted out
        drop(self.lock([Lock::Interrupted]).await);
        match OwnOperation::begin(&self.registry, &self.machine, &action, author).await? {
            Some(operation) => {
                let work = Box::pin(self.act(action, Some(&operation), progress));
                operation.carry_out(work, progress).await
            }
            None => Box::pin(self.act(action, None, progress)).await,
        }
    }

    /// Carries out the requests that an earlier process of fleetd has begun. Their clients have left.
    pub(crate) async fn resume(&self, interrupted: Vec<(OwnOperation<'_>, VolumeAction)>) {
        // wait for the agent, because a request needs a membership and the machine's units
        let _ = self.link.users.subscribe().wait_for(Option::is_some).await;
        let progress = &ProgressSender::default();
        for (operation, action) in interrupted {
            let work = Box::pin(async {
                match operation.replacing() {
                    Some((unit, since)) => self.finish_replacement(unit, since).await,
                    None => self.act(action, Some(&operation), progress).await,
                }
            });
            if let Err(error) = operation.carry_out(work, progress).await {
                tracing::warn!(%error, "an interrupted restore has failed");
            }
        }
    }

    /// Finds out what has become of a restore that was interrupted at its last step. It is not repeated,
    /// because the unit may have written since.
    async fn finish_replacement(&self, unit: &str, since: u128) -> Result<String> {
        for name in self.subject(unit).await?.names() {
            self.changes()
                .until(|| self.ledger.get(&name).custody.claim.is_none())
                .await;
            // The restore has taken place if the held data was claimed after the request, and
            // descends from no earlier state. `branch` is the time of the claim, in microseconds
            // like `since`.
            let is_claimed = u128::from(self.ledger.get(&name).custody.branch) >= since;
            ensure!(
                is_claimed
                    && self
                        .record(&name)
                        .is_some_and(|record| record.lineage().is_root()),
                "fleetd on machine {} has restarted, and has not replaced {name}; try again",
                self.machine.short()
            );
            self.await_protection(
                &name,
                self.ledger.get(&name).custody.state(),
                self.count_replicas(&name).await?,
                &ProgressSender::default(),
            )
            .await?;
        }
        Ok("its backup".to_owned())
    }

    /// Carries out an action, and returns the text for the client, which may be empty.
    async fn act(
        &self,
        action: VolumeAction,
        operation: Option<&OwnOperation<'_>>,
        progress: &ProgressSender,
    ) -> Result<String> {
        // only the actions that replace a unit's data await this, before they stop the unit
        let may_stop = Box::pin(async {
            match operation {
                Some(operation) => operation.until_unit_may_stop(progress).await,
                None => Ok(()),
            }
        });
        match action {
            VolumeAction::Backup { unit } => {
                let (_id, text) = self.back_up(&self.subject(&unit).await?, progress).await?;
                Ok(text)
            }
            VolumeAction::ListBackups { unit } if unit.is_empty() => {
                self.list_latest_backups(progress).await
            }
            VolumeAction::ListBackups { unit } => self.list_backups(&unit.parse()?, progress).await,
            VolumeAction::Verify { unit, backup } => {
                self.verify(&unit.parse()?, &backup, progress).await
            }
            VolumeAction::RemoveBackups {
                unit,
                backups,
                foreign,
            } => {
                self.remove_backups(&unit.parse()?, &backups, foreign, progress)
                    .await
            }
            VolumeAction::Export { unit, backup } => {
                self.export(&unit.parse()?, &backup, progress).await
            }
            VolumeAction::Restore { unit, backup, from } => {
                let from = if from.is_empty() { &unit } else { &from };
                self.restore(&unit.parse()?, &from.parse()?, &backup, may_stop, progress)
                    .await
            }
            VolumeAction::Adopt {
                unit,
                empty,
                newest,
            } => {
                let wanted = match (empty, newest) {
                    (true, _) => WantedData::Empty,
                    (false, true) => WantedData::Newest,
                    (false, false) => WantedData::Directory,
                };
                may_stop.await?;
                self.adopt(&self.subject(&unit).await?, wanted, progress)
                    .await
            }
            VolumeAction::AdoptOld { unit, paths } => {
                may_stop.await?;
                self.adopt(
                    &self.subject(&unit).await?,
                    WantedData::SetAside(&paths),
                    progress,
                )
                .await
            }
            VolumeAction::Acknowledge { volume } => {
                self.forget_lost_writes(&volume.parse()?, None).await?;
                Ok(String::new())
            }
            VolumeAction::Remove { volume, old } => self.remove(&volume.parse()?, old).await,
        }
    }

    pub(crate) async fn subject(&self, unit: &str) -> Result<Subject> {
        let unit = UnitName::parse(unit)?;
        let units = self
            .registry
            .unit_snapshot(std::slice::from_ref(&unit))
            .await?
            .cluster
            .units;
        let requirements = units.get(&unit).and_then(|unit| unit.requirements.as_ref());
        requirements
            .and_then(|requirements| Subject::new(&unit, requirements))
            .context("it has no managed volume")
    }

    /// Claims all volumes of a unit with one note, and waits until their keepers have installed them
    /// and they have as many replicas as before. Each source comes with its state, if that is known.
    pub(crate) async fn claim(
        &self,
        subject: &Subject,
        sources: &[(Source, Option<State>)],
        progress: &ProgressSender,
    ) -> Result<()> {
        ensure!(
            sources.len() == subject.options.names.len(),
            "not all volumes are ready"
        );
        // count the replicas before the claim, to wait for the same number at the end
        let mut replicated = Vec::new();
        for name in subject
            .names()
            .filter(|_| subject.options.mode.is_replicated())
        {
            replicated.push((self.count_replicas(&name).await?, name));
        }
        let stamps = self.note_claims(subject, sources).await?;
        progress
            .say(format!("Replacing the data of {}", subject.unit))
            .await;
        let mut states = BTreeMap::new();
        for (name, stamp) in stamps {
            let installed = self.await_claim(&name, stamp).await?;
            states.insert(name, installed.state());
        }
        for (count, name) in replicated {
            self.await_protection(&name, states[&name], count, progress)
                .await?;
        }
        Ok(())
    }

    /// Writes a claim on each volume of a unit to the ledger. Returns the stamps that identify them.
    async fn note_claims(
        &self,
        subject: &Subject,
        sources: &[(Source, Option<State>)],
    ) -> Result<Vec<(VolumeName, Option<Stamp>)>> {
        let _custodies = self.lock(subject.names().map(Lock::Custody)).await;
        let mut stamps = Vec::new();
        let note = |all: &mut Entries| {
            for (name, (source, base)) in subject.names().zip(sources) {
                let record = self.record(&name);
                let entry = all.entry(name.clone()).or_default();
                entry.custody =
                    entry
                        .custody
                        .claiming(*source, *base, record.as_ref(), unix_time());
                (entry.unit, entry.layout) = (Some(subject.unit.clone()), subject.layout);
                stamps.push((name, entry.custody.claim.map(|claim| claim.stamp)));
            }
        };
        self.ledger.update_all(note).await?;
        Ok(stamps)
    }

    /// Waits until the claim with `stamp` has left the ledger, and returns the custody after that.
    /// Fails unless the keeper has installed the claimed data.
    async fn await_claim(&self, name: &VolumeName, stamp: Option<Stamp>) -> Result<Custody> {
        let custody = |all: &Entries| {
            all.get(name)
                .map_or_else(Custody::default, |entry| entry.custody)
        };
        let is_decided = |all: &Entries| custody(all).claim.map(|claim| claim.stamp) != stamp;
        let mut entries = self.ledger.entries.subscribe();
        let decided = custody(&*entries.wait_for(is_decided).await?);
        ensure!(
            decided.held == stamp,
            "another machine has taken {name} meanwhile; try again"
        );
        Ok(decided)
    }

    /// Deletes a volume from this machine or, with `only_old`, just the data that was set aside.
    async fn remove(&self, name: &VolumeName, only_old: bool) -> Result<String> {
        let _request = self.lock([Lock::Request(name.clone())]).await;
        let volume = self.ledger.volume(name);
        if only_old {
            Task::Upkeep(volume, Upkeep::RemoveOld).run().await?;
            self.forget_lost_writes(name, Some(&self.machine)).await?;
            return Ok(String::new());
        }
        // wait for its units to go: a unit that was destroyed a moment ago may still be stopping
        let mut users = self.link.users.subscribe();
        let _ = timeout(
            STOP_TIMEOUT,
            users.wait_for(|all| !all.iter().flatten().any(|user| uses(user, name))),
        )
        .await;
        let _custody = self.lock([Lock::Custody(name.clone())]).await;
        if let Some(user) = self.users_of(name).first() {
            bail!("{} still uses it", user.version.spec.names.record);
        }
        let is_replica = self
            .record(name)
            .is_some_and(|record| !record.ended && record.replicas.contains(&self.machine));
        ensure!(
            !is_replica,
            "the machine keeps a replica of it; --old removes what was set aside"
        );
        self.end_record(name, &self.machine).await?;
        Task::Upkeep(volume, Upkeep::Remove).run().await?;
        self.ledger.update_all(|all| drop(all.remove(name))).await?;
        Ok(String::new())
    }

    /// Ends the warning about the failover from this machine, if the data that the machine has set
    /// aside shows that no write was lost.
    pub(crate) async fn clear_harmless_failover(&self, name: &VolumeName) -> Result<()> {
        let Some(record) = self.record(name) else {
            return Ok(());
        };
        let mut snapshots = Place::find(&self.ledger.volume(name))?.snapshots_set_aside();
        if snapshots.any(|last| volume_plan::has_lost_nothing(&record, &self.machine, last)) {
            tracing::info!(volume = %name, "the failover has lost no write");
            self.forget_lost_writes(name, Some(&self.machine)).await?;
        }
        Ok(())
    }

    /// Ends the warning about the failovers from one earlier holder, or from all.
    async fn forget_lost_writes(
        &self,
        name: &VolumeName,
        holder: Option<&MachineId>,
    ) -> Result<()> {
        loop {
            let records = self
                .registry
                .snapshot(&[RecordKind::Volumes])
                .await?
                .volumes;
            let Some(record) = records.managed(name) else {
                return Ok(());
            };
            let mut next = record.clone();
            if let Some(holder) = holder {
                next.lost_writes.remove(holder);
            } else {
                next.lost_writes.clear();
            }
            if next == *record {
                return Ok(());
            }
            let is_written = self.membership()?.put_volume(name, &next, None).await?;
            if is_written {
                return Ok(());
            }
        }
    }

    /// Takes a volume out of the records of a machine that is offline. Its files stay there.
    ///
    /// # Errors
    /// The store does not answer.
    #[boxed::future]
    pub async fn forget(&self, name: &VolumeName, machine: &MachineId) -> Result<()> {
        self.end_record(name, machine).await?;
        let records = self
            .registry
            .snapshot(&[RecordKind::Inventories])
            .await?
            .volumes;
        if let Some(inventory) = records.inventories.get(machine) {
            let mut inventory = inventory.clone();
            inventory.volumes.remove(name);
            self.registry.put_inventory(machine, &inventory).await?;
        }
        Ok(())
    }

    /// Marks the record of a volume as removed, if it names `holder`. The volume's backups are
    /// kept.
    async fn end_record(&self, name: &VolumeName, holder: &MachineId) -> Result<()> {
        if let Some(record) = self
            .record(name)
            .filter(|record| record.machine == *holder && !record.removed)
        {
            self.keep_backups_of(name, holder).await?;
            let ended = VolumeRecord {
                ended: true,
                removed: true,
                ..record
            };
            let is_written = self.membership()?.put_volume(name, &ended, None).await?;
            ensure!(is_written, "it is moving; try again");
        }
        Ok(())
    }
}

pub(crate) fn prepared(reports: Vec<Report>) -> impl Iterator<Item = Source> {
    reports.into_iter().filter_map(|report| match report {
        Report::Prepared(source) => Some(source),
        _ => None,
    })
}
