//! Installs Debian packages on this host.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

/// How long another program may hold one of apt's locks. A new server first installs its updates.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What apt and dpkg say if another process holds a lock.
const LOCK_ERRORS: [&str; 2] = ["Could not get lock", "locked by another process"];

/// Installs those of the packages that are missing. Fails if that would remove another package.
/// On a system that is not based on Debian, only prints their names.
///
/// # Errors
/// The process is not root, or `apt-get` fails.
pub(crate) fn install(packages: &[&str]) -> Result<()> {
    // dpkg-query proves nothing: Fedora and Arch have it together with dpkg-deb
    if !Path::new("/etc/debian_version").exists() {
        let names = packages.join(", ");
        eprintln!("note: this command needs the equivalents of these Debian packages: {names}");
        return Ok(());
    }
    let missing = find_missing(packages)?;
    if missing.is_empty() {
        return Ok(());
    }
    ensure!(
        nix::unistd::geteuid().is_root(),
        "missing Debian packages; install them as root: apt-get install {}",
        missing.join(" ")
    );
    println!("Installing Debian packages: {}", missing.join(", "));
    let run = |arguments: &[&str]| {
        run_when_unlocked(apt_get().args(arguments), LOCK_TIMEOUT, |lock| {
            println!("Waiting for another package manager: {lock}");
        })
        .with_context(|| format!("apt-get {} failed", arguments.join(" ")))
    };
    // only a warning: the packages may all come from the sources that still work
    if let Err(error) = run(&["--quiet=2", "update"]) {
        eprintln!("warning: {error:#}");
    }
    let install = [
        "--quiet",
        "install",
        "--yes",
        "--no-install-recommends",
        "--no-remove",
    ];
    run(&[&install, &missing[..]].concat())
}

fn find_missing<'a>(packages: &[&'a str]) -> Result<Vec<&'a str>> {
    let format = "${db:Status-Status} ${Package}, ${Provides}\n";
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat", format])
        .output()
        .context("running dpkg-query")?;
    let list = String::from_utf8_lossy(&output.stdout);
    let present = Vec::from_iter(present_names(&list));
    Ok(packages
        .iter()
        .copied()
        .filter(|package| !present.contains(package))
        .collect())
}

/// The installed packages and what they provide: the makers' `nodejs` has `npm`, and excludes Debian's.
fn present_names(list: &str) -> impl Iterator<Item = &str> {
    list.lines()
        .filter_map(|line| line.strip_prefix("installed "))
        .flat_map(|names| names.split(','))
        .filter_map(|name_and_version| name_and_version.split_whitespace().next())
}

fn apt_get() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive");
    // systemctl does not start the services of new packages on this host
    command.env("SYSTEMD_OFFLINE", "1");
    // with a terminal of its own, the errors of dpkg would arrive on standard output
    command.arg("-oDpkg::Use-Pty=0");
    // `LOCK_ERRORS` are in English
    command.env("LC_ALL", "C.UTF-8").env_remove("LANGUAGE");
    command.stdin(Stdio::null()).stdout(Stdio::inherit());
    command
}

/// Repeats `apt-get` while a lock is taken, and calls `on_wait` once for each holder.
///
/// apt's own `DPkg::Lock::Timeout` covers neither the lock of the lists nor that of the downloads.
fn run_when_unlocked(
    apt_get: &mut Command,
    timeout: Duration,
    mut on_wait: impl FnMut(&str),
) -> Result<()> {
    let deadline = Instant::now() + timeout;
    let mut reported = String::new();
    loop {
        let output = apt_get.output().context("running apt-get")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            eprint!("{errors}");
            return Ok(());
        }
        let names_lock = |line: &&str| LOCK_ERRORS.iter().any(|text| line.contains(text));
        let lock = errors.lines().find(names_lock);
        let lock = lock.with_context(|| format!("{}: {}", output.status, errors.trim()))?;
        ensure!(
            Instant::now() < deadline,
            "{lock}; run this command again when that process has ended"
        );
        if lock != reported {
            on_wait(lock.trim_start_matches("E: "));
            reported = lock.to_owned();
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    use super::*;

    #[test]
    fn a_package_is_present_if_an_installed_one_provides_it() {
        let list =
            "installed nodejs, nodejs-dev (= 22), npm\nconfig-files rpm, \ninstalled nmap, \n";
        let names = Vec::from_iter(present_names(list));
        assert_eq!(names, ["nodejs", "nodejs-dev", "npm", "nmap"]);
    }

    #[test]
    fn apt_waits_for_a_lock_but_not_after_other_errors() -> Result<()> {
        if !testkit::host::has_programs(&["apt-get"]) {
            return Ok(());
        }
        let root = tempfile::tempdir()?;
        let (lists, config) = (
            root.path().join("var/lib/apt/lists"),
            root.path().join("apt.conf"),
        );
        fs::create_dir_all(lists.join("partial"))?;
        fs::create_dir_all(root.path().join("var/cache/apt"))?;
        fs::write(&config, format!("Dir {:?};", root.path()))?;
        let mut update = apt_get();
        update.env("APT_CONFIG", config).arg("update");
        let lock = File::create(lists.join("lock"))?;
        let whole_file = libc::flock {
            l_type: libc::F_WRLCK.try_into()?,
            l_whence: 0,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        fcntl(&lock, FcntlArg::F_SETLK(&whole_file))?;

        let timed_out = run_when_unlocked(&mut update, Duration::ZERO, |_| ());
        let holder = format!("held by process {}", std::process::id());
        assert!(timed_out.is_err_and(|error| error.to_string().contains(&holder)));

        let mut lock = Some(lock);
        run_when_unlocked(&mut update, LOCK_TIMEOUT, |_| drop(lock.take()))?;
        assert!(lock.is_none());

        let refused = run_when_unlocked(update.arg("--nonsense"), LOCK_TIMEOUT, |_| panic!());
        assert!(refused.is_err_and(|error| error.to_string().contains("--nonsense")));
        Ok(())
    }
}
