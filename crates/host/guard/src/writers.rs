//! Finds the processes that can write to a directory through a file that they have opened or mapped.
//!
//! `fuser` compares devices, which cannot tell a directory from the rest of its file system, and it calls
//! stat(2) on every open file, which hangs with a dead NFS server. This reads only `/proc`. It compares
//! places in file systems, so it also finds a container that has the directory at another path.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The bit in the mode of `/proc/PID/fd/N` that marks a file which is open for writing.
const WRITABLE: u32 = 0o200;

/// Finds the processes that write to a directory or below it, apart from PID 1.
pub fn writers(directory: &Path) -> impl Iterator<Item = Pid> + use<> {
    let own_mounts = Mounts::read("/proc/self".as_ref());
    let place = fs::canonicalize(directory)
        .ok()
        .and_then(|path| own_mounts.locate(&path));
    let mut processes = Vec::from_iter(os::file::entries("/proc"));
    // Visit processes with few open files first, so that a server with many connections does not
    // delay the others. The size of `fd` is the number of open files.
    processes
        .sort_by_cached_key(|entry| fs::metadata(entry.path().join("fd")).map_or(0, |fd| fd.len()));
    processes.into_iter().filter_map(move |entry| {
        let (place, process) = (place.as_ref()?, entry.path());
        let pid = entry
            .file_name()
            .to_str()?
            .parse()
            .ok()
            .filter(|pid| *pid > 1)?;
        let mounts = LazyCell::new(|| Mounts::read(&process));
        // fall back to our own mounts: after chroot(2), a process does not list the mount that
        // contains its root
        let locate = |file: PathBuf| mounts.locate(&file).or_else(|| own_mounts.locate(&file));
        let mut places = written_files(&process).into_iter().filter_map(locate);
        places
            .any(|file| file.starts_with(place))
            .then(|| Pid::from_raw(pid))
    })
}

/// Sends a signal to a process. Returns its PID and name for a log, unless it has ended.
pub fn send(signal: Signal, pid: Pid) -> Option<String> {
    let name = read(format!("/proc/{pid}/comm").as_ref());
    kill(pid, signal).ok()?;
    Some(format!("{pid} ({})", name.trim_end().escape_debug()))
}

fn written_files(process: &Path) -> BTreeSet<PathBuf> {
    let open = os::file::entries(process.join("fd")).filter_map(|link| {
        // skip sockets and pipes, which have no path
        let file = fs::read_link(link.path())
            .ok()
            .filter(|file| file.is_absolute())?;
        (link.metadata().ok()?.mode() & WRITABLE != 0).then_some(file)
    });
    let maps = read(&process.join("maps"));
    let mapped = maps.lines().filter_map(|line| {
        let access = line.split(' ').nth(1)?;
        let path = &line[line.find('/')?..];
        (access.contains('w') && access.ends_with('s')).then(|| path.into())
    });
    open.chain(mapped).collect()
}

/// The mount points of a process, each with its *place*: its device, followed by its path on that device.
struct Mounts(Vec<(PathBuf, PathBuf)>);

impl Mounts {
    fn read(process: &Path) -> Mounts {
        let root = fs::read_link(process.join("root")).unwrap_or_else(|_| "/".into());
        Mounts::parse(&read(&process.join("mountinfo")), &root)
    }

    fn parse(mountinfo: &str, root: &Path) -> Mounts {
        let parse = |line: &str| {
            let mut fields = line
                .split(' ')
                .skip(2)
                .map(|field| field.replace(r"\040", " ").replace(r"\134", r"\"));
            let (device, source, point) = (fields.next()?, fields.next()?, fields.next()?);
            Some((
                root.join(point.trim_start_matches('/')),
                (device + &source).into(),
            ))
        };
        Mounts(mountinfo.lines().filter_map(parse).collect())
    }

    /// Returns the place of a file. Of two mounts at the same point, the later one is on top.
    fn locate(&self, file: &Path) -> Option<PathBuf> {
        let around = self.0.iter().filter(|(point, _)| file.starts_with(point));
        let (point, place) = around.max_by_key(|(point, _)| point.components().count())?;
        Some(place.join(file.strip_prefix(point).ok()?))
    }
}

/// Reads a file in `/proc`. The text is empty if the process has ended.
fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_is_open_for_writing_makes_a_writer() -> std::io::Result<()> {
        let outer = tempfile::tempdir()?;
        let directory = outer.path().join("db");
        fs::create_dir(&directory)?;
        let _beside = fs::File::create(outer.path().join("db.log"))?;
        let written = fs::File::create(directory.join("rows"))?;
        let _read = fs::File::open(directory.join("rows"))?;
        assert_eq!(Vec::from_iter(writers(&directory)), [Pid::this()]);
        drop(written);
        assert_eq!(Vec::from_iter(writers(&directory)), []);
        Ok(())
    }

    #[test]
    fn a_file_has_the_same_place_in_a_container() {
        let locate =
            |mountinfo, file: &str| Mounts::parse(mountinfo, "/".as_ref()).locate(file.as_ref());
        let on_host = locate("1 0 8:1 / / rw", "/srv/my db/rows");
        let container = "2 0 0:40 / / rw\n3 2 8:1 /srv/my\\040db /data rw";
        assert_eq!(locate(container, "/data/rows"), on_host);
        assert_ne!(locate(container, "/srv/my db/rows"), on_host);
    }
}
