//! Lets a unit continue with a state that this machine has, or without data.
//!
//! A *state* is one version of a volume's data: the directory at its path, a replica, or a
//! directory that was set aside when other data replaced it.

use anyhow::{Context, Result};
use model::Cluster;
use model::volume::{State, VolumeName};
use volume_plan::{Found, Location, find_states};

use crate::Volumes;
use crate::backup::date;
use crate::files::has_entries;
use crate::machine::Lock;
use crate::place::{Place, Volume};
use crate::progress::ProgressSender;
use crate::requests::{Subject, WantedData, prepared};
use crate::task::{Task, Upkeep};

impl Volumes {
    /// Makes the `wanted` data the valid data of a unit's volumes. Returns a description for
    /// people.
    ///
    /// The data of each volume is prepared first. The unit's backups are then exempted from expiry,
    /// because they may have writes that the new data lacks. Only the claim replaces anything.
    pub(crate) async fn adopt(
        &self,
        subject: &Subject,
        wanted: WantedData<'_>,
        progress: &ProgressSender,
    ) -> Result<String> {
        let _requests = self.lock(subject.names().map(Lock::Request)).await;
        let cluster = self.read_cluster().await?;
        let (mut sources, mut texts) = (Vec::new(), Vec::new());
        for volume in subject.volumes() {
            let found = self.select(&cluster, &volume, wanted)?;
            texts.push(found.as_ref().map_or("without data".to_owned(), describe));
            let base = found.as_ref().and_then(Found::base);
            let upkeep = match found {
                Some(found) => Upkeep::Prepare(found.location),
                None => Upkeep::PrepareEmpty,
            };
            let reports = Task::Upkeep(volume, upkeep).run().await?;
            sources.extend(prepared(reports).map(|source| (source, base)));
        }
        self.keep_backups(&subject.unit, self.holds(subject))
            .await?;
        self.claim(subject, &sources, progress).await?;
        texts.dedup();
        Ok(format!(
            "on machine {} {}",
            self.machine.short(),
            texts.join(", and ")
        ))
    }

    /// Finds the `wanted` data of one volume on this machine; none stands for an empty directory.
    fn select(
        &self,
        cluster: &Cluster,
        volume: &Volume,
        wanted: WantedData<'_>,
    ) -> Result<Option<Found>> {
        Ok(match wanted {
            WantedData::Empty => None,
            WantedData::SetAside(paths) => {
                let mut all = Place::find(volume)?.old_directories().into_iter();
                let old = all
                    .find(|old| paths.contains(&old.path))
                    .with_context(|| self.missing_state_message(volume))?;
                Some(Found {
                    machine: self.machine.clone(),
                    state: old.state,
                    written: old.written,
                    is_damaged: old.damaged,
                    location: Location::Old(old),
                })
            }
            WantedData::Directory if has_entries(&Place::find(volume)?.directory) => {
                Some(self.own_directory(&volume.name))
            }
            WantedData::Directory | WantedData::Newest => {
                Some(self.newest_own_state(cluster, &volume.name))
            }
        })
    }

    /// Returns the newest state that the records list on this machine, or else its directory.
    fn newest_own_state(&self, cluster: &Cluster, name: &VolumeName) -> Found {
        let mut newest_first = find_states(cluster, name).into_iter();
        match newest_first.find(|found| found.machine == self.machine) {
            Some(found) if found.location != Location::Directory => found,
            // describe the directory from the machine's own ledger instead of the records
            _ => self.own_directory(name),
        }
    }

    /// Returns the path at which this machine has set all writes of a generation aside, for each volume.
    pub(crate) fn find_set_aside(
        &self,
        subject: &Subject,
        generations: &[u64],
    ) -> Result<Vec<String>> {
        let find = |(volume, generation): (&Volume, &u64)| {
            let is_wanted =
                |state: State| (state.generation, state.snapshot) == (*generation, State::END);
            let mut all = Place::find(volume)?.old_directories().into_iter();
            Ok(all
                .rfind(|old| old.state.is_some_and(is_wanted))
                .with_context(|| self.missing_state_message(volume))?
                .path)
        };
        subject
            .volumes()
            .iter()
            .zip(generations)
            .map(find)
            .collect()
    }

    fn missing_state_message(&self, volume: &Volume) -> String {
        format!(
            "machine {} does not have that state of {}; \"fleetctl volume list\" shows where \
             data is set aside",
            self.machine.short(),
            volume.name
        )
    }

    fn own_directory(&self, name: &VolumeName) -> Found {
        Found {
            machine: self.machine.clone(),
            location: Location::Directory,
            state: self.ledger.get(name).custody.state(),
            written: None,
            is_damaged: false,
        }
    }
}

fn describe(found: &Found) -> String {
    match &found.location {
        Location::Directory => "with its directory".to_owned(),
        Location::Replica => format!("with the replica of {}", date(found.written.unwrap_or(0))),
        Location::Old(old) => format!(
            "with the directory that was set aside on {}",
            date(old.since)
        ),
    }
}
