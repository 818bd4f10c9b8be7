//! Finds the processes that can write to a directory through a file that they have opened or mapped.
//!
//! `fuser` compares devices, which cannot tell a directory from the rest of its file system, and it calls
//! stat(2) on every open file, which hangs with a dead NFS server. This reads only `/proc`. It compares
//! places in file systems, so it also finds a container that has the directory at another path.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::volume::OtherWriter;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The bit in the mode of `/proc/PID/fd/N` that marks a file which is open for writing.
const WRITABLE: u32 = 0o200;

/// Finds the processes that write to a directory or below it, apart from PID 1.
pub fn writers(directory: &Path) -> impl Iterator<Item = Pid> + use<> {
    find(directory).map(|(pid, _)| pid)
}

/// Describes the processes that write to a directory, apart from those of the excluded services.
pub fn other_writers(directory: &Path, is_excluded: impl Fn(&str) -> bool) -> Vec<OtherWriter> {
    let describe = |(pid, only_appends): (Pid, bool)| {
        let groups = read(format!("/proc/{pid}/cgroup").as_ref());
        let mut names = groups.split(['/', '\n']);
        let service = names.find(|name| name.ends_with(".service") || name.ends_with(".scope"));
        let service = service.map_or("no service", |name| name.trim_start_matches('_'));
        (!is_excluded(service)).then(|| OtherWriter {
            pid: pid.as_raw(),
            program: program(pid),
            service: service.replace(char::is_control, "?"),
            only_appends,
        })
    };
    find(directory).filter_map(describe).collect()
}

/// Finds the writers, each with whether it only appends.
fn find(directory: &Path) -> impl Iterator<Item = (Pid, bool)> + use<> {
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
        let locate = |file: &Path| mounts.locate(file).or_else(|| own_mounts.locate(file));
        let mut files = written_files(&process);
        files.retain(|file, _| locate(file).is_some_and(|file| file.starts_with(place)));
        let only_appends = || files.values().flatten().all(WriteAccess::only_appends);
        (!files.is_empty()).then(|| (Pid::from_raw(pid), only_appends()))
    })
}

/// Sends a signal to a process. Returns its PID and name for a log, unless it has ended.
pub fn send(signal: Signal, pid: Pid) -> Option<String> {
    let name = program(pid);
    kill(pid, signal).ok()?;
    Some(format!("{pid} ({name})"))
}

fn program(pid: Pid) -> String {
    let name = read(format!("/proc/{pid}/comm").as_ref());
    name.trim_end().escape_debug().to_string()
}

/// Whether a file in `/proc/PID/fdinfo` shows `O_APPEND`, or its descriptor has just been closed.
fn can_only_append(info: &Path) -> bool {
    let text = read(info);
    let flags = text.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|octal| i32::from_str_radix(octal.trim(), 8).ok());
    flags.is_none_or(|flags| flags & nix::libc::O_APPEND != 0)
}

/// Whether a process runs or sleeps. One that waits for a disk takes its signals before it continues.
pub(crate) fn is_running(pid: Pid) -> bool {
    status(pid, "State:").is_some_and(|state| state.starts_with(['R', 'S']))
}

/// Whether a signal has stopped a process.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    status(pid, "State:").is_some_and(|state| state.starts_with('T'))
}

pub(crate) fn parent(pid: Pid) -> Option<Pid> {
    status(pid, "PPid:")?.parse().ok().map(Pid::from_raw)
}

fn status(pid: Pid, field: &str) -> Option<String> {
    let status = read(format!("/proc/{pid}/status").as_ref());
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.trim().to_owned())
}

/// How a process can write to a file.
enum WriteAccess {
    /// Through the descriptor that this file in `/proc/PID/fdinfo` describes.
    Descriptor(PathBuf),
    /// Through a shared, writable mapping.
    Mapping,
}

impl WriteAccess {
    fn only_appends(&self) -> bool {
        match self {
            WriteAccess::Descriptor(info) => can_only_append(info),
            WriteAccess::Mapping => false,
        }
    }
}

/// Returns the files that a process can write to.
fn written_files(process: &Path) -> BTreeMap<PathBuf, Vec<WriteAccess>> {
    let open = os::file::entries(process.join("fd")).filter_map(|link| {
        // skip sockets and pipes, which have no path
        let file = fs::read_link(link.path())
            .ok()
            .filter(|file| file.is_absolute())?;
        let access = || WriteAccess::Descriptor(process.join("fdinfo").join(link.file_name()));
        (link.metadata().ok()?.mode() & WRITABLE != 0).then(|| (file, access()))
    });
    let maps = read(&process.join("maps"));
    let mapped = maps.lines().filter_map(|line| {
        let access = line.split(' ').nth(1)?;
        let path = &line[line.find('/')?..];
        (access.contains('w') && access.ends_with('s')).then(|| (path.into(), WriteAccess::Mapping))
    });
    let mut files = BTreeMap::<_, Vec<_>>::new();
    for (file, access) in open.chain(mapped) {
        files.entry(file).or_default().push(access);
    }
    files
}

/// The mounts that a process sees.
struct Mounts(Vec<Mount>);

struct Mount {
    point: PathBuf,
    /// The device, followed by the path on that device. If a container has the host's `/srv/db` at
    /// `/data`, both paths have a place such as `8:1/srv/db`.
    place: PathBuf,
}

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
            Some(Mount {
                point: root.join(point.trim_start_matches('/')),
                place: (device + &source).into(),
            })
        };
        Mounts(mountinfo.lines().filter_map(parse).collect())
    }

    /// Returns the place of a file. Of two mounts at the same point, the later one is on top.
    fn locate(&self, file: &Path) -> Option<PathBuf> {
        let around = self.0.iter().filter(|mount| file.starts_with(&mount.point));
        let innermost = around.max_by_key(|mount| mount.point.components().count())?;
        let relative = file.strip_prefix(&innermost.point).ok()?;
        Some(innermost.place.join(relative))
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
    fn a_process_only_appends_if_all_its_files_in_the_directory_are_logs() -> std::io::Result<()> {
        let directory = tempfile::tempdir()?;
        let only_appends = || {
            let writers = other_writers(directory.path(), |_| false);
            Vec::from_iter(writers.iter().map(|writer| writer.only_appends))
        };
        let mut log = fs::File::options();
        let _log = log
            .create(true)
            .append(true)
            .open(directory.path().join("log"))?;
        let _elsewhere = tempfile::NamedTempFile::new()?;
        assert_eq!(only_appends(), [true]);
        let _rows = fs::File::create(directory.path().join("rows"))?;
        assert_eq!(only_appends(), [false]);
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
