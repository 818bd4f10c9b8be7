//! Makes a consistent backup: all files are as they were at one moment.
//!
//! | restic reads | for | the units are frozen |
//! |---|---|---|
//! | a snapshot of btrfs | a replicated volume | never |
//! | a temporary copy | a small volume, or a slow upload | while the last changes are copied |
//! | the volume itself | others, and if a copy does not fit | while the last changes are uploaded |
//!
//! A *pass* is one run of `restic backup`. Each reads only the files that have changed since the
//! previous one, so passes while the units run shorten the frozen pass. Only the snapshot of the
//! last pass is tagged as complete, which gives it a new ID.

use std::fs::{self, FileTimes, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::fcntl::OFlag;
use os::command;
use os::program::{BlockingProcess, Run};
use serde::{Deserialize, Serialize};
use volume_plan::backups::Position;

use super::scratch::Scratch;
use super::subvolume_of;
use crate::files::{Survey, survey};
use crate::place::{Place, Volume};
use crate::task::command::{EXACT, finish, is_installed, lock, rename, require_space, run, sync};
use crate::task::freeze::{Frozen, Writer};
use crate::task::owners::Owners;
use crate::task::pool::{Pool, READING};
use crate::task::prepare::create_work;
use crate::task::restic::snapshots::{COMPLETE, Content, tags};
use crate::task::restic::{Kind, Location, Repository, Stored};
use crate::task::rsync::{TIME_GRANULARITY, VANISHED, make_rsync_compare};
use crate::task::{Report, report};
use crate::unix_time;

/// How much is worth copying to spare the units one second of a freeze.
const BYTES_PER_SECOND_SAVED: u64 = 512 << 20;

/// About how long restic needs to start, to derive its key and to lock a repository nearby.
const RESTIC_START: Duration = Duration::from_secs(1);

/// A freeze shorter than this is accepted, because another pass of restic could not shorten it
/// much.
const SHORT_FREEZE: Duration = Duration::from_secs(2);

/// For an unchanged file, restic is assumed to need this many times as long as [`survey`].
const RESTIC_WALK_FACTOR: u32 = 20;

/// The order to back up volumes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    pub(crate) volumes: Vec<Volume>,
    pub(crate) writers: Vec<Writer>,
    pub(crate) position: Position,
    /// The snapshot whose unchanged files restic does not read again.
    pub(crate) parent: Option<String>,
}

impl Store {
    /// Makes the backup, and returns the ID that it had before it was tagged.
    pub(super) fn carry_out(self, repository: &Repository) -> Result<String> {
        let places = self
            .volumes
            .iter()
            .map(Place::find)
            .collect::<Result<Vec<_>>>()?;
        let mut contents = Vec::new();
        for (place, volume) in places.iter().zip(self.volumes) {
            contents.push(Content {
                path: place.directory.to_string_lossy().into_owned(),
                bytes: survey_volume(place, Duration::MAX)?.bytes,
                owners: if volume.layout.is_for_container {
                    Owners::default()
                } else {
                    Owners::of_directory(&place.directory)?
                },
                volume,
            });
        }
        let mut upload = Upload {
            repository,
            places: &places,
            writers: &self.writers,
            parent: self.parent,
            options: tags(&self.position, &contents)?,
        };
        if let [place] = &places[..]
            && place.has_subvolume()
            && let Some(pool) = Pool::open(&place.name)?
        {
            return upload.store_snapshot(place, &pool);
        }
        upload.store_directories(contents.iter().map(|content| content.bytes).sum())
    }
}

/// The passes of restic that lead to one backup.
struct Upload<'a> {
    repository: &'a Repository,
    places: &'a [Place],
    writers: &'a [Writer],
    parent: Option<String>,
    options: Vec<String>,
}

impl Upload<'_> {
    /// Backs up a btrfs snapshot of the volume. The snapshot is kept, so that a restore takes only
    /// seconds.
    fn store_snapshot(&mut self, place: &Place, pool: &Pool) -> Result<String> {
        pool.delete(READING)?;
        pool.capture(READING)?;
        let stored = self.store_unchanging(&[pool.path(READING)]);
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

    /// Backs up directories with `bytes` of data, from temporary copies or in place. A copy must
    /// fit, and be worth the freeze that it saves: less than 512 MiB always is, and 2 GiB are if a
    /// pass of restic takes at least 5 s.
    fn store_directories(&mut self, bytes: u64) -> Result<String> {
        let places = self.places;
        let fits = |place| {
            create_work(place)
                .and_then(|work| require_space(work, bytes + bytes / 4))
                .is_ok()
        };
        let is_worth_a_copy = |freeze: Duration| {
            bytes / BYTES_PER_SECOND_SAVED < freeze.as_secs()
                && is_installed("rsync")
                && places.iter().all(fits)
        };
        if is_worth_a_copy(RESTIC_START) {
            return self.store_copies();
        }
        let flushed = self.flush()?;
        if !self.has_running_units() {
            return self.store_in_place(flushed);
        }
        let expected_freeze = self.first_pass(flushed)?;
        if expected_freeze >= SHORT_FREEZE {
            // time a second pass, which takes about as long as the frozen pass would
            let started = Instant::now();
            self.pass(None)?;
            if is_worth_a_copy(started.elapsed()) {
                return self.store_copies();
            }
        }
        self.store_in_place(flushed)
    }

    /// Uploads the files while they change. Returns how long a frozen pass would take now.
    fn first_pass(&mut self, flushed: Duration) -> Result<Duration> {
        let started = Instant::now();
        let added = self.pass(None)?.added;
        let duration = started.elapsed();
        // make no estimate for a distant target: only another pass can tell how much of the time
        // was latency
        if duration < SHORT_FREEZE || matches!(self.repository.location, Location::Outside(_)) {
            return Ok(duration);
        }
        let changed = self.changed_files(flushed)?;
        let walk = (started.elapsed() - duration) * RESTIC_WALK_FACTOR;
        let files = changed.iter().flat_map(fs::symlink_metadata);
        let bytes: f64 = files.map(|file| file.len() as f64).sum();
        // scale by the changed bytes: if 1 GiB took 20 s, and 256 MiB have changed, that is 5 s
        let upload = duration.mul_f64((bytes / added.max(1) as f64).min(1.0));
        Ok(RESTIC_START + walk + upload)
    }

    /// Copies the volumes while the units run, copies the last changes while they are frozen, and
    /// uploads the copies after the freeze.
    fn store_copies(&mut self) -> Result<String> {
        let scratches = self
            .places
            .iter()
            .map(|place| Scratch::new(&place.work))
            .collect::<Result<Vec<_>>>()?;
        let copies = Vec::from_iter(scratches.iter().map(|scratch| scratch.path.join("copy")));
        let flushed = self.flush()?;
        for (place, copy) in self.places.iter().zip(&copies) {
            finish(start_copying(place, copy)?, VANISHED)?;
        }
        let frozen = Frozen::new(self.writers)?;
        let since = unix_time();
        for (place, copy) in self.places.iter().zip(&copies) {
            let changed = survey_volume(place, flushed)?.changed;
            changed
                .iter()
                .try_for_each(|path| make_rsync_compare(&copy.join(path)))?;
            frozen.wait_for(start_copying(place, copy)?)?;
        }
        self.thaw(frozen, since)?;
        self.store_unchanging(&copies)
    }

    /// Uploads the volumes themselves while the units are frozen. restic reads all files again that
    /// have changed since `flushed`.
    fn store_in_place(&mut self, flushed: Duration) -> Result<String> {
        let frozen = Frozen::new(self.writers)?;
        let unsure = self.changed_files(flushed)?;
        unsure.iter().for_each(|path| make_restic_read(path));
        let since = unix_time();
        let stored = self.pass(Some(&frozen)).and_then(Stored::whole);
        let thawed = self.thaw(frozen, since);
        // mark these files for the next backup too: their pages may still be dirty, so further
        // writes may not change their times
        unsure.iter().for_each(|path| make_restic_read(path));
        let id = thawed.and(stored)?;
        self.repository.tag_complete(&id).map(|()| id)
    }

    /// Backs up snapshots or copies of the volumes. Each is mounted over its volume, so that restic
    /// records the volume's path. The units do not notice, because the task has its own mount
    /// namespace.
    fn store_unchanging(&mut self, sources: &[PathBuf]) -> Result<String> {
        for (place, source) in self.places.iter().zip(sources) {
            run!("mount", "--bind", source, &place.directory)?;
        }
        let stored = self.pass(None).and_then(Stored::whole).and_then(|id| {
            let tagged = self.repository.tag_complete(&id);
            if Kind::of(&tagged) != Some(Kind::Locked) {
                return tagged.map(|()| id);
            }
            // another restic has a lock, so set the tag with one more pass, which needs no
            // exclusive lock and has no file left to read
            self.options.push(format!("--tag={COMPLETE}"));
            self.pass(None)?.whole()
        });
        for place in self.places {
            run!("umount", &place.directory)?;
        }
        stored
    }

    /// Runs `restic backup`, and makes its snapshot the parent of the next pass. With `frozen`, it
    /// fails when the freeze has reached its time limit.
    fn pass(&mut self, frozen: Option<&Frozen>) -> Result<Stored> {
        let mut options = self.options.clone();
        options.push(
            self.parent
                .as_ref()
                .map_or("--force".to_owned(), |parent| format!("--parent={parent}")),
        );
        options.extend(
            self.places
                .iter()
                .map(|place| place.directory.to_string_lossy().into_owned()),
        );
        let stored = self
            .repository
            .store(&options, &|| frozen.map_or(Ok(()), Frozen::check_limit))?;
        self.parent = Some(stored.id.clone());
        Ok(stored)
    }

    /// Writes the volumes to the disk. Returns a time after which all writes show in the times of
    /// inodes.
    ///
    /// A write through `mmap` changes the time of a file only if its page was clean. The flush
    /// cleans all pages, so the first write after it shows, but further writes may not. Each file
    /// that has changed since the flush must therefore be read again during the freeze.
    fn flush(&self) -> Result<Duration> {
        let time = unix_time().saturating_sub(TIME_GRANULARITY);
        self.places
            .iter()
            .try_for_each(|place| sync(&place.directory))?;
        Ok(time)
    }

    /// Ends a freeze. Fails if a file has changed `since` the reading began.
    fn thaw(&self, frozen: Frozen, since: Duration) -> Result<()> {
        let (changed, seconds) = (self.changed_files(since)?, frozen.duration().as_secs_f64());
        drop(frozen);
        if let Some(path) = changed.first() {
            bail!(
                "{} has changed while it was read: the unit has started meanwhile, or another process \
             writes to it",
                path.display()
            );
        }
        if self.has_running_units() {
            report(&Report::Progress(format!("frozen for {seconds:.1} s")))?;
        }
        Ok(())
    }

    fn has_running_units(&self) -> bool {
        self.writers.iter().any(|writer| writer.is_up)
    }

    fn changed_files(&self, since: Duration) -> Result<Vec<PathBuf>> {
        let mut all = Vec::new();
        for place in self.places {
            all.extend(
                survey_volume(place, since)?
                    .changed
                    .iter()
                    .map(|path| place.directory.join(path)),
            );
        }
        Ok(all)
    }
}

fn survey_volume(place: &Place, since: Duration) -> Result<Survey> {
    survey(&place.directory, since)
        .with_context(|| format!("cannot read {}", place.directory.display()))
}

fn start_copying(place: &Place, copy: &Path) -> Result<BlockingProcess> {
    let mut rsync = command!("rsync", "--numeric-ids");
    rsync.args(EXACT).args(["--whole-file", "./"]).arg(copy);
    Ok(rsync.current_dir(&place.directory).start_blocking()?)
}

/// Makes restic read a file again by changing the time of its inode. This is needed because a write
/// through `mmap` to a dirty page changes no time of the file.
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
    // ignore a failure: the unit may have deleted the file since
    let _ = touch();
}
