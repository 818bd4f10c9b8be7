//! Replaces, sets aside and deletes the directory of a volume.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use model::volume::{KEEP_MOVED, OldDirectory, OldKind, VolumeName};
use volume_plan::{Claim, Reason, Source};

use super::command::{create_directory, lock, remove, rename, require_space, run, sync};
use super::pool::{LIVE, NEXT, Pool};
use super::{Report, Upkeep, report, rsync};
use crate::files::{has_entries, survey};
use crate::place::Place;
use crate::unix_time;

pub(super) const INCOMING: &str = "incoming";
pub(super) const RESTORED: &str = "restored";

/// An image that is fuller than this keeps nothing that was set aside.
const CROWDED_PERCENT: u64 = 70;

/// Says that the image has all that the plain directory has.
const PACKED: &str = "packed";

/// Creates the work directory, which only root can enter.
pub(super) fn create_work(place: &Place) -> Result<&Path> {
    let outer = place.work.parent().unwrap_or(&place.work);
    create_directory(outer, 0o700)?;
    let metadata = fs::symlink_metadata(outer)?;
    ensure!(
        metadata.is_dir() && metadata.uid() == 0,
        "{} must be a directory of root",
        outer.display()
    );
    create_directory(&place.work, 0o700)?;
    Ok(&place.work)
}

/// Fails if the directory cannot be renamed, because it is a file system of the machine.
pub(super) fn require_replaceable(place: &Place) -> Result<()> {
    let is_own = place.has_subvolume() && Pool::exists(&place.name);
    let path = place.directory.display();
    ensure!(
        is_own || !place.is_mount_point(),
        "{path} is a mount point; use a directory inside it"
    );
    Ok(())
}

/// Creates the directory of the volume, unless it exists.
fn create(place: &Place) -> Result<()> {
    // podman would give a directory that it finds to root
    if let VolumeName::Podman(name) = &place.name {
        run!("podman", "volume", "create", "--ignore", name)?;
    }
    create_directory(&place.directory, 0o755)
}

pub(super) fn install(place: &Place, claim: Claim) -> Result<()> {
    match claim.source {
        Source::InPlace if place.directory.exists() => Ok(()),
        Source::InPlace => create(place).and_then(|()| sync(&place.directory)),
        Source::Incoming => replace(place, INCOMING, OldKind::Replaced),
        Source::Restored if claim.reason == Reason::Copy => {
            replace(place, RESTORED, OldKind::Moved).and_then(|()| discard(place))
        }
        Source::Restored => replace(place, RESTORED, OldKind::Replaced),
        Source::Replica { size } => {
            let pool = Pool::create(&place.name, size)?;
            pool.prepare_from_replica()?;
            make_live(place, &pool).and_then(|()| mount(place, size))
        }
        Source::Subvolume { size } => {
            make_live(place, &Pool::create(&place.name, size)?).and_then(|()| mount(place, size))
        }
    }
}

/// Puts a directory from the work directory in place, unless that has happened.
fn replace(place: &Place, source: &str, kind: OldKind) -> Result<()> {
    let source = place.work.join(source);
    if source.exists() {
        set_aside(place, kind)?;
        create(place)?;
        rename(&source, &place.directory)?;
    }
    Ok(())
}

/// Lets the subvolume that was prepared take the place of the live one, unless that has happened.
fn make_live(place: &Place, pool: &Pool) -> Result<()> {
    if pool.path(NEXT).exists() {
        retire_live(place, pool, OldKind::Replaced)?;
        rename(&pool.path(NEXT), &pool.path(LIVE))?;
    }
    Ok(())
}

fn retire_live(place: &Place, pool: &Pool, kind: OldKind) -> Result<()> {
    if !pool.path(LIVE).exists() {
        return Ok(());
    }
    if place.has_subvolume() {
        run!("umount", "--lazy", &place.directory)?;
    }
    match kind {
        // the latest snapshot has the same content
        OldKind::Moved => pool.delete(LIVE),
        OldKind::Replaced => {
            let name = place.old_name(kind);
            symlink(pool.path(&name), create_work(place)?.join(&name))?;
            sync(&place.work)?;
            rename(&pool.path(LIVE), &pool.path(&name))
        }
    }
}

pub(super) fn set_aside(place: &Place, kind: OldKind) -> Result<()> {
    if let Some(pool) = Pool::open(&place.name)? {
        retire_live(place, &pool, kind)?;
    }
    set_plain_aside(place, kind)
}

/// Leaves an empty directory for podman, which cannot use a volume without one.
fn set_plain_aside(place: &Place, kind: OldKind) -> Result<()> {
    if !has_entries(&place.directory) {
        return Ok(());
    }
    require_replaceable(place)?;
    let superseded = place.old_directories().into_iter();
    let superseded =
        Vec::from_iter(superseded.filter(|it| it.kind == kind && kind == OldKind::Moved));
    rename(
        &place.directory,
        &create_work(place)?.join(place.old_name(kind)),
    )?;
    if matches!(place.name, VolumeName::Podman(_)) {
        create_directory(&place.directory, 0o755)?;
    }
    superseded.iter().try_for_each(|it| remove_old(place, it))
}

pub(super) fn discard(place: &Place) -> Result<()> {
    remove(&place.work.join(INCOMING))?;
    if let Some(pool) = Pool::open(&place.name)? {
        pool.delete_snapshots()?;
        pool.remove_if_unused()?;
    }
    Ok(())
}

/// Leaves the plain directory as it is, until the custody names the image.
pub(super) fn pack(place: &Place, size: u64) -> Result<()> {
    require_replaceable(place)?;
    let bytes = survey(&place.directory, Duration::MAX)?.bytes;
    ensure!(
        bytes < size,
        "it has {} MiB, which is more than VolumeSize=",
        bytes >> 20
    );
    let pool = Pool::create(&place.name, size)?;
    pool.prepare_from_directory(&place.directory)?;
    make_live(place, &pool)?;
    Ok(fs::write(create_work(place)?.join(PACKED), "")?)
}

pub(super) fn mount(place: &Place, size: u64) -> Result<()> {
    let path = place.directory.display();
    ensure!(
        Pool::exists(&place.name),
        "the image of {path} has disappeared"
    );
    let pool = Pool::create(&place.name, size)?;
    if place.has_subvolume() {
        return Ok(());
    }
    let mark = place.work.join(PACKED);
    set_plain_aside(
        place,
        if mark.exists() {
            OldKind::Moved
        } else {
            OldKind::Replaced
        },
    )?;
    remove(&mark)?;
    create(place)?;
    pool.mount_live(&place.directory)
}

pub(super) fn unpack(place: &Place) -> Result<()> {
    let restored = create_work(place)?.join(RESTORED);
    remove(&restored)?;
    require_space(&place.work, survey(&place.directory, Duration::MAX)?.bytes)?;
    rsync::copy_locally(&place.directory, &restored)
}

/// Returns the source of a claim on the directory `restored`. A volume in an image gets it there.
pub(super) fn offer_restored(place: &Place) -> Result<Source> {
    let restored = place.work.join(RESTORED);
    let Some(pool) = Pool::open(&place.name)?.filter(|_| place.has_subvolume()) else {
        return sync(&restored).map(|()| Source::Restored);
    };
    let prepared = pool.prepare_from_directory(&restored);
    remove(&restored)?;
    prepared.and(Ok(Source::Subvolume { size: pool.size()? }))
}

pub(super) fn keep_up(place: &Place, upkeep: Upkeep) -> Result<()> {
    let old = place.old_directories();
    match upkeep {
        Upkeep::FindData => report(&find_data(place, old.last())?),
        Upkeep::PrepareEmpty => {
            require_replaceable(place)?;
            let restored = create_work(place)?.join(RESTORED);
            remove(&restored)?;
            create_directory(&restored, 0o755)?;
            report(&Report::Prepared(
                offer_restored(place)?,
                "without data".to_owned(),
            ))
        }
        Upkeep::MakeRoom => Pool::open(&place.name)?.map_or(Ok(()), |pool| {
            make_room(place, &pool)?;
            let _lock = lock(&place.name)?;
            if pool.has_abandoned_snapshot()? {
                pool.free_space()
            } else {
                Ok(())
            }
        }),
        Upkeep::Remove => remove_all(place),
        Upkeep::RemoveOld => old.iter().try_for_each(|it| remove_old(place, it)),
        Upkeep::Expire => old
            .iter()
            .filter(|it| has_expired(it))
            .try_for_each(|it| remove_old(place, it)),
    }
}

/// Moves what was set aside out of an image that is getting full, if the machine has room for it.
pub(super) fn make_room(place: &Place, pool: &Pool) -> Result<()> {
    for old in place
        .old_directories()
        .iter()
        .filter(|it| Path::new(&it.path).is_symlink())
    {
        let (copy, bytes) = (
            place.work.join("copying"),
            survey(old.path.as_ref(), Duration::MAX)?.bytes,
        );
        remove(&copy)?;
        if pool.usage()? > CROWDED_PERCENT && require_space(&place.work, bytes).is_ok() {
            rsync::copy_locally(old.path.as_ref(), &copy)?;
            rename(&copy, &place.work.join(place.old_name(old.kind)))?;
            remove_old(place, old)?;
        }
    }
    Ok(())
}

/// Whether the time of a directory that was set aside has come.
pub(crate) fn has_expired(old: &OldDirectory) -> bool {
    old.kind == OldKind::Moved && old.since + KEEP_MOVED.as_secs() <= unix_time().as_secs()
}

fn find_data(place: &Place, old: Option<&OldDirectory>) -> Result<Report> {
    let date = |seconds: u64| crate::backup::date(seconds);
    if has_entries(&place.directory) {
        return Ok(Report::Prepared(
            Source::InPlace,
            "with its directory".to_owned(),
        ));
    }
    if let Some(pool) = Pool::open(&place.name)?
        && let Some(snapshot) = pool.snapshots()?.last()
    {
        let text = format!("with the replica of {}", date(snapshot.time().as_secs()));
        return Ok(Report::Prepared(
            Source::Replica { size: pool.size()? },
            text,
        ));
    }
    let Some(old) = old else {
        bail!(
            "the machine has no data of {}; select another one with --machine",
            place.name
        );
    };
    let restored = place.work.join(RESTORED);
    remove(&restored)?;
    require_space(&place.work, survey(old.path.as_ref(), Duration::MAX)?.bytes)?;
    rsync::copy_locally(old.path.as_ref(), &restored)?;
    let text = format!(
        "with the directory that was set aside on {}",
        date(old.since)
    );
    Ok(Report::Prepared(offer_restored(place)?, text))
}

fn remove_old(place: &Place, old: &OldDirectory) -> Result<()> {
    let path = Path::new(&old.path);
    if path.is_symlink()
        && let Some(pool) = Pool::open(&place.name)?
    {
        pool.delete(&path.file_name().unwrap_or_default().to_string_lossy())?;
        pool.remove_if_unused()?;
    }
    remove(path)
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
            // the link of `DynamicUser=`
            let is_link = place.directory.starts_with("/var/lib/private");
            if is_link {
                remove(path.as_ref())
            } else {
                Ok(())
            }
        }),
    }
}
