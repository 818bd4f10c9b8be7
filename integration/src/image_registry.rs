//! A registry of container images in the lab's network.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::release::{Release, WITH_PODMAN};
use crate::root::write;
use crate::{Lab, Machine, podman, shell, wait_for};

/// Pushes the image `$1`: busybox, the script `$2` as its program, and `$3` MiB that cannot be compressed.
/// The machine keeps nothing of it.
const PUSH: &str = r#"set -e
    d=$(mktemp -d -p /var/lib); trap 'rm -rf "$d"' EXIT
    mkdir -p "$d/image/bin" "$d/image/www"
    cp /usr/bin/busybox "$d/image/bin/"
    for name in sh cat echo httpd nslookup sleep test wget; do ln -s busybox "$d/image/bin/$name"; done
    printf '%s\n' "$2" >"$d/image/program"
    head -c "$3M" /dev/urandom >"$d/image/ballast"
    tar -C "$d/image" -cf "$d/image.tar" .
    p="podman --root=$d/storage --runroot=/run/${d##*/} --storage-driver=vfs"
    $p import -q -c 'CMD ["sh","/program"]' "$d/image.tar" "$1"
    $p push -q --creds=ci:secret "$1""#;

/// The user `ci` with the password `secret`.
const PASSWORDS: &str = "ci:$2y$04$Nlby3M2mDH7KcQVbB8IB2.0E7OC0QxA93ln.03DQH27bSNABLmxgW\n";

/// The registry of a lab [with podman](Lab::with_podman). Dropping it stops it; its images remain.
#[derive(Debug)]
pub struct ImageRegistry(Child);

impl ImageRegistry {
    /// What a containers-auth.json(5) needs for a registry that asks for a login.
    pub fn login() -> String {
        format!(
            r#"{{"auths":{{"{}":{{"auth":"Y2k6c2VjcmV0"}}}}}}"#,
            Self::address()
        )
    }

    /// The beginning of the names of its images.
    pub fn address() -> String {
        podman::registry_address()
    }

    /// Starts the registry, and waits until it answers.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(lab: &Lab, needs_login: bool) -> Result<ImageRegistry> {
        let folder = lab.folder().join("registry");
        fs::create_dir_all(&folder)?;
        let (address, path) = (Self::address(), folder.display());
        let mut configuration = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {path}}}}}\nhttp: {{addr: '{address}'}}\n"
        );
        if needs_login {
            write(&folder, "passwords", PASSWORDS)?;
            configuration +=
                &format!("auth: {{htpasswd: {{realm: lab, path: {path}/passwords}}}}\n");
        }
        write(&folder, "config.yml", &configuration)?;
        let release = Release::named(WITH_PODMAN);
        let libraries = release.path("/usr/lib/x86_64-linux-gnu");
        let mut command = lab.command(libraries.join("ld-linux-x86-64.so.2"));
        command
            .arg("--library-path")
            .arg(libraries)
            .arg(release.path("/usr/bin/docker-registry"));
        command.arg("serve").arg(folder.join("config.yml"));
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let registry = ImageRegistry(process.context("starting docker-registry")?);
        wait_for("the registry to answer", Duration::from_secs(60), || {
            shell::read(
                lab.command("curl")
                    .args(["--silent", &format!("http://{address}/v2/")]),
            )
        })?;
        Ok(registry)
    }

    /// Builds and pushes an image such as `web:1`, whose program is a script of busybox.
    ///
    /// # Errors
    /// podman fails on the machine.
    pub fn push(&self, machine: &Machine, name: &str, script: &str, megabytes: u32) -> Result<()> {
        ensure!(
            machine.release.has_podman(),
            "{} has no podman",
            machine.name()
        );
        let image = format!("{}/{name}", Self::address());
        machine
            .read([
                "sh",
                "-c",
                PUSH,
                "sh",
                &image,
                script,
                &megabytes.to_string(),
            ])
            .map(drop)
    }
}

impl Drop for ImageRegistry {
    fn drop(&mut self) {
        // it may have ended with its lab
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
