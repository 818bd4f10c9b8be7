//! Restores, exports and verifies a backup.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ChildStdout;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use os::command;
use os::program::Run;
use volume_plan::Source;

use super::scratch::Scratch;
use super::subvolume_of;
use crate::files::survey;
use crate::place::{Place, Volume};
use crate::task::command::{finish, remove, rename, require_space, run};
use crate::task::directory::{self, RESTORED};
use crate::task::pool::Pool;
use crate::task::restic::snapshots::Snapshot;
use crate::task::restic::{CACHE, Repository};
use crate::task::{Report, connect, prepare, report};

/// The smallest hole that is worth searching for.
const MIN_HOLE: u64 = 1 << 20;

/// Puts the data of a backup beside each volume, and reports where it is. The volumes themselves do
/// not change. A replicated volume keeps its latest backup as a subvolume in its image (the
/// [`Pool`]), which saves the download.
pub(super) fn restore(
    repository: &Repository,
    snapshot: &Snapshot,
    volumes: &[Volume],
) -> Result<()> {
    let places = volumes
        .iter()
        .map(Place::find)
        .collect::<Result<Vec<_>>>()?;
    let directories = Vec::from_iter(places.iter().map(|place| place.directory.to_string_lossy()));
    let paths = matching_paths(
        &snapshot.paths,
        &Vec::from_iter(directories.iter().map(|directory| &**directory)),
    )?;
    for (place, path) in places.iter().zip(paths) {
        let source = match prepare_from_subvolume(snapshot, place)? {
            Some(source) => source,
            None => prepare_from_repository(repository, snapshot, path, place)?,
        };
        report(&Report::Prepared(source))?;
    }
    Ok(())
}

/// Prepares a restore from the backup's local subvolume. Returns `None` if that is missing or
/// unusable.
fn prepare_from_subvolume(snapshot: &Snapshot, place: &Place) -> Result<Option<Source>> {
    let kept = subvolume_of(&snapshot.original);
    let Some(pool) = Pool::open(&place.name)? else {
        return Ok(None);
    };
    if !pool.path(&kept).exists() || !place.has_subvolume() {
        return Ok(None);
    }
    // the subvolume shares blocks with the live data, whose damage may be the reason for this restore
    let prepared = pool.verify(&kept).and_then(|()| pool.prepare_from(&kept));
    if prepared.is_err() {
        return Ok(None);
    }
    Ok(Some(Source::Subvolume { size: pool.size()? }))
}

fn prepare_from_repository(
    repository: &Repository,
    snapshot: &Snapshot,
    path: &str,
    place: &Place,
) -> Result<Source> {
    prepare::require_replaceable(place)?;
    let restored = prepare::create_work(place)?.join(RESTORED);
    remove(&restored)?;
    let scratch = Scratch::new(&place.work)?;
    require_space(&place.work, space_for(repository, snapshot, &[path])?)?;
    fetch(repository, snapshot, &[path], &scratch.path)?;
    rename(&below(&scratch.path, path), &restored)?;
    directory::offer_restored(place)
}

/// Restores a backup to a temporary directory, and prints that as a tar archive. restic's own
/// archives lack ACLs, hard links, holes and more.
pub(super) fn export(repository: &Repository, snapshot: &Snapshot) -> Result<()> {
    let scratch = Scratch::new(CACHE.as_ref())?;
    let paths = Vec::from_iter(snapshot.paths.iter().map(String::as_str));
    if let Err(problem) = require_space(CACHE.as_ref(), space_for(repository, snapshot, &paths)?) {
        report(&Report::Progress(format!(
            "WARNING: {problem}; the files will lack ACLs, extended attributes, hard links, holes, FIFOs and devices; --machine selects another machine"
        )))?;
        report(&Report::Archive)?;
        return read_archive(repository, snapshot, print);
    }
    fetch(repository, snapshot, &paths, &scratch.path)?;
    let mut tar = command!(
        "tar",
        "-cf-",
        "--sparse",
        "--acls",
        "--xattrs",
        "--numeric-owner",
        "--"
    );
    for entry in fs::read_dir(&scratch.path)? {
        tar.arg(entry?.file_name());
    }
    let mut tar = tar.current_dir(&scratch.path).start_blocking()?;
    report(&Report::Archive)?;
    print(tar.child.stdout.take().context("no pipe")?)?;
    finish(tar, 0).map(drop)
}

fn print(mut archive: ChildStdout) -> io::Result<u64> {
    io::copy(&mut archive, &mut connect::raw_output()?)
}

/// Reads a whole backup and discards it. restic checks the hash of everything that it reads.
pub(super) fn verify(repository: &Repository, snapshot: &Snapshot) -> Result<()> {
    read_archive(repository, snapshot, |mut archive| {
        io::copy(&mut archive, &mut io::sink())
    })
}

/// Passes the archive of a backup to `read`, and checks its length. `restic dump` ends its archive
/// at a directory that it cannot load, and exits with 0. So `restic stats` first loads all
/// directories. The cache is new, because an earlier one would hide damage.
fn read_archive(
    repository: &Repository,
    snapshot: &Snapshot,
    read: fn(ChildStdout) -> io::Result<u64>,
) -> Result<()> {
    let scratch = Scratch::new(CACHE.as_ref())?;
    let cache = scratch.path.to_string_lossy();
    let expected = file_bytes(repository, snapshot, &cache)?;
    let dump = [
        "dump",
        "--no-lock",
        "--cache-dir",
        &cache,
        &snapshot.backup.id,
        "/",
    ];
    let bytes = repository.run_with(&dump, read, &|| Ok(()))?.output;
    ensure!(
        bytes >= expected,
        "restic has read only {bytes} of {expected} bytes"
    );
    Ok(())
}

/// The length of all files, including their holes.
fn file_bytes(repository: &Repository, snapshot: &Snapshot, cache: &str) -> Result<u64> {
    let stats = [
        "stats",
        "--json",
        "--no-lock",
        "--cache-dir",
        cache,
        &snapshot.backup.id,
    ];
    let stats: serde_json::Value = serde_json::from_str(&repository.run(&stats)?.output)?;
    stats["total_size"]
        .as_u64()
        .context("restic has not measured the backup")
}

/// The least space that the restore of some paths needs. That is usually the space which they took
/// at the backup. A dump has no such figure, and an old restic fills the holes of sparse files. The
/// result is then the length of all files, which is only measured for a whole backup.
fn space_for(repository: &Repository, snapshot: &Snapshot, paths: &[&str]) -> Result<u64> {
    let contents = snapshot
        .contents
        .iter()
        .filter(|content| paths.contains(&&*content.path));
    let is_dump = paths == [crate::DUMP_PATH];
    if paths.len() == snapshot.paths.len() && (is_dump || !restores_holes()?) {
        file_bytes(repository, snapshot, CACHE)
    } else {
        Ok(contents.map(|content| content.bytes).sum())
    }
}

/// Whether restic can restore sparse files, as it can since 0.15.
fn restores_holes() -> Result<bool> {
    Ok(run!("restic", "help", "restore")?.contains("--sparse"))
}

/// Restores paths below `target`. restic fails if any part is missing or damaged.
fn fetch(
    repository: &Repository,
    snapshot: &Snapshot,
    paths: &[&str],
    target: &Path,
) -> Result<()> {
    let mut options = vec![format!("--target={}", target.display())];
    options.extend(restores_holes()?.then(|| "--sparse".to_owned()));
    if paths.len() < snapshot.paths.len() {
        options.extend(
            paths
                .iter()
                .map(|path| format!("--include={}", literal(path))),
        );
    }
    let mut arguments = vec![
        "restore",
        "--json",
        "--quiet",
        "--no-lock",
        &snapshot.backup.id,
    ];
    arguments.extend(options.iter().map(String::as_str));
    repository.run(&arguments)?;
    for content in snapshot
        .contents
        .iter()
        .filter(|content| paths.contains(&&*content.path))
    {
        let directory = below(target, &content.path);
        dig_holes(&directory, content.bytes)?;
        content.owners.apply(&directory)?;
    }
    Ok(())
}

fn below(directory: &Path, path: &str) -> PathBuf {
    directory.join(path.trim_start_matches('/'))
}

/// The pattern of restic that matches only this path.
fn literal(path: &str) -> String {
    let escape = |character| {
        r"\[]*?"
            .contains(character)
            .then_some('\\')
            .into_iter()
            .chain([character])
    };
    path.chars().flat_map(escape).collect()
}

/// Makes files sparse again, if a directory takes more than the `bytes` that it once took.
fn dig_holes(directory: &Path, bytes: u64) -> Result<()> {
    // every file has changed since time zero, so `found.changed` lists all of them
    let found = survey(directory, Duration::ZERO)?;
    let tolerated_growth = MIN_HOLE.max(bytes / 50);
    if found.bytes < bytes + tolerated_growth {
        return Ok(());
    }
    for path in found
        .changed
        .iter()
        .map(|relative| directory.join(relative))
    {
        let metadata = fs::symlink_metadata(&path)?;
        // tolerate a failure, because some file systems do not support holes
        if metadata.is_file()
            && metadata.len() >= MIN_HOLE
            && run!("fallocate", "--dig-holes", &path).is_ok()
        {
            File::open(&path)?.set_modified(metadata.modified()?)?;
        }
    }
    Ok(())
}

/// Finds the path in a backup for each directory of a unit: the same path, or else the only one
/// with the same [`plain_name`], or else the only path if the unit has only one directory. It never
/// guesses among several volumes.
fn matching_paths<'a>(paths: &'a [String], directories: &[&str]) -> Result<Vec<&'a str>> {
    let mut matched = Vec::new();
    for &directory in directories {
        let name = plain_name(directory);
        let similar_paths = Vec::from_iter(paths.iter().filter(|path| plain_name(path) == name));
        let similar_directories = directories.iter().filter(|other| plain_name(other) == name);
        let path = if let Some(same) = paths.iter().find(|path| path.as_str() == directory) {
            same
        } else if similar_paths.len() == 1 && similar_directories.count() == 1 {
            similar_paths[0]
        } else if paths.len() == 1 && directories.len() == 1 {
            &paths[0]
        } else {
            bail!(
                "the backup lacks {directory}; it has {}, and --to DIR fetches them",
                paths.join(", ")
            );
        };
        matched.push(path.as_str());
    }
    Ok(matched)
}

/// The name of a volume's directory without its namespace and podman's additions: `db` for both
/// `/var/lib/staging--db` and `volumes/systemd-db/_data`.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn matched(backup: &str, unit: &str) -> Option<String> {
        let paths = Vec::from_iter(backup.split(' ').map(str::to_owned));
        matching_paths(&paths, &Vec::from_iter(unit.split(' ')))
            .ok()
            .map(|matched| matched.join(" "))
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
