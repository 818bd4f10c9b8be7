//! The programs for stories that Debian 12 lacks. The first call of a function installs them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::release::{Release, WITH_LANGUAGES, WITH_QEMU, home};
use crate::{Machine, shell};

/// Returns the directory with `restic` 0.18, the S3 server `minio` and its client `mc`.
///
/// # Errors
/// micromamba is missing, or fails.
pub fn backup_programs() -> Result<PathBuf> {
    let packages = ["restic=0.18", "minio-server", "minio-client"];
    Ok(conda_environment("backup-programs", &packages)?.join("bin"))
}

/// Returns a directory with these packages from conda-forge.
///
/// # Errors
/// micromamba is missing, or fails.
pub fn conda_environment(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let script = r#"micromamba create --yes --channel=conda-forge --prefix "$0" "$@""#;
    environment(name, script, packages)
}

/// Returns a virtual environment with a generator of clients and a fuzzer, for the machines' Python.
///
/// # Errors
/// `python3-venv` is missing, or pip fails.
pub fn api_tools() -> Result<PathBuf> {
    let script = r#"/usr/bin/python3 -m venv "$0"; "$0/bin/pip" install "$@""#;
    let packages = ["openapi-python-client==0.29.1", "schemathesis==4.32.5"];
    environment("api-tools", script, &packages)
}

/// Returns a directory with these packages from PyPI, as a project without an image ships them.
///
/// # Errors
/// `python3-venv` is missing, or pip fails.
pub fn vendored(packages: &[&str]) -> Result<PathBuf> {
    let script = r#"/usr/bin/python3 -m venv "$0"
        "$0/bin/pip" install --no-compile --target "$0/vendor" "$@"
        sed -i '1s|^#!.*python.*|#!/usr/bin/python3|' "$0"/vendor/bin/*"#;
    Ok(environment(&packages[0].replace("==", "-"), script, packages)?.join("vendor"))
}

/// Returns an archive of Debian with Python and Node.js, which stands in for their official images. The
/// machines reach no registry, so it has these packages of npm or PyPI, and apt has no sources.
///
/// # Errors
/// debootstrap, pip or npm fails.
pub fn language_image(is_npm: bool, packages: &[&str]) -> Result<PathBuf> {
    Release::create(WITH_LANGUAGES)?;
    let download = if is_npm {
        r#"npm install --prefix "$0/trial" --cache "$0/mirror" --ignore-scripts "$@""#
    } else {
        r#"/usr/bin/python3 -m venv "$0/trial"
        "$0/trial/bin/pip" wheel --use-pep517 --wheel-dir "$0/built" "$@"
        "$0/trial/bin/pip" download --find-links "$0/built" --python-version 3.13 --only-binary :all: --dest "$0/mirror" "$@""#
    };
    let script = format!(
        r#"{download}
        chmod -R a+rwX "$0/mirror"
        # debootstrap cannot resolve the dependencies of Debian's npm
        npm install --global --prefix "$0/npm" npm@10
        tar -cf "$0/image.tar" --exclude ./etc/apt/sources.list --exclude './dev/*' -C "$0/../{WITH_LANGUAGES}" . -C "$0" mirror npm"#
    );
    let name = format!("image-{}", packages[0].replace(['=', '@'], "-"));
    Ok(environment(&name, &script, packages)?.join("image.tar"))
}

/// Returns a directory with `qemu-system-x86_64`, which runs Debian 13's program with its own libraries.
///
/// # Errors
/// debootstrap fails.
pub fn emulator() -> Result<PathBuf> {
    const WRAPPER: &str = r#"#!/bin/sh
        usr=$(dirname "$0")/release/usr; libraries=$usr/lib/x86_64-linux-gnu
        QEMU_MODULE_DIR=$libraries/qemu exec "$usr/bin/ld.so" --library-path "$libraries" \
            "$usr/bin/qemu-system-x86_64" -L "$usr/share/qemu" -L "$usr/share/seabios" "$@""#;
    Release::create(WITH_QEMU)?;
    let script = r#"mkdir -p "$0"; cd "$0"; ln -sfn "../$1" release
        echo "$2" >qemu-system-x86_64; chmod +x qemu-system-x86_64"#;
    environment("emulator", script, &[WITH_QEMU, WRAPPER])
}

/// Returns the directory `name` in the lab's cache. If it does not have exactly these packages yet,
/// first runs `script`, with the directory as `$0` and the packages as arguments.
fn environment(name: &str, script: &str, packages: &[&str]) -> Result<PathBuf> {
    let prefix = home().join(name);
    fs::create_dir_all(home())?;
    let lock = File::create(home().join(format!(".{name}.lock")))?;
    lock.lock()?;
    let (installed, wanted) = (prefix.join(".installed"), packages.join(" "));
    if !fs::read_to_string(&installed).is_ok_and(|it| it == wanted) {
        let mut install = Command::new("sh");
        shell::read(install.args(["-ec", script]).arg(&prefix).args(packages))
            .with_context(|| format!("installing {wanted}"))?;
        fs::write(installed, wanted)?;
    }
    Ok(prefix)
}

impl Machine {
    /// Gives the machine's podman an image from [`language_image`].
    ///
    /// # Errors
    /// The archive cannot be copied, or podman fails.
    pub fn import_image(&self, archive: &Path, name: &str) -> Result<()> {
        fs::copy(archive, self.root().join("var/tmp/image.tar"))?;
        let script = r#"podman import --quiet -c 'ENV PATH=/npm/bin:/usr/local/bin:/usr/sbin:/usr/bin' \
            -c 'ENV PIP_NO_INDEX=1' -c 'ENV PIP_FIND_LINKS=/mirror' \
            -c 'ENV npm_config_offline=true' -c 'ENV npm_config_cache=/mirror' /var/tmp/image.tar "$0"
            rm /var/tmp/image.tar"#;
        self.read(["sh", "-ec", script, name]).map(drop)
    }

    /// Copies a program or an environment of the host, and makes `link` point to it. The copy has the
    /// same path, because environments contain their own path.
    ///
    /// # Errors
    /// The files cannot be copied.
    pub fn copy_tool(&self, path: &Path, link: &str) -> Result<()> {
        let copy = self.root().join(path.strip_prefix("/")?);
        fs::create_dir_all(copy.with_file_name(""))?;
        shell::read(Command::new("cp").arg("-aT").arg(path).arg(copy))?;
        let script = r#"mkdir -p "${1%/*}"; rm -rf "$1"; ln -s "$0" "$1""#;
        self.read(["sh", "-ec", script, &path.to_string_lossy(), link])
            .map(drop)
    }
}
