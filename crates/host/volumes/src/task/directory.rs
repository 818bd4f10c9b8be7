//! Replaces, mounts and deletes the directory of a volume.
//!
//! A volume is either a *plain* directory or, if it is replicated, the subvolume `live` in a btrfs
//! image (a [`Pool`]). New data is first prepared beside it, as `incoming`, `restored` or the
//! subvolume `next`. Data that is *set aside* is kept under another name.
//!
//! Data that is set aside counts as *moved* if all of it was copied, and as *replaced* if it may
//! have writes that the valid data lacks. After a planned move from m1 to m2, the directory on m1 is
//! moved. After a failover or a restore, it is replaced.
//!
//! Any step may be interrupted and repeated.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use model::volume::{Lineage, OldKind, State, VolumeName};
use serde::{Deserialize, Serialize};
use volume_plan::{Claim, Custody, Location, Reason, Source};

use super::command::{
    copy_locally, create_directory, lock, remove, rename, require_space, run, sync,
};
use super::pool::{LIVE, NEXT, Pool};
use super::prepare::{create_work, require_replaceable, unmount};
use super::{Report, Upkeep, old, report};
use crate::files::{has_entries, survey};
use crate::images;
use crate::place::Place;

pub(super) const INCOMING: &str = "incoming";
pub(super) const RESTORED: &str = "restored";

/// The name of a marker file which says that the plain directory has been copied into the image.
const PACKED: &str = "packed";

/// Where the machine's files stand in the history of a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct History {
    /// The lineage of the valid directory.
    pub(crate) lineage: Lineage,
    /// The machine's own note of the generation that it holds. It has a `size` if that data is in
    /// the image.
    pub(crate) custody: Custody,
}

impl History {
    /// The state of `live`, if that is known.
    fn live(&self) -> Option<State> {
        self.custody.state().filter(|_| self.custody.has_image())
    }

    /// The state of the plain directory, if that is known.
    fn plain(&self) -> Option<State> {
        self.custody.state().filter(|_| !self.custody.has_image())
    }
}

/// Creates the directory of the volume, unless it exists.
fn create(place: &Place) -> Result<()> {
    // let podman create its own volume, because it would make root the owner of a directory that
    // already exists
    if let VolumeName::Podman(name) = &place.name {
        run!("podman", "volume", "create", "--ignore", name)?;
    }
    create_directory(&place.directory, 0o755)
}

/// Puts the prepared data that a claim names at the volume's path.
pub(super) fn install(place: &Place, claim: Claim, history: &History) -> Result<()> {
    match claim.source {
        // create nothing if the claim is on existing data: an empty directory must not replace data
        // that has disappeared since
        Source::InPlace if place.directory.exists() || claim.base.is_some() => {}
        Source::InPlace => create(place).and_then(|()| sync(&place.directory))?,
        Source::Incoming => replace(place, INCOMING, OldKind::Replaced, history)?,
        // the volume is leaving its image, and `restored` is a complete copy of it
        Source::Restored if claim.reason == Reason::Copy => {
            replace(place, RESTORED, OldKind::Moved, history)?
        }
        Source::Restored => replace(place, RESTORED, OldKind::Replaced, history)?,
        Source::Replica { size } => return install_replica(place, size, history),
        Source::Subvolume { .. } => return install_subvolume(place, history),
    }
    // the data has not come from the image, which may still have snapshots of earlier data
    match Pool::open(&place.name)? {
        Some(_) if claim.reason == Reason::Copy => discard(place, history),
        // keep the snapshots for now: the holder deletes them when it has newer ones
        Some(pool) => old::keep_diverged(place, &pool, &history.lineage),
        None => Ok(()),
    }
}

/// Continues the volume from this machine's newest snapshot.
fn install_replica(place: &Place, size: u64, history: &History) -> Result<()> {
    let pool = Pool::create(&place.name, size)?;
    pool.prepare_from_replica()?;
    // `live` may be from an interrupted attempt, so its state is unknown
    make_live(place, &pool, None)?;
    mount(place, history)
}

/// Continues the volume from the subvolume `next`, which has restored data or is empty.
fn install_subvolume(place: &Place, history: &History) -> Result<()> {
    let pool = Pool::require(&place.name)?;
    make_live(place, &pool, history.live())?;
    old::keep_diverged(place, &pool, &history.lineage)?;
    // drop the old snapshots: the new `live` reuses inode numbers of the previous one, so an
    // incremental send could be wrong
    pool.delete_snapshots()?;
    mount(place, history)
}

/// Puts a directory from the work directory in place, unless that has happened.
fn replace(place: &Place, source: &str, kind: OldKind, history: &History) -> Result<()> {
    let source = place.work.join(source);
    if source.exists() {
        set_aside(place, kind, history)?;
        create(place)?;
        rename(&source, &place.directory)?;
    }
    Ok(())
}

/// Lets the subvolume that was prepared take the place of the live one, unless that has happened.
fn make_live(place: &Place, pool: &Pool, replaced: Option<State>) -> Result<()> {
    if pool.path(NEXT).exists() {
        old::keep_live(place, pool, replaced)?;
        rename(&pool.path(NEXT), &pool.path(LIVE))?;
    }
    Ok(())
}

/// Unmounts an image that has failed or was deleted, so that the next mount starts afresh.
pub(super) fn release_failed_image(place: &Place) -> Result<()> {
    let name = &place.name;
    if images::has_failed(name) || (images::is_mounted(name) && !Pool::exists(name)) {
        unmount(place)?;
        Pool::release(name)?;
    }
    Ok(())
}

/// Clears the volume's path of the present data, whether that is in the image or a plain directory.
pub(super) fn set_aside(place: &Place, kind: OldKind, history: &History) -> Result<()> {
    release_failed_image(place)?;
    if let Some(pool) = Pool::open(&place.name)? {
        if matches!(kind, OldKind::Moved) && history.live().is_some() {
            // the latest snapshot, or the directory that replaces `live`, has the same content
            unmount(place)?;
            pool.delete(LIVE)?;
        } else {
            old::keep_live(place, &pool, history.live())?;
        }
    }
    // a plain directory of unknown state may have data of its own, so it counts as replaced
    let kind = history.plain().map_or(OldKind::Replaced, |_| kind);
    old::keep_plain(place, kind, history.plain(), &history.lineage)
}

/// Deletes this machine's copy of a volume. A newest snapshot that has diverged from the valid data
/// is set aside first.
pub(super) fn discard(place: &Place, history: &History) -> Result<()> {
    remove(&place.work.join(INCOMING))?;
    if let Some(pool) = Pool::open(&place.name)? {
        old::keep_diverged(place, &pool, &history.lineage)?;
        pool.delete_snapshots()?;
        pool.remove_if_unused()?;
    }
    Ok(())
}

/// Copies the plain directory into the image. The directory itself stays until the custody names
/// the image.
pub(super) fn pack(place: &Place, size: u64, history: &History) -> Result<()> {
    require_replaceable(place)?;
    let bytes = survey(&place.directory, Duration::MAX)?.bytes;
    ensure!(
        bytes < size,
        "it has {} MiB, which is more than VolumeSize=",
        bytes >> 20
    );
    let pool = Pool::create(&place.name, size)?;
    pool.prepare_from_directory(&place.directory).or_else(|_| {
        // make room and try again: the image may be full of the data that a restore has replaced
        old::keep_diverged(place, &pool, &history.lineage)?;
        old::move_out_of_image(place)?;
        pool.free_space()?;
        pool.prepare_from_directory(&place.directory)
    })?;
    make_live(place, &pool, None)?;
    Ok(fs::write(create_work(place)?.join(PACKED), "")?)
}

/// Mounts `live` at the volume's path. A plain directory that is still there is set aside first.
pub(super) fn mount(place: &Place, history: &History) -> Result<()> {
    release_failed_image(place)?;
    let pool = Pool::require(&place.name)?;
    if place.has_subvolume() {
        return Ok(());
    }
    let mark = place.work.join(PACKED);
    let (kind, state) = match history.live().filter(|_| mark.exists()) {
        // a packed directory has the state from before the first snapshot
        Some(live) => (OldKind::Moved, Some(live.at(0))),
        None => (OldKind::Replaced, history.plain()),
    };
    old::keep_plain(place, kind, state, &history.lineage)?;
    remove(&mark)?;
    create(place)?;
    pool.mount_live(&place.directory)
}

/// Moves the empty mount point as systemd moves a state directory. systemd cannot rename a mount.
pub(super) fn relocate(place: &Place) -> Result<()> {
    let target = place
        .counterpart()
        .context("the volume is not a StateDirectory=")?;
    ensure!(
        target.is_symlink() || !has_entries(&target),
        "{} is in the way; move it away",
        target.display()
    );
    unmount(place)?;
    if target.is_symlink() {
        fs::remove_file(&target)?;
    }
    create_directory(&target, 0o755)?;
    let removed = fs::remove_dir(&place.directory);
    removed.with_context(|| format!("cannot remove {}", place.directory.display()))?;
    Pool::require(&place.name)?.mount_live(&target)
}

/// Makes the directory `restored` a copy of another one.
pub(super) fn copy_to_restored(place: &Place, source: &Path) -> Result<()> {
    let restored = create_work(place)?.join(RESTORED);
    remove(&restored)?;
    require_space(&place.work, survey(source, Duration::MAX)?.bytes)?;
    copy_locally(source, &restored)
}

/// Makes the directory `restored` ready to be installed, and returns where its data is then. For a
/// volume in an image, it is copied into the image if it fits beside the present data. Otherwise it
/// stays a plain directory until the present data has been set aside.
pub(super) fn offer_restored(place: &Place) -> Result<Source> {
    let restored = place.work.join(RESTORED);
    let Some(pool) = Pool::open(&place.name)?.filter(|_| place.has_subvolume()) else {
        return sync(&restored).map(|()| Source::Restored);
    };
    let prepared = pool.prepare_from_directory(&restored);
    let fits_only_alone =
        prepared.is_err() && survey(&restored, Duration::MAX)?.bytes < pool.size()?;
    // the disk then needs room for the present data, which must leave the image
    if fits_only_alone && require_space(&place.work, pool.size()?).is_ok() {
        return sync(&restored).map(|()| Source::Restored);
    }
    let prepared = prepared.context("it does not fit into the image; raise VolumeSize=");
    remove(&restored)?;
    prepared.and(Ok(Source::Subvolume { size: pool.size()? }))
}

pub(super) fn carry_out_upkeep(place: &Place, upkeep: Upkeep) -> Result<()> {
    match upkeep {
        Upkeep::Inspect => {
            Pool::open(&place.name)?.map_or(Ok(()), |pool| report(&Report::Found(pool.replica()?)))
        }
        Upkeep::Prepare(location) => report(&Report::Prepared(prepare(place, &location)?)),
        Upkeep::PrepareEmpty => {
            require_replaceable(place)?;
            let restored = create_work(place)?.join(RESTORED);
            remove(&restored)?;
            create_directory(&restored, 0o755)?;
            report(&Report::Prepared(offer_restored(place)?))
        }
        Upkeep::MakeRoom => make_room(place),
        Upkeep::Reserve => Pool::renew_reservation(&place.name),
        Upkeep::Remove => remove_all(place),
        Upkeep::RemoveOld => remove_old(place),
        Upkeep::Expire(expired) => {
            let mut all = place
                .old_directories()
                .into_iter()
                .filter(|directory| expired.contains(directory));
            all.try_for_each(|directory| old::remove(place, &directory))
        }
    }
}

/// Frees space in the image, if there is one.
fn make_room(place: &Place) -> Result<()> {
    let Some(pool) = Pool::open(&place.name)? else {
        return Ok(());
    };
    old::make_room(place, &pool)?;
    let _lock = lock(&place.name)?;
    pool.delete_incomplete_snapshots()?;
    pool.delete_compared()?;
    if pool.has_abandoned_snapshot()? {
        pool.free_space()?;
    }
    Ok(())
}

/// Deletes all data that was set aside, and an image that has held nothing else.
fn remove_old(place: &Place) -> Result<()> {
    let all = place.old_directories();
    // data that was set aside within the image appears as a link
    let is_in_image = all
        .iter()
        .any(|directory| Path::new(&directory.path).is_symlink());
    for directory in &all {
        old::remove(place, directory)?;
    }
    if is_in_image {
        Pool::require(&place.name)?.remove_if_unused()?;
    }
    Ok(())
}

/// Makes the data at `location` ready to become the valid data. Returns where [`install`] finds it.
fn prepare(place: &Place, location: &Location) -> Result<Source> {
    let missing = format!(
        "the machine has no data of {}; select another one with --machine",
        place.name
    );
    let pool = Pool::open(&place.name)?;
    match location {
        Location::Directory => {
            ensure!(
                has_entries(&place.directory) || place.has_subvolume(),
                missing
            );
            Ok(Source::InPlace)
        }
        Location::Replica => {
            let pool = pool.filter(|pool| pool.snapshots().is_ok_and(|all| !all.is_empty()));
            Ok(Source::Replica {
                size: pool.context(missing)?.size()?,
            })
        }
        Location::Old(old) => {
            ensure!(place.old_directories().contains(old), missing);
            copy_to_restored(place, old.path.as_ref())?;
            offer_restored(place)
        }
    }
}

fn remove_all(place: &Place) -> Result<()> {
    let _lock = lock(&place.name)?;
    require_replaceable(place)?;
    if let VolumeName::Podman(name) = &place.name {
        let users = run!(
            "podman",
            "ps",
            "--all",
            "--format={{.Names}}",
            format!("--filter=volume={name}")
        )?;
        ensure!(
            users.trim().is_empty(),
            "the container {} uses it",
            users.lines().next().unwrap_or_default()
        );
    }
    if place.has_subvolume() {
        run!("umount", &place.directory)?;
    }
    Pool::remove(&place.name)?;
    remove(&place.work)?;
    match &place.name {
        VolumeName::Podman(name) => run!("podman", "volume", "rm", "--force", name).map(drop),
        VolumeName::Path(path) => remove(&place.directory).and_then(|()| {
            // also remove the link that systemd has created for `DynamicUser=`
            if place.is_private() {
                remove(path.as_ref())
            } else {
                Ok(())
            }
        }),
    }
}
