//! Loaded units that belong beside another one (`MachineOf=`), such as the service of a timer that
//! chooses the machine. They are sent before that unit is started, and waited for afterwards.

use std::collections::BTreeMap;

use client::{Client, UnitWatch, unit_file};
use unitfile::UnitFile;

use super::planned_changes::{Put, prepare};
use crate::args::Blocking;
use crate::unit_changes::{Sent, UnitChange, replace_files, send_changes, wait_for_changes};
use crate::wait::Goal;

/// Followers whose changes were sent.
pub(super) struct Followers {
    changes: Vec<UnitChange>,
    sent: Sent,
    watch: UnitWatch,
    /// The timer, socket or path unit of each follower that has one.
    starters: BTreeMap<String, String>,
    /// The previous files of these followers.
    previous_files: BTreeMap<String, UnitFile>,
}

impl Followers {
    pub(super) async fn send(client: &Client, puts: &[&Put<'_>]) -> anyhow::Result<Self> {
        let (mut starters, mut previous_files) = (BTreeMap::new(), BTreeMap::new());
        for Put { name, change, .. } in puts {
            let Some(starter) = &change.started_by else {
                continue;
            };
            starters.insert((*name).to_owned(), starter.to_string());
            let file = client.unit(name).await?.and_then(|it| unit_file(&it).ok());
            previous_files.extend(file.map(|file| ((*name).to_owned(), file)));
        }
        let (changes, watch) = prepare(client, puts).await?;
        let sent = send_changes(client, Goal::Loaded, &changes).await?;
        Ok(Followers {
            changes,
            sent,
            watch,
            starters,
            previous_files,
        })
    }

    /// Waits for the followers, after the `others` were waited for. Returns whether all succeeded.
    pub(super) async fn finish(
        mut self,
        client: &Client,
        others: &[&Put<'_>],
        blocking: &Blocking,
    ) -> anyhow::Result<bool> {
        if !blocking.no_block && !self.starters.is_empty() {
            self.follow_starters(client, others, blocking).await?;
        }
        let watch = (!blocking.no_block).then_some(self.watch);
        let waited = wait_for_changes(
            client,
            Goal::Loaded,
            &self.changes,
            self.sent,
            blocking,
            watch,
        );
        Ok(waited.await?.is_empty())
    }

    /// Ends the wait for followers whose starter is skipped on all machines, or has returned to its
    /// previous file. The latter return as well: otherwise the two might wait for each other.
    async fn follow_starters(
        &mut self,
        client: &Client,
        others: &[&Put<'_>],
        blocking: &Blocking,
    ) -> anyhow::Result<()> {
        let names = self.starters.values().cloned().collect();
        let (statuses, _) = client.watch_units(names).await?;
        let mut restored = Vec::new();
        for (follower, starter) in &self.starters {
            let Some(status) = statuses.iter().find(|status| status.name == *starter) else {
                continue;
            };
            let put = others.iter().find(|put| put.name == starter);
            let new_file = put.and_then(|put| put.change.file.as_ref());
            let has_returned = status.next_hash.is_empty()
                && new_file.is_some_and(|file| file.hash().to_string() != status.hash);
            if has_returned {
                restored.extend(self.previous_files.remove_entry(follower));
            }
            if has_returned || status.skipped {
                self.changes.retain(|it| it.before.name != *follower);
            }
        }
        replace_files(client, restored, blocking).await.map(drop)
    }
}
