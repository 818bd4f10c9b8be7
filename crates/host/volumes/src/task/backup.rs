//! Makes and restores backups. A backup is a state that the unit really had.

use std::fs::{self, FileTimes, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::fcntl::OFlag;
use volume_plan::Source;

use super::command::{Process, lock, output, remove, rename, run, sync};
use super::directory::{self, RESTORED};
use super::freeze::{Frozen, Writer};
use super::pool::{BACKUP_PREFIX, LIVE, Pool};
use super::restic::{Repository, stored_snapshot};
use super::rsync::TIME_GRANULARITY;
use super::{Report, ResticTask, connect, report};
use crate::backup::DUMP_PATH;
use crate::files::survey;
use crate::place::{Place, Volume};
use crate::unix_time;

/// restic's exit code if it could not read some files, as when they have disappeared.
const SOME_UNREAD: i32 = 3;

const STORE: [&str; 4] = ["backup", "--json", "--quiet", "--host=fleet"];

/// The snapshot of btrfs that restic is reading.
const READING: &str = "reading";

pub(super) fn carry_out(repository: &Repository, task: ResticTask) -> Result<()> {
    let places = |volumes: &[Volume]| volumes.iter().map(Place::find).collect::<Result<Vec<_>>>();
    match task {
        ResticTask::Open => repository.open().map(drop),
        ResticTask::Store(volumes, writers) => {
            let (parent, places) = (repository.open()?, places(&volumes)?);
            let snapshot = match (&places[..], Pool::open(&places[0].name)?) {
                ([place], Some(pool)) if place.has_subvolume() => {
                    store_snapshot(repository, parent.as_deref(), place, &pool)?
                }
                _ => store_frozen(repository, parent, &places, &writers)?,
            };
            report(&Report::Stored(snapshot))
        }
        ResticTask::StoreDump => {
            repository.open()?;
            let mut restic = repository.restic(&STORE)?;
            restic
                .args(["--stdin", "--stdin-filename", DUMP_PATH])
                .stdin(Stdio::inherit());
            report(&Report::Stored(stored_snapshot(
                &Process::start(&mut restic)?.finish(0)?,
            )?))
        }
        ResticTask::Complete(snapshot) => {
            repository.complete(&snapshot)?;
            report(&Report::Backups(repository.backups()?))
        }
        ResticTask::Thin(must_prune) => repository.thin(must_prune),
        ResticTask::List => report(&Report::Backups(repository.backups()?)),
        ResticTask::Export(id) => {
            let mut restic =
                repository.restic(&["dump", "--no-lock", "--archive=tar", &id, "/"])?;
            connect::hand_over(&mut restic)
        }
        ResticTask::Restore(id, volumes) => restore(repository, &id, &places(&volumes)?),
    }
}

fn store(repository: &Repository, parent: Option<&str>, places: &[Place]) -> Result<Command> {
    let mut restic = repository.restic(&STORE)?;
    restic.args(parent.map(|it| format!("--parent={it}")));
    restic.args(places.iter().map(|it| &it.directory));
    Ok(restic)
}

/// A replicated volume needs no freeze. Its snapshot stays, so that a restore takes seconds.
fn store_snapshot(
    repository: &Repository,
    parent: Option<&str>,
    place: &Place,
    pool: &Pool,
) -> Result<String> {
    pool.delete(READING)?;
    run!(
        "btrfs",
        "subvolume",
        "snapshot",
        "-r",
        pool.path(LIVE),
        pool.path(READING)
    )?;
    // the task has mounts of its own, so only restic finds the snapshot at the volume's path
    run!("mount", "--bind", pool.path(READING), &place.directory)?;
    let mut restic = store(repository, parent, std::slice::from_ref(place))?;
    let stored = Process::start(&mut restic).and_then(|it| stored_snapshot(&it.finish(0)?));
    run!("umount", &place.directory)?;
    let _lock = lock(&place.name)?;
    match &stored {
        Ok(id) => {
            pool.delete_backups()?;
            rename(&pool.path(READING), &pool.path(&subvolume_of(id)))?;
        }
        Err(_) => pool.delete(READING)?,
    }
    stored
}

fn subvolume_of(snapshot: &str) -> String {
    format!("{BACKUP_PREFIX}{}", snapshot.get(..8).unwrap_or(snapshot))
}

/// Stores most data while the units run, and the rest while they are frozen.
fn store_frozen(
    repository: &Repository,
    mut parent: Option<String>,
    places: &[Place],
    writers: &[Writer],
) -> Result<String> {
    let flushed = unix_time().saturating_sub(TIME_GRANULARITY);
    places.iter().try_for_each(|it| sync(&it.directory))?;
    if writers.iter().any(|it| it.is_up) {
        let live = Process::start(&mut store(repository, parent.as_deref(), places)?)?;
        parent = Some(stored_snapshot(&live.finish(SOME_UNREAD)?)?);
    }
    let (started, frozen) = (Instant::now(), Frozen::new(writers)?);
    let unsure = changed_files(places, flushed)?;
    unsure.iter().for_each(|it| make_restic_read(it));
    let since = unix_time();
    let last = Process::start(&mut store(repository, parent.as_deref(), places)?)?;
    let printed = frozen.wait_for(last)?;
    let changed = changed_files(places, since)?;
    drop(frozen);
    // their pages may still be dirty, so further writes need not show before the next backup
    unsure.iter().for_each(|it| make_restic_read(it));
    if let Some(path) = changed.first() {
        bail!(
            "{} has changed while it was read: a process outside of the unit writes to it",
            path.display()
        );
    }
    if writers.iter().any(|it| it.is_up) {
        report(&Report::Progress(format!(
            "frozen for {:.1} s",
            started.elapsed().as_secs_f64()
        )))?;
    }
    stored_snapshot(&printed)
}

fn changed_files(places: &[Place], since: Duration) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for place in places {
        let found = survey(&place.directory, since);
        let found = found.with_context(|| format!("cannot read {}", place.directory.display()))?;
        all.extend(found.changed.iter().map(|it| place.directory.join(it)));
    }
    Ok(all)
}

/// A write through `mmap` to a page that is dirty changes no time of its file. This changes the time of
/// the inode, which restic compares.
fn make_restic_read(path: &Path) {
    let touch = || {
        if !fs::symlink_metadata(path)?.is_file() {
            return Ok(());
        }
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(flags.bits())
            .open(path)?;
        file.set_times(FileTimes::new().set_accessed(file.metadata()?.accessed()?))
    };
    // the unit may have deleted it since
    let _ = touch();
}

fn restore(repository: &Repository, id: &str, places: &[Place]) -> Result<()> {
    let all = repository.snapshots()?.unwrap_or_default();
    let mut snapshot = all
        .into_iter()
        .find(|it| it.id == id)
        .context("the backup has disappeared")?;
    let (has, needs) = (snapshot.paths.len(), places.len());
    ensure!(
        has == needs,
        "the backup has {has} volumes, and the unit has {needs}"
    );
    snapshot.paths.sort();
    let mut directories = Vec::from_iter(places.iter().map(|it| &it.directory));
    directories.sort();
    for place in places {
        // the volumes of another namespace have other paths, in the same order
        let rank = directories.partition_point(|it| **it < place.directory);
        let same = snapshot
            .paths
            .iter()
            .find(|it| Path::new(it) == place.directory);
        let kept = subvolume_of(snapshot.original.as_ref().unwrap_or(&snapshot.id));
        let source = match Pool::open(&place.name)?.filter(|it| it.path(&kept).exists()) {
            Some(pool) if place.has_subvolume() => {
                pool.prepare_from(&kept)?;
                Source::Subvolume { size: pool.size()? }
            }
            _ => fetch(repository, id, same.unwrap_or(&snapshot.paths[rank]), place)?,
        };
        report(&Report::Prepared(source, String::new()))?;
    }
    Ok(())
}

fn fetch(repository: &Repository, id: &str, path: &str, place: &Place) -> Result<Source> {
    directory::require_replaceable(place)?;
    let work = directory::create_work(place)?;
    let (target, restored) = (work.join("restoring"), work.join(RESTORED));
    remove(&target).and_then(|()| remove(&restored))?;
    let arguments = [
        "restore",
        "--no-lock",
        id,
        "--include",
        path,
        "--target",
        &target.to_string_lossy(),
    ];
    // since restic 0.15
    let sparse = run!("restic", "help", "restore")?
        .contains("--sparse")
        .then_some("--sparse");
    let fetched = output(repository.restic(&arguments)?.args(sparse));
    let fetched =
        fetched.and_then(|_| rename(&target.join(path.trim_start_matches('/')), &restored));
    remove(&target)?;
    fetched.and_then(|()| directory::offer_restored(place))
}
