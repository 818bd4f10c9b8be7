//! Installs what a package would have brought, on a machine that has only the two programs.

use std::env;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use nix::errno::Errno;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{AccessFlags, access};
use tempfile::NamedTempFile;
use terminal::output;

use super::this_machine::{run, systemctl};

/// The text of a file in `unitfiles`.
macro_rules! unitfile {
    ($name:literal) => {
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../unitfiles/",
            $name
        ))
    };
}

/// The path below `/usr` and the text of each file in `unitfiles/installed-files`.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/installed_files.rs"));
const UNIT_DIRECTORY: &str = "lib/systemd/system";

/// The directories that take the place of a package's `/usr/bin` and `/usr/lib`.
#[derive(Clone, Copy)]
struct Layout {
    bin: &'static str,
    lib: &'static str,
}

impl Layout {
    const USUAL: Layout = Layout {
        bin: "/usr/local/bin",
        lib: "/usr/local/lib",
    };
    /// As on Flatcar.
    const READ_ONLY_USR: Layout = Layout {
        bin: "/opt/bin",
        lib: "/etc",
    };

    fn of_this_machine() -> Layout {
        let existing = Path::new(Self::USUAL.bin)
            .ancestors()
            .find(|directory| directory.exists());
        match existing.map(|directory| access(directory, AccessFlags::W_OK)) {
            Some(Err(Errno::EROFS)) => Self::READ_ONLY_USR,
            _ => Self::USUAL,
        }
    }
}

/// Installs fleet unless systemd knows `fleet.service`, and says what it has installed. An existing
/// `config` stays.
///
/// # Errors
/// If there is no fleetd of this version, or a file cannot be written. Another call continues.
pub(crate) async fn complete(config: &Path) -> anyhow::Result<()> {
    let show = ["show", "--property=LoadState", "--value", "fleet.service"];
    if run("systemctl", &show).await? != "not-found" {
        return Ok(());
    }
    // new directories must be open to all users
    let previous = umask(Mode::from_bits_truncate(0o022));
    let installed = install(config).await;
    umask(previous);
    installed.context("fleet.service does not exist, and cannot be installed")
}

async fn install(config: &Path) -> anyhow::Result<()> {
    let fleetctl = env::current_exe().context("cannot find the file of this program")?;
    let fleetd = find_fleetd(&fleetctl).await?;
    // Copy the programs instead of using them where they are: fleet.service cannot see home
    // directories, and root must not run what another user can replace.
    let layout = Layout::of_this_machine();
    let bin = Path::new(layout.bin);
    for (name, source) in [("fleetd", fleetd), ("fleetctl", fleetctl)] {
        let target = bin.join(name);
        if target != source {
            let failed = || format!("cannot read {}", source.display());
            install_file(&target, File::open(&source).with_context(failed)?, 0o755)?;
        }
    }
    if !config.exists() {
        // only root may read the file, because a password for etcd may be added to it
        install_file(config, unitfile!("fleet.conf").as_bytes(), 0o600)?;
    }
    let is_unit = |(path, _): &&(&str, &str)| path.starts_with(UNIT_DIRECTORY);
    install_texts(layout, FILES.iter().filter(|file| !is_unit(file)))?;
    run("systemd-sysusers", &["fleet.conf"]).await?;
    output::eprint("Group fleet created; its members may use fleetctl");
    install_texts(layout, FILES.iter().filter(is_unit))?;
    systemctl(&["daemon-reload"]).await?;
    // logind reads how long a reboot may be delayed; not every machine runs it
    let _ = systemctl(&["kill", "--signal=HUP", "systemd-logind.service"]).await;
    Ok(())
}

/// Finds the fleetd of this version: beside fleetctl, or else in the search path.
async fn find_fleetd(fleetctl: &Path) -> anyhow::Result<PathBuf> {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let others = env::split_paths(&search_path).filter(|directory| directory.is_absolute());
    let mut candidates = others.map(|directory| directory.join("fleetd"));
    let beside = Some(fleetctl.with_file_name("fleetd")).filter(|path| path.is_file());
    let fleetd = beside
        .or_else(|| candidates.find(|path| path.is_file()))
        .with_context(|| {
            format!(
                "there is no fleetd beside {} or in PATH; install it in the same way as fleetctl",
                fleetctl.display()
            )
        })?;
    let version = run(&fleetd, &["--version"]).await?;
    let expected = env!("CARGO_PKG_VERSION");
    ensure!(
        version.split_whitespace().last() == Some(expected),
        "{} is {version:?}, and fleetctl is {expected}; install the same version of both",
        fleetd.display()
    );
    Ok(fleetd)
}

fn install_texts<'a>(
    layout: Layout,
    files: impl Iterator<Item = &'a (&'a str, &'a str)>,
) -> anyhow::Result<()> {
    for (path, text) in files {
        // the files have the paths of a distribution's package
        let text = text.replace("/usr/bin/fleet", &format!("{}/fleet", layout.bin));
        let path = Path::new(layout.lib).join(path.trim_start_matches("lib/"));
        install_file(&path, text.as_bytes(), 0o644)?;
    }
    Ok(())
}

fn install_file(path: &Path, content: impl Read, mode: u32) -> anyhow::Result<()> {
    replace(path, content, mode).with_context(|| format!("cannot write {}", path.display()))?;
    output::eprint(&format!("{} installed", path.display()));
    Ok(())
}

/// Replaces a file atomically. It gets the SELinux label of its directory.
fn replace(path: &Path, mut content: impl Read, mode: u32) -> io::Result<()> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(directory)?;
    let mut file = NamedTempFile::new_in(directory)?;
    io::copy(&mut content, &mut file)?;
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(path)
        .map(drop)
        .map_err(|failure| failure.error)
}
