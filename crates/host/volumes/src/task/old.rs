//! Sets states of a volume aside, and deletes them.
//!
//! A *state* is one version of the data. Setting it aside keeps it as `moved-TIME` or
//! `replaced-TIME` in the [work directory](crate::place), and its *label* says which version it is.
//! The label is written first, and means nothing until the directory has its name.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use model::volume::{Fidelity, Lineage, OldDirectory, OldKind, State, VolumeName};
use volume_plan::must_set_aside;
use volume_plan::space::Pressure;

use super::command::{self, copy_locally, create_directory, rename, require_space, run, sync};
use super::pool::{DIVERGED, LIVE, Pool};
use super::prepare::{create_work, require_replaceable, unmount};
use crate::files::{has_entries, survey, visit_all};
use crate::place::{Label, Place};

/// Labels the next directory that is set aside, and returns its path.
fn label_next(place: &Place, kind: OldKind, label: Label) -> Result<PathBuf> {
    let path = create_work(place)?.join(place.old_name(kind));
    if path.is_symlink() {
        // remove the dangling link of an interrupted attempt; a valid link would have led to
        // another name
        fs::remove_file(&path)?;
    }
    let text = serde_json::to_vec(&label)?;
    let written = File::create(Label::path(&path))
        .and_then(|mut file| file.write_all(&text).and_then(|()| file.sync_all()));
    written.with_context(|| format!("cannot write to {}", place.work.display()))?;
    Ok(path)
}

fn label_of(directory: &Path, state: Option<State>) -> Label {
    let mut written = None;
    // ignore errors: a directory that cannot be read must be set aside too
    let _ = visit_all(directory, |_, metadata| {
        written = written.max(u64::try_from(metadata.mtime()).ok());
        Ok(())
    });
    Label {
        state,
        written,
        ..Label::default()
    }
}

/// Sets a subvolume aside. It stays in the image (the [`Pool`]) under a new name, and the work
/// directory gets a link to it. The link is written first, so that a crash leaves at worst a
/// dangling link, and never unlisted data.
fn keep_subvolume(place: &Place, pool: &Pool, name: &str, label: Label) -> Result<()> {
    let link = label_next(place, OldKind::Replaced, label)?;
    let kept = pool.path(&link.file_name().unwrap_or_default().to_string_lossy());
    symlink(&kept, &link)?;
    sync(&place.work)?;
    pool.ensure_headroom();
    let renamed = rename(&pool.path(name), &kept);
    if !kept.exists() {
        command::remove(&link).and_then(|()| command::remove(&Label::path(&link)))?;
    }
    renamed
}

/// Sets `live`, the subvolume that units write to, aside if it exists.
pub(super) fn keep_live(place: &Place, pool: &Pool, state: Option<State>) -> Result<()> {
    if !pool.path(LIVE).exists() {
        return Ok(());
    }
    unmount(place)?;
    let label = Label {
        same_as: state.and_then(|held| snapshot_equal_to_live(pool, held)),
        ..label_of(&pool.path(LIVE), state)
    };
    keep_subvolume(place, pool, LIVE, label)
}

/// Returns the newest snapshot of the generation `held`, if `live` is known to be unchanged since.
fn snapshot_equal_to_live(pool: &Pool, held: State) -> Option<State> {
    pool.flush().ok()?;
    let newest = pool.snapshots().ok()?.pop()?;
    let is_equal = held.includes(pool.state(newest)) && !pool.has_changed_since(newest).ok()?;
    is_equal.then(|| pool.state(newest))
}

/// Sets the newest snapshot aside if it may have writes that the data replacing it lacks.
/// `successor` is the history of that data.
pub(super) fn keep_diverged(place: &Place, pool: &Pool, successor: &Lineage) -> Result<()> {
    let Some(newest) = pool.snapshots()?.pop() else {
        return Ok(());
    };
    let (state, note) = (pool.state(newest), pool.note(newest));
    if !must_set_aside(state, note.fidelity, successor, &place.old_directories()) {
        return Ok(());
    }
    pool.ensure_headroom();
    pool.delete(DIVERGED)?;
    run!(
        "btrfs",
        "subvolume",
        "snapshot",
        pool.path(&newest.path()),
        pool.path(DIVERGED)
    )?;
    note.owners.apply(&pool.path(DIVERGED))?;
    let label = Label {
        damaged: note.fidelity == Fidelity::Different,
        ..label_of(&pool.path(DIVERGED), Some(state))
    };
    keep_subvolume(place, pool, DIVERGED, label)
}

/// Sets the directory of a volume without an image aside, if it has entries. podman cannot use a
/// volume without a directory, so it gets an empty one.
pub(super) fn keep_plain(
    place: &Place,
    kind: OldKind,
    state: Option<State>,
    lineage: &Lineage,
) -> Result<()> {
    if !has_entries(&place.directory) {
        return Ok(());
    }
    require_replaceable(place)?;
    let kept = label_next(place, kind, label_of(&place.directory, state))?;
    rename(&place.directory, &kept)?;
    if matches!(place.name, VolumeName::Podman(_)) {
        create_directory(&place.directory, 0o755)?;
    }
    // after a move, delete the directories of earlier moves from which this state descends
    let lineage = state
        .filter(|_| kind == OldKind::Moved)
        .map(|state| lineage.of(state));
    let all = place.old_directories();
    volume_plan::superseded(&all, &lineage.unwrap_or_default())
        .into_iter()
        .try_for_each(|old| remove(place, old))
}

/// Moves what was set aside out of an image that is getting full.
pub(super) fn make_room(place: &Place, pool: &Pool) -> Result<()> {
    if pool.pressure()? >= Pressure::Crowded {
        move_out_of_image(place)?;
    }
    Ok(())
}

/// The states that were set aside within the image.
pub(super) fn in_image(place: &Place) -> Vec<OldDirectory> {
    let mut all = place.old_directories();
    all.retain(|old| Path::new(&old.path).is_symlink());
    all
}

/// Moves what was set aside in the image to the machine's disk, as far as that has room. A state
/// that cannot be read stays.
pub(super) fn move_out_of_image(place: &Place) -> Result<()> {
    let copy = place.work.join("copying");
    for old in &in_image(place) {
        command::remove(&copy)?;
        let bytes = survey(old.path.as_ref(), Duration::MAX)?.bytes;
        if require_space(&place.work, bytes).is_err() {
            continue;
        }
        if copy_locally(old.path.as_ref(), &copy).is_err() {
            continue;
        }
        // The copy gets a new name, so that it is listed before the original is deleted. Its label
        // keeps the original time.
        let label = Label {
            state: old.state,
            written: old.written,
            since: Some(old.since),
            damaged: old.damaged,
            same_as: None,
        };
        let kept = label_next(place, old.kind, label)?;
        rename(&copy, &kept)?;
        remove(place, old)?;
    }
    command::remove(&copy)
}

/// Deletes a directory that was set aside. It is renamed first, so that a half-deleted directory is
/// never taken for a complete state.
pub(super) fn remove(place: &Place, old: &OldDirectory) -> Result<()> {
    let (path, deleted) = (Path::new(&old.path), place.work.join("deleting"));
    if path.is_symlink()
        && let Some(pool) = Pool::open(&place.name)?
    {
        pool.delete(&path.file_name().unwrap_or_default().to_string_lossy())?;
    }
    command::remove(&deleted)?;
    rename(path, &deleted)?;
    command::remove(&Label::path(path)).and_then(|()| command::remove(&deleted))
}
