//! Boots a machine with systemd-nspawn and waits until its systemd is ready.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::{Machine, Process, docker, root};

/// The time limit of a boot, for many machines on a busy host.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A machine that is booting.
#[derive(Debug)]
#[must_use = "the machine is not ready: call wait"]
pub(crate) struct Booting {
    machine: Machine,
    nspawn: Child,
    socket: UnixDatagram,
    deadline: Instant,
}

impl Machine {
    /// Boots the machine with its existing disk, and waits until systemd is ready.
    ///
    /// # Errors
    /// The machine runs already or does not boot; the message has the end of the console log.
    pub fn boot(&self) -> Result<()> {
        self.start()?.wait()?;
        self.interface.end_outage()
    }

    pub(crate) fn start(&self) -> Result<Booting> {
        ensure!(!self.is_running(), "{} runs already", self.name());
        self.interface.create(self.interface_address())?;
        spawn(self)
    }
}

/// Starts a machine, whose network interface must exist.
fn spawn(machine: &Machine) -> Result<Booting> {
    let socket = listen(machine)?;
    machine.cgroup.create()?;
    let storage = machine.shared_storage();
    fs::create_dir_all(&storage).with_context(|| format!("making {}", storage.display()))?;
    let console = File::create(machine.console()).context("opening the console's file")?;
    let mut command = command(machine);
    command
        .stdin(Stdio::null())
        .stdout(console.try_clone()?)
        .stderr(console);
    // Ctrl-C must not end the machine together with the lab's owner
    let nspawn = command
        .process_group(0)
        .spawn()
        .context("starting systemd-nspawn")?;
    Ok(Booting {
        machine: machine.clone(),
        nspawn,
        socket,
        deadline: Instant::now() + TIMEOUT,
    })
}

fn listen(machine: &Machine) -> Result<UnixDatagram> {
    let path = machine.notify_socket();
    if let Err(error) = fs::remove_file(&path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error).with_context(|| format!("removing {}", path.display()));
    }
    let socket =
        UnixDatagram::bind(&path).with_context(|| format!("listening on {}", path.display()))?;
    socket.set_read_timeout(Some(Duration::from_millis(200)))?;
    Ok(socket)
}

fn command(machine: &Machine) -> Command {
    let folder = machine.root_folder();
    let own = folder.display();
    let mut command = machine.cgroup.command("systemd-nspawn");
    command.args([
        "--quiet",
        "--boot",
        "--keep-unit",
        "--register=no",
        "--notify-ready=yes",
        "--console=pipe",
    ]);
    command.args([
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        "--capability=CAP_NET_ADMIN",
    ]);
    command.arg(format!("--directory={own}"));
    if !machine.release.is_bare() {
        // the release's /usr, with the machine's own files on top
        let usr_local_mask = machine.usr_local_mask();
        command.arg(format!(
            "--overlay={}:{}:{own}/usr:/usr",
            machine.release.path("/usr").display(),
            usr_local_mask.display()
        ));
        let shared = root::shared(&machine.release);
        command.args(
            shared.map(|(source, target)| format!("--bind-ro={}:{target}", source.display())),
        );
    }
    let storage = machine.shared_storage();
    command.arg(format!("--bind={}:/mnt/shared", storage.display()));
    command.arg(format!("--machine={}", machine.full_name));
    command.arg(format!("--hostname={}", machine.name()));
    command.arg(format!("--uuid={}", machine.id()));
    command.arg(format!(
        "--network-namespace-path={}",
        machine.interface.path().display()
    ));
    // with cgroup v1, systemd in a container is not notified when the last process of a unit ends
    command.env("SYSTEMD_NSPAWN_UNIFIED_HIERARCHY", "1");
    command.env("NOTIFY_SOCKET", machine.notify_socket());
    if machine.has_docker || machine.release.has_podman() || machine.release.is_bare() {
        docker::permit_engine(&mut command);
    }
    command
}

impl Booting {
    /// Waits until the machine has reached its default target.
    pub(crate) fn wait(mut self) -> Result<()> {
        loop {
            let message = self.receive().with_context(|| self.failure())?;
            for line in message.lines() {
                if let Some(pid) = line.strip_prefix("X_NSPAWN_LEADER_PID=") {
                    self.save_leader(pid)?;
                }
                if line == "READY=1" {
                    return self.up();
                }
            }
        }
    }

    /// Receives the next sd_notify(3) message of systemd-nspawn.
    fn receive(&mut self) -> Result<String> {
        let mut buffer = [0; 4096];
        loop {
            match self.socket.recv(&mut buffer) {
                Ok(length) => return Ok(String::from_utf8_lossy(&buffer[..length]).into_owned()),
                // SIGSTOP and SIGCONT interrupt the call even without a signal handler, see
                // signal(7)
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                    ) =>
                {
                    self.check_alive()?
                }
                Err(error) => return Err(error).context("listening to systemd-nspawn"),
            }
        }
    }

    fn check_alive(&mut self) -> Result<()> {
        if let Some(status) = self.nspawn.try_wait()? {
            bail!("systemd-nspawn ended ({status})");
        }
        if Instant::now() >= self.deadline {
            bail!("not ready after {TIMEOUT:?}");
        }
        Ok(())
    }

    fn failure(&self) -> String {
        let console = fs::read(self.machine.console()).unwrap_or_default();
        let text = String::from_utf8_lossy(&console);
        let lines: Vec<_> = text.lines().collect();
        let end = lines[lines.len().saturating_sub(20)..].join("\n  ");
        format!(
            "{} did not boot; the end of its console:\n  {end}",
            self.machine.name()
        )
    }

    fn save_leader(&self, pid: &str) -> Result<()> {
        let leader = pid.parse().ok().and_then(Process::of);
        self.machine
            .save_leader(leader.with_context(|| self.failure())?)
    }

    fn up(mut self) -> Result<()> {
        // reap the process when it ends
        thread::spawn(move || self.nspawn.wait());
        Ok(())
    }
}
