//! A real etcd in the network of the lab, and its faults.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;

use crate::cgroup::{Cgroup, PROGRAMS};
use crate::network::LabNetwork;
use crate::release::{BARE, Release};
use crate::{BARE_DEBIAN, Lab, bare, shell, wait_for};

/// The etcd of a lab: a single member, or several, at the lab's own address.
#[derive(Debug, Clone)]
pub struct Etcd {
    lab: String,
    members: u16,
    network: LabNetwork,
    folder: PathBuf,
    cgroup: Cgroup,
    /// The command that runs etcd.
    program: Vec<PathBuf>,
    /// The directory with the certificates, if clients use TLS.
    tls: Option<PathBuf>,
}

impl Lab {
    /// Starts etcd in the lab's network, at `http://10.99.0.1:2379`, and waits until it is healthy.
    ///
    /// # Errors
    /// etcd is not installed, runs already, or does not serve in time.
    pub fn start_etcd(&self) -> Result<Etcd> {
        let etcd = self.etcd();
        etcd.start()?;
        Ok(etcd)
    }

    /// Starts an etcd of three members in the lab's network and waits until it is healthy.
    ///
    /// # Errors
    /// As [`start_etcd`](Self::start_etcd).
    pub fn start_etcd_cluster(&self) -> Result<Etcd> {
        let etcd = Etcd::of(self, 3);
        etcd.start()?;
        Ok(etcd)
    }

    /// The lab's etcd with a single member, running or not.
    pub fn etcd(&self) -> Etcd {
        Etcd::of(self, 1)
    }
}

impl Etcd {
    fn of(lab: &Lab, members: u16) -> Etcd {
        let cgroup = Cgroup::of(lab.name(), "etcd");
        Etcd {
            lab: lab.name().to_owned(),
            members,
            network: lab.network(),
            folder: lab.folder().join("etcd"),
            cgroup,
            program: vec!["etcd".into()],
            tls: None,
        }
    }

    /// Uses etcd 3.5 of Debian 13 instead of the host's, or the program in `$FLOTILLA_ETCD`.
    ///
    /// # Errors
    /// The package cannot be downloaded.
    pub fn of_debian_13(mut self) -> Result<Etcd> {
        if let Some(program) = std::env::var_os("FLOTILLA_ETCD") {
            self.program = vec![program.into()];
            return Ok(self);
        }
        let (name, package) = (format!("{BARE_DEBIAN}{BARE}"), self.folder.join("package"));
        Release::create(&name)?;
        let release = Release::named(&name);
        fs::create_dir_all(&package)?;
        bare::download(&release, &package, &["etcd-server"])?;
        shell::read(
            Command::new("sh")
                .args(["-c", "dpkg-deb --extract etcd-server_*.deb ."])
                .current_dir(&package),
        )?;
        let libraries = release.path(&format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        self.program = vec![
            release.path("/usr/bin/ld.so"),
            "--library-path".into(),
            libraries,
            package.join("usr/bin/etcd"),
        ];
        Ok(self)
    }

    /// Requires client certificates from `clients.pem` in a directory. The server and `etcdctl` use
    /// `root.pem` and `root.key`.
    #[must_use]
    pub fn with_tls(self, directory: PathBuf) -> Etcd {
        Etcd {
            tls: Some(directory),
            ..self
        }
    }

    /// Starts `etcd grpc-proxy`, which ends with the lab, and returns its URL. With TLS, it identifies
    /// itself to etcd with `client.pem` and `client.key`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start_proxy(&self) -> Result<String> {
        let address = format!("{}:23790", LabNetwork::ADDRESS);
        let mut command = self.command(&Cgroup::of(&self.lab, PROGRAMS));
        command.args([
            "grpc-proxy",
            "start",
            "--endpoints",
            &self.url(),
            "--listen-addr",
            &address,
        ]);
        self.add_tls(
            &mut command,
            "--cacert=root.pem --cert=client.pem --key=client.key",
        );
        let mut proxy = command
            .stdout(Stdio::null())
            .stderr(File::create(self.folder.join("proxy-log"))?)
            .spawn()?;
        thread::spawn(move || proxy.wait());
        Ok(format!("http://{address}"))
    }

    fn command(&self, cgroup: &Cgroup) -> Command {
        let mut command = self.network.command(cgroup, &self.program[0]);
        command.args(&self.program[1..]);
        command
    }

    fn add_tls(&self, command: &mut Command, options: &str) {
        if let Some(directory) = &self.tls {
            command.current_dir(directory).args(options.split(' '));
        }
    }

    /// Where a member serves clients.
    fn client_url(&self, member: u16) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}:{}", LabNetwork::ADDRESS, 2379 + 10 * member)
    }

    /// The client URLs of all members, separated by commas.
    pub fn url(&self) -> String {
        let urls: Vec<_> = (0..self.members)
            .map(|member| self.client_url(member))
            .collect();
        urls.join(",")
    }

    /// Starts etcd with its existing data and waits until it is healthy.
    ///
    /// # Errors
    /// etcd runs already, is not installed, or is not healthy within 30 s.
    pub fn start(&self) -> Result<()> {
        self.start_with(&[])
    }

    /// As [`start`](Self::start), with more options of etcd.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_with(&self, options: &[&str]) -> Result<()> {
        ensure!(!self.is_running(), "etcd runs already");
        self.cgroup.create()?;
        fs::create_dir_all(&self.folder)
            .with_context(|| format!("making {}", self.folder.display()))?;
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .context("opening etcd's log")?;
        let start = |member| {
            let mut server = self.server(member);
            server.stdin(Stdio::null()).stdout(log.try_clone()?);
            server.stderr(log.try_clone()?).args(options).spawn()
        };
        let servers: std::io::Result<Vec<Child>> = (0..self.members).map(start).collect();
        let mut servers = servers.context("starting etcd")?;
        let served = wait_for("etcd to serve", Duration::from_secs(30), || {
            if servers.iter_mut().any(has_exited) {
                // the next check reports it
                return Ok(());
            }
            self.ctl(["endpoint", "health"])
                .map(drop)
                .map_err(|error| format!("{error:#}"))
        });
        ensure!(
            !servers.iter_mut().any(has_exited),
            "etcd exited immediately; see {}",
            self.log().display()
        );
        // reap the processes when they end
        for mut server in servers {
            thread::spawn(move || server.wait());
        }
        served
    }

    fn server(&self, member: u16) -> Command {
        let mut command = self.command(&self.cgroup);
        self.add_tls(&mut command, "--cert-file=root.pem --key-file=root.key --client-cert-auth --trusted-ca-file=clients.pem");
        let data = self.folder.join("data").join(member.to_string());
        command.arg("--data-dir").arg(data);
        let (url, peer) = (self.client_url(member), peer_url(member));
        let members = (0..self.members).map(|member| format!("lab{member}={}", peer_url(member)));
        let initial_cluster = members.collect::<Vec<_>>().join(",");
        let name = format!("lab{member}");
        command.args(["--name", &name, "--logger", "zap", "--log-level", "warn"]);
        command.args(["--listen-client-urls", &url]);
        command.args(["--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", &peer]);
        command.args(["--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &initial_cluster]);
        command.process_group(0);
        command
    }

    /// Runs `etcdctl` and returns its standard output.
    ///
    /// # Errors
    /// The command fails, for example because etcd is down.
    pub fn ctl<const N: usize>(&self, words: [&str; N]) -> Result<String> {
        let mut command = self
            .network
            .command(&Cgroup::of(&self.lab, PROGRAMS), "etcdctl");
        command
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &self.url()])
            .args(words);
        self.add_tls(
            &mut command,
            "--cacert=root.pem --cert=root.pem --key=root.key",
        );
        shell::read(&mut command)
    }

    /// Whether etcd runs.
    pub fn is_running(&self) -> bool {
        !self.cgroup.is_empty()
    }

    /// Kills etcd (SIGKILL) and waits for its end.
    ///
    /// # Errors
    /// The process does not end.
    pub fn kill(&self) -> Result<()> {
        self.cgroup.kill()
    }

    /// Stops etcd (SIGTERM) and waits for its end.
    ///
    /// # Errors
    /// It takes longer than 30 s.
    pub fn stop(&self) -> Result<()> {
        self.cgroup
            .processes()
            .iter()
            .try_for_each(|process| process.signal(Signal::SIGTERM).map(drop))?;
        self.cgroup.wait_empty(Duration::from_secs(30))
    }

    /// Backs the data up, replacing an earlier backup. etcd must be stopped.
    ///
    /// # Errors
    /// etcd runs, or the copy cannot be made.
    pub fn back_up(&self) -> Result<()> {
        self.copy("data", "backup")
    }

    /// Restores the data from the backup. etcd must be stopped.
    ///
    /// # Errors
    /// etcd runs, or there is no backup.
    pub fn restore(&self) -> Result<()> {
        self.copy("backup", "data")
    }

    /// Deletes the data. etcd must be stopped.
    ///
    /// # Errors
    /// etcd runs, or the data cannot be deleted.
    pub fn lose_data(&self) -> Result<()> {
        ensure!(!self.is_running(), "etcd is running");
        let data = self.folder.join("data");
        fs::remove_dir_all(&data).with_context(|| format!("removing {}", data.display()))
    }

    fn copy(&self, from: &str, to: &str) -> Result<()> {
        ensure!(!self.is_running(), "etcd is running");
        let to = self.folder.join(to);
        if to.exists() {
            fs::remove_dir_all(&to).with_context(|| format!("removing {}", to.display()))?;
        }
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.folder.join(from)).arg(&to);
        shell::read(&mut copy).map(drop)
    }

    /// Suspends etcd: it accepts connections, but does not answer.
    ///
    /// # Errors
    /// etcd does not run.
    pub fn freeze(&self) -> Result<()> {
        self.cgroup.freeze(true)
    }

    /// Resumes etcd.
    ///
    /// # Errors
    /// etcd does not run.
    pub fn thaw(&self) -> Result<()> {
        self.cgroup.freeze(false)
    }

    /// The log file.
    pub fn log(&self) -> PathBuf {
        self.folder.join("log")
    }
}

/// Where a member serves the others.
fn peer_url(member: u16) -> String {
    format!("http://{}:{}", LabNetwork::ADDRESS, 2380 + 10 * member)
}

fn has_exited(server: &mut Child) -> bool {
    !matches!(server.try_wait(), Ok(None))
}
