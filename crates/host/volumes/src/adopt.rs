//! Lets a unit continue with a state that this machine has, or without data.

use anyhow::Result;
use model::Cluster;
use model::volume::VolumeName;
use volume_plan::{Found, Location, find_states};

use crate::Volumes;
use crate::backup::date;
use crate::files::has_entries;
use crate::machine::Lock;
use crate::place::{Place, Volume};
use crate::progress::Progress;
use crate::requests::{Subject, Wish, prepared};
use crate::task::{Task, Upkeep};

impl Volumes {
    pub(crate) async fn adopt(
        &self,
        subject: &Subject,
        wish: Wish,
        progress: &Progress,
    ) -> Result<String> {
        let _requests = self.lock(subject.names().map(Lock::Request)).await;
        let cluster = self.read_cluster().await?;
        let (mut sources, mut texts) = (Vec::new(), Vec::new());
        for volume in subject.volumes() {
            let found = self.select(&cluster, &volume, wish)?;
            texts.push(found.as_ref().map_or("without data".to_owned(), describe));
            let base = found.as_ref().and_then(|it| it.state);
            let upkeep = found.map_or(Upkeep::PrepareEmpty, |it| Upkeep::Prepare(it.location));
            sources
                .extend(prepared(Task::Upkeep(volume, upkeep).run().await?).map(|it| (it, base)));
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

    fn select(&self, cluster: &Cluster, volume: &Volume, wish: Wish) -> Result<Option<Found>> {
        let mut all = find_states(cluster, &volume.name).into_iter();
        let newest = all
            .find(|it| it.machine == self.machine)
            .filter(|it| it.location != Location::Directory);
        Ok(match wish {
            Wish::Empty => None,
            Wish::Directory if has_entries(&Place::find(volume)?.directory) => {
                Some(self.own_directory(&volume.name))
            }
            _ => newest.or_else(|| Some(self.own_directory(&volume.name))),
        })
    }

    fn own_directory(&self, name: &VolumeName) -> Found {
        Found {
            machine: self.machine.clone(),
            location: Location::Directory,
            state: self.ledger.get(name).custody.state(),
            written: None,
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
