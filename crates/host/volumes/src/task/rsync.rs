//! Copies a directory from its holder, in passes.
//!
//! rsync skips a file whose size and time are equal, and a write through `mmap` to a page that is dirty
//! changes neither. So each pass begins when the holder has no dirty pages, and the next pass compares the
//! content of all files whose inodes have changed since then.
//!
//! *Live* passes run while the units still write. The *final* pass follows when they have stopped.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use os::command;
use os::program::{Command, Run};
use serde::{Deserialize, Serialize};
use volume_plan::{Pass, Pull};

use super::command::{EXACT, finish, require_space, sync};
use super::{Report, connect, directory, prepare, read_line, report, write_line};
use crate::files::survey;
use crate::place::{Layout, Place};
use crate::protocol::{Reading, Session};
use crate::unix_time;

/// rsync's exit code if files have disappeared while it read them.
pub(super) const VANISHED: i32 = 24;

/// A live pass that takes longer than this is followed by another, to shorten the pause of the
/// units.
const SHORT_PASS: Duration = Duration::from_secs(3);
const MAX_LIVE_PASSES: usize = 3;

/// How far the times of files may lag behind the clock on some file systems.
pub(super) const TIME_GRANULARITY: Duration = Duration::from_secs(1);

/// The holder's first line. The paths of the changed files follow, each with a NUL. An empty path
/// ends the list.
#[derive(Serialize, Deserialize)]
struct Changes {
    /// The time after which all writes show in the times of inodes.
    time: Duration,
    bytes: u64,
}

/// Serves [`Reading::Changes`].
pub(super) fn send_changes(place: &Place, since: Duration, pass: Pass) -> Result<()> {
    prepare::require_replaceable(place)?;
    ensure!(
        place.directory.is_dir(),
        "{} has disappeared",
        place.directory.display()
    );
    ensure!(super::is_installed("rsync"), "rsync is not installed");
    let mut output = BufWriter::new(connect::accept()?);
    let time = unix_time().saturating_sub(TIME_GRANULARITY);
    if pass == Pass::Live {
        sync(&place.directory)?;
    }
    let found = survey(&place.directory, since)?;
    write_line(
        &mut output,
        &Changes {
            time,
            bytes: found.bytes,
        },
    )?;
    for path in found
        .changed
        .iter()
        .filter(|path| !path.as_os_str().is_empty())
    {
        output.write_all(path.as_os_str().as_bytes())?;
        output.write_all(&[0])?;
    }
    output.write_all(&[0])?;
    Ok(output.flush()?)
}

/// Serves [`Reading::Rsync`].
pub(super) fn send(place: &Place, arguments: &[String]) -> Result<()> {
    let is_reading = arguments.iter().take(2).eq(["--server", "--sender"]);
    ensure!(is_reading, "rsync may only read a volume");
    connect::hand_over(
        Command::new("rsync")
            .args(arguments)
            .current_dir(&place.directory),
    )
}

/// Brings the directory `incoming` up to date. `since` is the holder's time at which the previous
/// pass began, or zero if there was none.
pub(super) fn pull(place: &Place, layout: Layout, pull: &Pull, mut since: Duration) -> Result<()> {
    prepare::require_replaceable(place)?;
    let incoming = prepare::create_work(place)?.join(directory::INCOMING);
    for _ in 0..MAX_LIVE_PASSES {
        let started = Instant::now();
        since = prepare_pass(place, &incoming, pull, since)?;
        copy(place, layout, pull, &incoming)?;
        sync(&incoming)?;
        report(&Report::Copied(since))?;
        if pull.pass == Pass::Final || started.elapsed() < SHORT_PASS {
            break;
        }
    }
    Ok(())
}

fn session(place: &Place, pull: &Pull, reading: Reading) -> Session {
    Session::Read {
        volume: place.name.clone(),
        generation: pull.generation,
        pass: pull.pass,
        reading,
        takes_holes: false,
    }
}

/// Makes rsync compare the files that have changed on the holder. Returns the time for the next pass.
fn prepare_pass(place: &Place, incoming: &Path, pull: &Pull, since: Duration) -> Result<Duration> {
    let mut holder = connect::open(&pull.from, &session(place, pull, Reading::Changes(since)))?;
    let changes: Changes = read_line(&mut holder)?;
    if pull.pass == Pass::Live {
        let present = survey(incoming, Duration::MAX).map_or(0, |found| found.bytes);
        require_space(&place.work, changes.bytes.saturating_sub(present))?;
    }
    for path in holder.split(0) {
        match path? {
            end if end.is_empty() => return Ok(changes.time),
            path => make_rsync_compare(&incoming.join(OsStr::from_bytes(&path)))?,
        }
    }
    anyhow::bail!("the connection has ended")
}

/// Changes the time of a copied file, so that the next pass of rsync compares its content.
pub(super) fn make_rsync_compare(path: &Path) -> Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    // an earlier pass may have copied a symbolic link in the place of a parent directory
    let is_free_of_links = || fs::canonicalize(path).is_ok_and(|real| real == path);
    if !metadata.is_file() || !is_free_of_links() {
        return Ok(());
    }
    let result = if metadata.nlink() > 1 {
        // delete a file with hard links: the holder may have separated them, and rsync would write
        // to all of them
        fs::remove_file(path)
    } else {
        // any time will do that differs from the present one
        let other =
            SystemTime::UNIX_EPOCH + Duration::from_secs(if metadata.mtime() == 0 { 2 } else { 0 });
        File::open(path).and_then(|file| file.set_modified(other))
    };
    result.with_context(|| format!("cannot update {}", path.display()))
}

fn copy(place: &Place, layout: Layout, pull: &Pull, incoming: &Path) -> Result<()> {
    let mut rsync = command!(
        "rsync",
        "--info=progress2",
        "--no-inc-recursive",
        "--outbuf=N"
    );
    let session = session(place, pull, Reading::Rsync(Vec::new()));
    let shell = connect::remote_shell(&mut rsync, &pull.from, &session)?;
    rsync
        .args(EXACT)
        .args(layout.is_for_container.then_some("--numeric-ids"));
    let mut process = rsync
        .args(["--blocking-io", "-e", &shell, "holder:./"])
        .arg(incoming)
        .start_blocking()?;
    let lines = process
        .child
        .stdout
        .take()
        .map(|output| BufReader::new(output).split(b'\r'));
    let mut reported = Instant::now();
    for line in lines.into_iter().flatten() {
        let line = String::from_utf8_lossy(&line?).into_owned();
        let percent = line
            .split_whitespace()
            .find_map(|word| word.strip_suffix('%'));
        if let Some(percent) = percent.filter(|_| reported.elapsed() > SHORT_PASS) {
            reported = Instant::now();
            report(&Report::Progress(format!("{percent} %")))?;
        }
    }
    let tolerated_exit_code = if pull.pass == Pass::Live { VANISHED } else { 0 };
    finish(process, tolerated_exit_code).map(drop)
}
