//! A machine of a lab: its commands, its files, and the installation of fleet. `nspawn` boots it.

use std::ffi::OsStr;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, bail};
use sha1::{Digest, Sha1};

use crate::address::machine_address;
use crate::cgroup::Cgroup;
use crate::network::{InterfaceAddress, NetworkInterface};
use crate::record::{Record, replace};
use crate::release::{self, Release};
use crate::{Fleet, Process, bare, docker, podman, root, shell};

/// The time limit of a command, so that a command that hangs fails only its own test.
const COMMAND_LIMIT: &str = "10m";

/// A machine with its own systemd, root file system, network interface and machine-id.
///
/// Its state is read from the kernel each time, so several processes can use the same machine.
#[derive(Debug, Clone)]
pub struct Machine {
    name: String,
    pub(crate) full_name: String,
    id: String,
    first_address: Ipv4Addr,
    folder: PathBuf,
    pub(crate) cgroup: Cgroup,
    pub(crate) interface: NetworkInterface,
    /// Whether the machine runs the host's docker.
    pub(crate) has_docker: bool,
    /// The release whose `/usr` the machine runs.
    pub(crate) release: Release,
}

impl Machine {
    pub(crate) fn new(lab: &Record, number: usize) -> Machine {
        let name = format!("m{number}");
        let address = machine_address(number);
        Machine {
            full_name: format!("flotilla.{}.{name}", lab.name),
            id: machine_id(&lab.seed, &name),
            folder: lab.folder().join(&name),
            cgroup: Cgroup::of(&lab.name, &name),
            interface: NetworkInterface::of(&lab.name, &name, address, lab.router_port(number)),
            has_docker: lab.docker,
            release: match &lab.release {
                Some(codename) => Release::named(codename),
                None => Release::of_host(),
            },
            first_address: address,
            name,
        }
    }

    /// The name in the lab, which is also the host name: `m1`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The machine-id. It is the same in every run of a lab with the same name.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The IP address; behind a router, the public one.
    pub fn address(&self) -> IpAddr {
        match self.interface.router_port {
            Some(port) => port.public_address(),
            None => self.interface_address().ip,
        }
    }

    /// Gives the machine another address instead of its present one: at once if it runs, otherwise when
    /// it boots.
    ///
    /// With a `prefix` of 16 for IPv4, it is connected to the lab's network as before. With 32, it
    /// cannot send broadcasts, as in the networks of cloud providers.
    ///
    /// # Errors
    /// The address cannot be saved or set.
    pub fn change_address(&self, ip: IpAddr, prefix: u8) -> Result<()> {
        replace(&self.address_file(), format!("{ip}/{prefix}").as_bytes())?;
        if self.is_running() {
            self.interface.set_address(self.interface_address())?;
        }
        Ok(())
    }

    pub(crate) fn interface_address(&self) -> InterfaceAddress {
        let saved = fs::read_to_string(self.address_file()).ok();
        let changed = saved.as_ref().and_then(|text| {
            let (ip, prefix) = text.split_once('/')?;
            Some(InterfaceAddress {
                ip: ip.parse().ok()?,
                prefix: prefix.parse().ok()?,
            })
        });
        changed.unwrap_or(InterfaceAddress {
            ip: self.first_address.into(),
            prefix: 16,
        })
    }

    /// The file with the address after a change.
    fn address_file(&self) -> PathBuf {
        self.folder.join("address")
    }

    /// Runs a command as root and returns its output, whether it succeeds or not.
    ///
    /// # Errors
    /// The machine is down.
    pub fn run<Word: AsRef<OsStr>>(&self, line: impl IntoIterator<Item = Word>) -> Result<Output> {
        shell::run(&mut self.command_within(COMMAND_LIMIT, line)?)
    }

    /// Runs a command that must succeed, and returns its standard output without the last line
    /// break.
    ///
    /// # Errors
    /// The machine is down, or the command fails; the message has its error output.
    pub fn read<Word: AsRef<OsStr>>(&self, line: impl IntoIterator<Item = Word>) -> Result<String> {
        let mut command = self.command_within(COMMAND_LIMIT, line)?;
        shell::read(&mut command).with_context(|| format!("on {}", self.name))
    }

    /// Prepares a command that runs as root on the machine, without a time limit.
    ///
    /// # Errors
    /// The machine is down.
    pub fn command<Word: AsRef<OsStr>>(
        &self,
        line: impl IntoIterator<Item = Word>,
    ) -> Result<Command> {
        self.command_within("0", line)
    }

    /// Prepares a command that runs on the machine for at most `limit`, such as `10m`. `0` means no
    /// limit.
    ///
    /// The command's parent is `timeout` even then, and not nsenter (`--no-fork`). nsenter suspends
    /// itself when its child is suspended. During a shutdown, systemd suspends all processes of the
    /// machine, and could not resume nsenter.
    fn command_within<Word: AsRef<OsStr>>(
        &self,
        limit: &str,
        line: impl IntoIterator<Item = Word>,
    ) -> Result<Command> {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.leader()?.pid.to_string()]);
        command.args(["-m", "-u", "-i", "-n", "-p", "-C", "--no-fork", "--"]);
        command.args(["timeout", "--foreground", "--kill-after=10s", limit]);
        command.args(line).env_clear();
        command.envs([
            ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"),
            ("HOME", "/root"),
            ("USER", "root"),
            ("LANG", "C.UTF-8"),
        ]);
        command.envs(std::env::var_os("TERM").map(|terminal| ("TERM", terminal)));
        Ok(command)
    }

    /// The journal of a unit, from all boots, oldest entries first.
    ///
    /// # Errors
    /// The machine is down.
    pub fn journal(&self, unit: &str) -> Result<String> {
        self.read([
            "journalctl",
            "--no-pager",
            "--output=short-iso-precise",
            "--unit",
            unit,
        ])
    }

    /// Writes a file atomically and creates its parent directories. The machine may be off.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_file(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) -> Result<()> {
        let path = self.on_host(path.as_ref())?;
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
        }
        replace(&path, content.as_ref())
    }

    /// Reads a file. The machine may be off.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_file(&self, path: impl AsRef<Path>) -> Result<Vec<u8>> {
        let path = self.on_host(path.as_ref())?;
        fs::read(&path).with_context(|| format!("reading {}", path.display()))
    }

    pub(crate) fn on_host(&self, path: &Path) -> Result<PathBuf> {
        let inside = path
            .strip_prefix("/")
            .with_context(|| format!("{} is no absolute path", path.display()))?;
        Ok(self.root().join(inside))
    }

    /// The machine's root directory as a path on the host. While the machine runs, it includes its
    /// mounts.
    pub fn root(&self) -> PathBuf {
        match self.leader() {
            Ok(leader) => format!("/proc/{}/root", leader.pid).into(),
            Err(_) => self.root_folder(),
        }
    }

    /// The directory of the root file system, without mounts.
    pub(crate) fn root_folder(&self) -> PathBuf {
        self.folder.join("root")
    }

    /// The overlay layer that hides the host's `/usr/local`.
    pub(crate) fn usr_local_mask(&self) -> PathBuf {
        self.folder.join("usr_local_mask")
    }

    /// The directory that all machines of the lab have mounted at `/mnt/shared`, like network
    /// storage.
    pub fn shared_storage(&self) -> PathBuf {
        self.folder.with_file_name("shared_storage")
    }

    /// The log of the console.
    pub fn console(&self) -> PathBuf {
        self.folder.join("console")
    }

    pub(crate) fn make_root(&self, hosts: &str) -> Result<()> {
        // left over from an interrupted attempt
        if self.folder.exists() {
            fs::remove_dir_all(&self.folder)
                .with_context(|| format!("removing {}", self.folder.display()))?;
        }
        let root = self.root_folder();
        if self.release.is_bare() {
            bare::make_root(&root, &self.release, &self.shared_storage())?;
            return root::configure(&root, &self.name, &self.id, hosts);
        }
        root::make_usr_local_mask(&self.usr_local_mask())?;
        root::make(&root, &self.release, &self.name, &self.id, hosts)
            .and_then(|()| {
                if self.has_docker {
                    docker::configure_engine(&root)
                } else if self.release.has_podman() {
                    podman::configure(&root, &self.release)
                } else {
                    docker::install_stand_in(&root)
                }
            })
            .with_context(|| format!("making the root of {}", self.name))
    }

    /// Installs fleet, which starts with the next boot.
    ///
    /// # Errors
    /// The programs are not built, or the script fails.
    pub fn install(&self, fleet: &Fleet) -> Result<()> {
        // the script runs the programs on the host, so they are adapted to the machine afterwards
        let is_rented = self.interface.router_port.is_some();
        fleet.install(&self.root(), (!is_rented).then(|| self.address()))?;
        let programs = fleet.program_files();
        if self.release.can_run(&programs[0]) {
            return Ok(());
        }
        let folder = self.folder.with_file_name("programs");
        release::bring_libraries(&programs, &folder, &self.root())?;
        for name in programs.iter().filter_map(|program| program.file_name()) {
            let installed = self.root().join("usr/local/bin").join(name);
            fs::remove_file(&installed)
                .and_then(|()| fs::hard_link(folder.join(name), &installed))
                .with_context(|| format!("replacing {}", installed.display()))?;
        }
        Ok(())
    }

    /// Replaces fleet on the running machine and restarts it. The cluster's units keep running.
    ///
    /// # Errors
    /// As [`install`](Self::install), or fleetd does not start.
    pub fn replace_fleet(&self, fleet: &Fleet) -> Result<()> {
        self.install(fleet)?;
        self.read(["systemctl", "daemon-reload"])?;
        self.read(["systemctl", "restart", "fleet.service"])
            .map(drop)
    }

    /// Whether the machine is on.
    pub fn is_running(&self) -> bool {
        !self.cgroup.is_empty()
    }

    /// The process 1 of the machine.
    pub(crate) fn leader(&self) -> Result<Process> {
        let saved = fs::read(self.leader_file())
            .ok()
            .and_then(|text| serde_json::from_slice::<Process>(&text).ok());
        match saved {
            Some(leader) if leader.is_alive() => Ok(leader),
            _ => bail!("{} is down", self.name),
        }
    }

    pub(crate) fn save_leader(&self, leader: Process) -> Result<()> {
        replace(&self.leader_file(), &serde_json::to_vec(&leader)?)
    }

    fn leader_file(&self) -> PathBuf {
        self.folder.join("leader.json")
    }

    /// The socket for notifications from systemd-nspawn.
    pub(crate) fn notify_socket(&self) -> PathBuf {
        self.folder.join("notify")
    }
}

fn machine_id(seed: &str, name: &str) -> String {
    let digest = Sha1::digest(format!("{seed}/{name}"));
    digest
        .iter()
        .take(16)
        .map(|byte| format!("{byte:02x}"))
        .collect()
}
