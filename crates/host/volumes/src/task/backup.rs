//! Makes and restores backups. A backup is a state that the unit really had.

use std::fs::{self, FileTimes, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::fcntl::OFlag;
use volume_plan::Source;

use super::command::{Process, lock, output, remove, rename, run, sync};
use super::directory::{self, RESTORED};
use super::freeze::{Frozen, Writer};
use super::pool::{BACKUP_PREFIX, Pool};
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
    pool.capture(READING)?;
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
            "{} has changed while it was read: the unit has started meanwhile, or another process \
             writes to it",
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
    let snapshot = all
        .into_iter()
        .find(|it| it.id == id)
        .context("the backup has disappeared")?;
    let directories = Vec::from_iter(places.iter().map(|it| it.directory.to_string_lossy()));
    let paths = matching_paths(
        &snapshot.paths,
        &Vec::from_iter(directories.iter().map(|it| &**it)),
    )?;
    for (place, path) in places.iter().zip(paths) {
        let kept = subvolume_of(snapshot.original.as_ref().unwrap_or(&snapshot.id));
        let source = match Pool::open(&place.name)?.filter(|it| it.path(&kept).exists()) {
            Some(pool) if place.has_subvolume() => {
                pool.prepare_from(&kept)?;
                Source::Subvolume { size: pool.size()? }
            }
            _ => fetch(repository, id, path, place)?,
        };
        report(&Report::Prepared(source, String::new()))?;
    }
    Ok(())
}

/// Finds the path in a backup for each directory of a unit. It never guesses among several volumes.
fn matching_paths<'a>(paths: &'a [String], directories: &[&str]) -> Result<Vec<&'a str>> {
    let find = |directory: &&str| {
        let similar = paths
            .iter()
            .filter(|it| plain_name(it) == plain_name(directory));
        let namesakes = directories
            .iter()
            .filter(|it| plain_name(it) == plain_name(directory));
        match (
            paths.iter().find(|it| it == directory),
            &Vec::from_iter(similar)[..],
            paths,
        ) {
            (Some(same), ..) => Ok(&**same),
            (None, [only], _) if namesakes.count() == 1 => Ok(&***only),
            (None, _, [only]) if directories.len() == 1 => Ok(&**only),
            _ => bail!(
                "the backup lacks {directory}; it has {}, and --to DIR fetches them",
                paths.join(", ")
            ),
        }
    };
    directories.iter().map(find).collect()
}

/// The name of a volume's directory, as it is in every namespace.
fn plain_name(path: &str) -> &str {
    let name = path
        .trim_end_matches("/_data")
        .rsplit('/')
        .next()
        .unwrap_or(path);
    name.rsplit("--")
        .next()
        .unwrap_or(name)
        .trim_start_matches("systemd-")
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

#[cfg(test)]
mod tests {
    use super::*;

    fn matched(backup: &str, unit: &str) -> Option<String> {
        let paths = Vec::from_iter(backup.split(' ').map(str::to_owned));
        matching_paths(&paths, &Vec::from_iter(unit.split(' ')))
            .ok()
            .map(|it| it.join(" "))
    }

    #[test]
    fn a_volume_never_gets_the_data_of_another_one() {
        assert_eq!(matched("/v/a /v/b /v/c", "/v/0 /v/a /v/b"), None);
        assert_eq!(matched("/v/a /v/b", "/v/x /v/y"), None);
        assert_eq!(
            matched("/v/a /v/b /v/c", "/v/c /v/a").as_deref(),
            Some("/v/c /v/a")
        );
        assert_eq!(
            matched("/v/a/_data /v/b", "/v/test--b /v/test--a/_data").as_deref(),
            Some("/v/b /v/a/_data")
        );
        assert_eq!(matched("/v/old", "/v/new").as_deref(), Some("/v/old"));
    }
}
