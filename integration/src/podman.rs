//! Podman on the machines of a lab, and a registry for its images.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::network::LabNetwork;
use crate::release::{Release, WITH_PODMAN};
use crate::root::write;
use crate::{Lab, Machine, shell, wait_for};

const PORT: u16 = 5000;

/// The host has no keyrings for the machines, and keeps the controller for tasks to itself.
const CONFIGURATION: &str = "[containers]\nkeyring=false\npids_limit=0\n";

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

/// Lets the podman of a new machine run in the lab, and pull from its registry.
pub(crate) fn configure(root: &Path, release: &Release) -> Result<()> {
    let mut copy = Command::new("cp");
    shell::read(
        copy.arg("-r")
            .arg(release.path("/etc/containers"))
            .arg(root.join("etc")),
    )?;
    fs::create_dir_all(root.join("var/tmp"))?;
    let registry = format!(
        "[[registry]]\nlocation=\"{}\"\ninsecure=true\n",
        ImageRegistry::address()
    );
    write(root, "etc/containers/registries.conf.d/lab.conf", &registry)?;
    write(root, "etc/containers/containers.conf", CONFIGURATION)?;
    write(
        root,
        "etc/resolv.conf",
        &format!("nameserver {}\n", LabNetwork::ADDRESS),
    )
}

/// What stands in for the scripts of the packages. The container `/srv/box` has only busybox.
const SET_UP_UNPACKED: &str = "
    for name in iptables ip6tables iptables-restore ip6tables-restore; do
        ln -sf xtables-nft-multi /usr/sbin/$name
    done
    install -D /usr/bin/busybox /srv/box/bin/busybox
    mkdir -p /var/tmp";

impl Machine {
    /// Gives a machine with the host's system the host's podman, and the root file system `/srv/box`
    /// with busybox. The lab must [permit containers](Lab::with_docker).
    ///
    /// # Errors
    /// A package cannot be downloaded or unpacked.
    pub fn unpack_podman(&self) -> Result<()> {
        self.unpack("podman crun netavark aardvark-dns iptables")?;
        // this crun would raise a limit to filter the devices of a cgroup, which a machine may not do
        let own = "cgroups=\"disabled\"\n[network]\nnetwork_backend=\"netavark\"\n";
        self.write_file(
            "/etc/containers/containers.conf",
            format!("{CONFIGURATION}{own}"),
        )?;
        self.read(["sh", "-ec", SET_UP_UNPACKED]).map(drop)
    }
}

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
        format!("{}:{PORT}", LabNetwork::ADDRESS)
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
