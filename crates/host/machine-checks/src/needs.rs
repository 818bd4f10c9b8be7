//! Looks for programs, files, accounts and services. It never runs a program of a unit.
//!
//! Each reason continues the name of its subject: "the user postgres" "does not exist".

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::condition::{Condition, Subject};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{Group, User};
use os::program::Task;
use os::task::spawn_blocking;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum time for a file system or a directory service.
const LIMIT: Duration = Duration::from_secs(5);

/// Where systemd looks for a program without a path.
const SEARCH_PATH: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// Where systemd looks for the units of the machine, in that order.
const UNIT_PATH: [&str; 9] = [
    "/run/systemd/transient",
    "/run/systemd/generator.early",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/run/systemd/generator.late",
];

/// The sandbox of fleetd has other contents in these directories than the machine.
const HIDDEN: [&str; 7] = [
    "/home",
    "/root",
    "/tmp",
    "/var/tmp",
    "/dev",
    "/lib/modules",
    "/usr/lib/modules",
];

const MISSING: &str = "does not exist";

/// What fleetd sees by itself.
#[derive(Debug, PartialEq)]
enum Sight {
    Clear(Condition),
    /// Only a process outside of the sandbox can tell whether this path exists.
    Hidden(PathBuf),
}

/// Checks a subject from within fleetd's sandbox, or with a transient service if that hides its
/// path. `turn` has one permit. The blocking thread keeps it even after a timeout, so that a
/// hanging file system blocks only one thread for each subject.
pub(crate) async fn check(subject: &Subject, turn: Arc<Semaphore>) -> Condition {
    let find = async {
        let (permit, owned) = (turn.acquire_owned().await, subject.clone());
        let (sight, _permit) = spawn_blocking(move || (look_for(&owned), permit)).await?;
        match sight? {
            Sight::Clear(condition) => Ok(condition),
            Sight::Hidden(path) => {
                test_outside(&path, matches!(subject, Subject::Program(_))).await
            }
        }
    };
    let found = timeout(LIMIT, find)
        .await
        .unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
    found.unwrap_or_else(|error| Condition::unknown(format!("cannot be checked ({error})")))
}

/// Whether the check of a subject is known to need a service outside of the sandbox.
pub(crate) fn starts_service(subject: &Subject) -> bool {
    matches!(subject, Subject::Program(path) | Subject::File(path) if is_hidden(Path::new(path)))
}

fn look_for(subject: &Subject) -> io::Result<Sight> {
    match subject {
        Subject::User(name) => Ok(exists(User::from_name(name)?.is_some())),
        Subject::Group(name) => Ok(exists(Group::from_name(name)?.is_some())),
        Subject::Writable(path) if statvfs(path.as_str())?.flags().contains(FsFlags::ST_RDONLY) => {
            Ok(Sight::Clear(Condition::failed(
                "is missing: the file system is read-only",
            )))
        }
        Subject::Writable(_) => Ok(exists(true)),
        Subject::Unit(name) => Ok(look_for_unit(name.as_str())),
        Subject::Permission(user, path) => look_for_permission(user, Path::new(path)),
        Subject::File(path) => look_for_file(Path::new(path)),
        Subject::Program(name) => search(name, look_for_script),
        _ => Err(ErrorKind::Unsupported.into()),
    }
}

/// Looks at a path, or for a name in the search path.
fn search(program: &str, look: fn(&Path) -> io::Result<Sight>) -> io::Result<Sight> {
    if program.starts_with('/') {
        return look(Path::new(program));
    }
    for directory in SEARCH_PATH {
        match look(&Path::new(directory).join(program))? {
            Sight::Clear(condition) if condition.is_false() => {}
            found => return Ok(found),
        }
    }
    Ok(exists(false))
}

fn exists(is_found: bool) -> Sight {
    Sight::Clear(if is_found {
        Condition::passed()
    } else {
        Condition::failed(MISSING)
    })
}

fn is_hidden(path: &Path) -> bool {
    HIDDEN.iter().any(|directory| path.starts_with(directory))
}

fn look_for_file(path: &Path) -> io::Result<Sight> {
    // a link that seems to dangle may lead into a directory that the sandbox hides
    let is_dangling = |part: &Path| part.is_symlink() && !part.exists();
    match fs::metadata(path) {
        _ if is_hidden(path) => Ok(Sight::Hidden(path.to_owned())),
        Ok(_) => Ok(exists(true)),
        Err(_) if path.ancestors().any(is_dangling) => Ok(Sight::Hidden(path.to_owned())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(exists(false))
        }
        Err(error) => Err(error),
    }
}

/// Looks for the file of a unit. It does not ask systemd, which would remember the unit as missing
/// although fleetd may be about to install it.
fn look_for_unit(name: &str) -> Sight {
    let mut paths = UNIT_PATH
        .iter()
        .map(|directory| Path::new(directory).join(name));
    match paths.find(|path| path.is_symlink() || path.exists()) {
        Some(path) if fs::metadata(&path).is_ok_and(|file| file.len() == 0) => {
            Sight::Clear(Condition::failed("is masked"))
        }
        found => exists(found.is_some()),
    }
}

/// Checks that a user may execute a program, and enter all directories above it. A unit can give
/// its user further groups, so the permission of any group but root's counts. A missing user or
/// program is reported by another check.
fn look_for_permission(user: &str, path: &Path) -> io::Result<Sight> {
    let uid = User::from_name(user)?
        .map(|user| user.uid.as_raw())
        .or(user.parse().ok());
    let admits = |file: fs::Metadata| {
        let admits_others = file.mode() & 0o001 != 0;
        let admits_group = file.mode() & 0o010 != 0 && file.gid() != 0;
        admits_others || admits_group || Some(file.uid()) == uid
    };
    let is_admitted = is_hidden(path) || path.ancestors().flat_map(fs::metadata).all(admits);
    Ok(if is_admitted {
        exists(true)
    } else {
        Sight::Clear(Condition::failed("is missing"))
    })
}

fn look_for_executable(path: &Path) -> io::Result<Sight> {
    let sight = look_for_file(path)?;
    if sight != exists(true) {
        return Ok(sight);
    }
    let metadata = fs::metadata(path)?;
    let is_executable = metadata.is_file()
        && metadata.mode() & 0o111 != 0
        && !statvfs(path)?.flags().contains(FsFlags::ST_NOEXEC);
    Ok(if is_executable {
        sight
    } else {
        Sight::Clear(Condition::failed("is not executable"))
    })
}

/// Looks for a program, and for its interpreter if it is a script. For `#!/usr/bin/env python3`
/// that is `python3`. After an option, as in `env -S`, the interpreter is not checked.
fn look_for_script(path: &Path) -> io::Result<Sight> {
    let sight = look_for_executable(path)?;
    if sight != exists(true) {
        return Ok(sight);
    }
    let mut beginning = Vec::new();
    File::open(path)?.take(256).read_to_end(&mut beginning)?;
    let beginning = String::from_utf8_lossy(&beginning);
    let line = beginning
        .strip_prefix("#!")
        .and_then(|text| text.split('\n').next());
    let mut words = line.unwrap_or_default().split([' ', '\t']);
    let interpreter = words.find(|word| !word.is_empty() && !word.ends_with("/env"));
    let Some(interpreter) = interpreter.filter(|word| !word.starts_with('-')) else {
        return Ok(sight);
    };
    Ok(match search(interpreter, look_for_executable)? {
        Sight::Clear(condition) if condition.is_false() => Sight::Clear(Condition::failed(
            format!("lacks its interpreter {interpreter:?}"),
        )),
        other => other,
    })
}

async fn test_outside(path: &Path, is_program: bool) -> io::Result<Condition> {
    let (option, path) = (if is_program { "-x" } else { "-e" }, path.to_string_lossy());
    let task = Task::new("Look for a file of a unit", &["test", option, &path]);
    let task = task.properties(["LogLevelMax=warning"]);
    let ended = task.start()?.wait(LIMIT).await?;
    match ended.status.code() {
        Some(1) if is_program => Ok(Condition::failed("does not exist or is not executable")),
        Some(1) => Ok(Condition::failed(MISSING)),
        _ => ended.checked().map(|_| Condition::passed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_accounts_are_found_as_systemd_finds_them() -> io::Result<()> {
        let look = |subject: &str| look_for(&subject.parse().map_err(io::Error::other)?);
        for subject in [
            "program:sh",
            "program:/bin/sh",
            "file:/etc",
            "user:root",
            "group:root",
            "permission:nobody:/bin/sh",
        ] {
            assert_eq!(look(subject)?, exists(true), "{subject}");
        }
        for subject in [
            "program:no-such",
            "program:/bin/sh/x",
            "file:/no-such",
            "user:no-such",
            "unit:no-such.service",
        ] {
            assert_eq!(look(subject)?, exists(false), "{subject}");
        }
        for subject in ["program:/etc", "program:/etc/passwd"] {
            assert_eq!(
                look(subject)?,
                Sight::Clear(Condition::failed("is not executable"))
            );
        }
        assert_eq!(
            look("program:/home/a/b")?,
            Sight::Hidden("/home/a/b".into())
        );
        Ok(())
    }
}
