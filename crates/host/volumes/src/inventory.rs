//! Finds the volumes on the machine's disks, and publishes them.
//!
//! A new unit may use data that is older than the cluster, so the inventory also lists the
//! directories that a unit could name. inotify reports new directories.
//!
//! The *ledger* is the machine's own notes about its volumes, and an entry's *custody* says which
//! generation the machine holds. *Old* directories have data that was set aside when other data
//! replaced it. A *keeper* is the task that manages one volume.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use model::condition::Subject;
use model::volume::{
    DATA_DIRECTORY, Inventory, InventoryEntry, STATE_DIRECTORY, VolumeName, VolumeRecords,
};
use os::file_watch::{AddWatchFlags, FileWatch};
use os::task::spawn_blocking;
use tokio::time::sleep;
use volume_plan::space::Space;

use crate::files::{has_entries, size};
use crate::ledger::{Entries, Entry};
use crate::machine::Lock;
use crate::place::{Layout, Place, Volume, podman_volumes};
use crate::task::{Task, Upkeep, is_installed};
use crate::{Volumes, images, outside_links, unix_time};

/// The most directories that are listed although no unit of the cluster has used them.
const MAX_UNUSED: usize = 500;

/// The pause before each scan. It batches changes, and limits the work if a directory changes all
/// the time.
const PAUSE: Duration = Duration::from_millis(100);

/// How often to look for what inotify does not report: new programs, full images, and the age of
/// old directories.
const INTERVAL: Duration = Duration::from_secs(60);

/// How often a machine without btrfs in its kernel looks whether the module was installed.
const PROBE_INTERVAL: Duration = Duration::from_secs(600);

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The time limit for measuring directories. A machine must answer a request within two seconds.
const MEASURING_TIME: Duration = Duration::from_millis(1500);

impl Volumes {
    pub(crate) async fn keep_inventory(&self) -> Infallible {
        let (mut changes, mut has_kernel_support) = (self.changes(), false);
        let mut next_probe = Instant::now();
        loop {
            let has_tools = ["btrfs", "mkfs.btrfs", "rsync"]
                .into_iter()
                .all(is_installed);
            if has_tools && !has_kernel_support && next_probe <= Instant::now() {
                has_kernel_support = Task::ProbeBtrfs.run().await.is_ok();
                next_probe = Instant::now() + PROBE_INTERVAL;
            }
            let (inotify, delay) = match self
                .publish_inventory(has_tools && has_kernel_support)
                .await
            {
                Ok(inotify) => (inotify, INTERVAL),
                Err(error) => {
                    tracing::debug!(%error, "cannot publish the volumes of this machine");
                    (None, RETRY_DELAY)
                }
            };
            tokio::select! {
                () = changes.next() => {}
                () = self.disks_changed.notified() => {}
                Some(()) = has_event(inotify.as_ref()) => {}
                () = sleep(delay) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Deletes the directories whose time has come, frees space in full images, and keeps the space
    /// of all images reserved.
    pub(crate) async fn keep_freeing_space(&self) -> Infallible {
        self.mount_images().await;
        loop {
            self.renew_reservations().await;
            sleep(INTERVAL).await;
            let inventory = self
                .records
                .borrow()
                .inventories
                .get(&self.machine)
                .cloned();
            for (name, entry) in inventory.iter().flat_map(|inventory| &inventory.volumes) {
                if let Err(error) = self.free_space(name, entry).await {
                    tracing::warn!(volume = %name, %error, "cannot free space");
                }
            }
        }
    }

    /// Reserves the space again that `fstrim` has taken from images.
    async fn renew_reservations(&self) {
        let entries = self.ledger.entries.borrow().clone();
        let is_short = |name: &&VolumeName| {
            images::reservation(name).is_some_and(|reservation| reservation.missing() > 0)
        };
        for name in entries.keys().filter(is_short) {
            let task = Task::Upkeep(self.ledger.volume(name), Upkeep::Reserve);
            // the inventory reports a disk that lacks the space
            if let Err(error) = task.run().await {
                tracing::debug!(volume = %name, %error, "cannot reserve the space of an image");
            }
            self.disks_changed.notify_one();
        }
    }

    /// Mounts all images. Even an image that no keeper uses may contain states that were set aside.
    async fn mount_images(&self) {
        let entries = self.ledger.entries.borrow().clone();
        for name in entries
            .keys()
            .filter(|name| images::may_exist(name) && !images::is_mounted(name))
        {
            if let Err(error) = Task::Upkeep(self.ledger.volume(name), Upkeep::Inspect)
                .run()
                .await
            {
                tracing::warn!(volume = %name, %error, "cannot mount an image");
            }
        }
    }

    async fn free_space(&self, name: &VolumeName, entry: &InventoryEntry) -> anyhow::Result<()> {
        let (volume, record, now) = (self.ledger.volume(name), self.record(name), unix_time());
        if entry.full {
            Task::Upkeep(volume.clone(), Upkeep::MakeRoom).run().await?;
            self.disks_changed.notify_one();
        }
        let mut times = entry
            .old
            .iter()
            .filter_map(|old| old.expires(record.as_ref()));
        if times.any(|expiry| expiry <= now.as_secs()) {
            // lock the volume, because an operator may be adopting the directory
            let _request = self.lock([Lock::Request(name.clone())]).await;
            let expired = volume_plan::expired(&self.read_cluster().await?, name, &entry.old, now);
            for old in &expired {
                tracing::info!(volume = %name, path = old.path, "deleting data whose lifetime has ended");
            }
            Task::Upkeep(
                volume,
                Upkeep::Expire(expired.into_iter().cloned().collect()),
            )
            .run()
            .await?;
            self.disks_changed.notify_one();
        }
        Ok(())
    }

    /// Scans the disks and publishes the inventory if it has changed. Returns a watch for the next
    /// change.
    async fn publish_inventory(&self, can_replicate: bool) -> anyhow::Result<Option<FileWatch>> {
        self.note_users().await?;
        let entries = self.ledger.entries.borrow().clone();
        let records = self.records.borrow().clone();
        let published = records.inventories.get(&self.machine).cloned();
        let (volumes, inotify) = spawn_blocking(move || scan(&entries, &records)).await?;
        let room = images::disk().map_or(u64::MAX, Space::room);
        let sizes = self
            .ledger
            .entries
            .borrow()
            .keys()
            .filter_map(|name| {
                Some((
                    name.clone(),
                    images::reservation(name)?.size_to_publish(room),
                ))
            })
            .collect();
        let is_known = |name: &VolumeName| volumes.contains_key(name) || images::may_exist(name);
        // drop the ledger's entries of unused, unmanaged volumes of which nothing is left on the
        // disks
        let forget = |all: &mut Entries| {
            all.retain(|name, entry| entry.is_in_use || entry.is_managed() || is_known(name))
        };
        self.ledger.update_all(forget).await?;
        // require a membership, so that a clone of this machine, which is refused one, publishes
        // nothing
        let boot_id = self.membership()?.machine.boot_id;
        let disk = images::disk().filter(|_| can_replicate);
        let room = disk.map(|disk| {
            disk.room_to_publish(published.as_ref().and_then(|inventory| inventory.room))
        });
        let inventory = Inventory {
            volumes,
            can_replicate,
            images: sizes,
            room,
            boot_id,
        };
        if published.as_ref() != Some(&inventory) {
            self.registry
                .put_inventory(&self.machine, &inventory)
                .await?;
        }
        Ok(inotify)
    }

    /// Notes in the ledger which unit uses each volume; of several units, the first.
    pub(crate) async fn note_users(&self) -> io::Result<()> {
        let Some(users) = self.link.users.borrow().clone() else {
            return Ok(());
        };
        let note = |all: &mut Entries| {
            let mut in_use = BTreeSet::new();
            for user in users.iter().filter(|user| user.is_assigned || user.is_up) {
                let spec = &user.version.spec;
                for name in spec.requirements.volume_names() {
                    let is_first_user = in_use.insert(name);
                    if !is_first_user {
                        continue;
                    }
                    let entry = all.entry(name.clone()).or_default();
                    if !entry.is_in_use {
                        entry.used = unix_time().as_secs();
                    }
                    entry.unit = Some(spec.names.record.clone());
                    entry.layout = Layout::of(&spec.requirements);
                }
            }
            all.iter_mut()
                .for_each(|(name, entry)| entry.is_in_use = in_use.contains(name));
        };
        self.ledger.update_all(note).await
    }

    /// Measures directories of this machine: what was set aside at each path or, for an empty path,
    /// the volume itself.
    #[boxed::future]
    pub async fn sizes(&self, wanted: Vec<(VolumeName, String)>) -> Vec<Option<u64>> {
        let deadline = Instant::now() + MEASURING_TIME;
        let measure = |(name, path): (VolumeName, String)| {
            let volume = self.ledger.volume(&name);
            let size = spawn_blocking(move || {
                let place = Place::find(&volume).ok()?;
                size(
                    if path.is_empty() {
                        &place.directory
                    } else {
                        Path::new(&path)
                    },
                    deadline,
                )
            });
            async { size.await.ok().flatten() }
        };
        futures_util::future::join_all(wanted.into_iter().map(measure)).await
    }
}

async fn has_event(inotify: Option<&FileWatch>) -> Option<()> {
    inotify?.changed().await.ok()
}

/// Lists the volumes. Each directory is watched before it is read.
fn scan(
    entries: &Entries,
    records: &VolumeRecords,
) -> (BTreeMap<VolumeName, InventoryEntry>, Option<FileWatch>) {
    let inotify = FileWatch::new().ok();
    let watch = |path: &Path| {
        let Some(inotify) = &inotify else {
            return;
        };
        let flags = AddWatchFlags::IN_CREATE | AddWatchFlags::IN_DELETE | AddWatchFlags::IN_MOVE;
        // watch the nearest ancestor that exists, which reports when the next level is created
        for ancestor in path.ancestors() {
            if inotify.add(ancestor, flags).is_ok() {
                break;
            }
        }
    };
    // watch for new images, which the task of a replica creates without telling the keeper
    watch(images::DIRECTORY.as_ref());
    let mut names = BTreeSet::from_iter(possible_names(&watch).take(MAX_UNUSED));
    names.extend(entries.keys().cloned());
    let volumes = names.into_iter().filter_map(|name| {
        let entry = entries.get(&name).cloned().unwrap_or_default();
        let found = inspect(&name, entry, records, &watch)?;
        Some((name, found))
    });
    (volumes.collect(), inotify)
}

/// Describes what the disks have of one volume; `None` if neither data nor old directories.
fn inspect(
    name: &VolumeName,
    entry: Entry,
    records: &VolumeRecords,
    watch: &impl Fn(&Path),
) -> Option<InventoryEntry> {
    let place = Place::find(&Volume {
        name: name.clone(),
        layout: entry.layout,
    })
    .ok()?;
    // whether an empty directory counts as the volume; it may be just the mount point of an
    // unmounted image
    let counts_if_empty = || match (entry.custody.held, entry.custody.size) {
        // held in an image
        (Some(_), Some(_)) => place.has_subvolume(),
        // held as a plain directory
        (Some(_), None) => place.directory.is_dir(),
        (None, _) => entry.is_in_use && records.managed(name).is_none() && place.directory.is_dir(),
    };
    let has_data = || has_entries(&place.directory) || counts_if_empty();
    let mut absent = !has_data();
    if absent {
        // look again after adding the watch, so that data which appears in between is not missed
        watch(&place.directory);
        absent = !has_data();
    }
    // watch for snapshots that the task of a replica sets aside without telling the keeper
    if entry.has_copy {
        watch(&place.work);
    }
    let old = place.old_directories();
    let is_managed = |path: &Path| {
        path.starts_with(images::DIRECTORY)
            || records.contain(&Subject::File(path.to_string_lossy().into_owned()))
    };
    let outside_link = entry
        .custody
        .held
        .and_then(|_| outside_links::find(&place.directory, is_managed));
    let found = InventoryEntry {
        outside_link,
        unit: entry.unit,
        used: entry.used,
        absent,
        full: place.is_full(),
        old,
    };
    (!absent || !found.old.is_empty()).then_some(found)
}

/// Lists podman's named volumes and the directories in the usual places for data, and watches for
/// new ones.
fn possible_names(watch: &impl Fn(&Path)) -> impl Iterator<Item = VolumeName> {
    let children = |directory: PathBuf| {
        watch(&directory);
        let entries = os::file::entries(directory);
        let directories = entries.filter(|entry| entry.path().is_dir());
        let names = directories.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.starts_with('.'))
    };
    let paths = [DATA_DIRECTORY, "/srv", STATE_DIRECTORY].map(|root| {
        children(root.into()).filter_map(move |name| VolumeName::path(&format!("{root}/{name}")))
    });
    let named = children(podman_volumes()).filter_map(|name| VolumeName::podman(&name));
    // podman names an anonymous volume with 64 digits
    let is_anonymous = |name: &str| {
        name.len() > 64
            && name
                .bytes()
                .rev()
                .take(64)
                .all(|byte| byte.is_ascii_hexdigit())
    };
    named
        .filter(move |name| !is_anonymous(&name.to_string()))
        .chain(paths.into_iter().flatten())
}
