//! SSH connections to machines, with the system's `ssh`.
//!
//! For each machine one `ssh` process logs in and keeps the connection open (`ControlMaster`); all
//! commands share it. This has three advantages: connection errors are separate from the output of
//! commands, ssh asks about a host key only once, and a tunnel needs one login for all API
//! requests. The connection ends together with fleetctl.

mod destination;
mod host_key;
mod known_hosts;
pub mod quote;
mod reexec;
mod root_shell;
mod socket_dir;
mod stderr;
mod tunnel;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;
use tokio::time::timeout;

pub use destination::{Destination, DestinationError};
use os::program::{Guard, Run};
pub use reexec::run_helper;
pub use root_shell::RootShell;
use stderr::SshStderr;

/// Interval of keep-alive messages on an idle connection. ssh gives up after three without a reply.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// How to log in.
pub struct Options {
    /// The bastion of all connections: `[USER@]HOST[:PORT]`.
    pub bastion: Option<String>,
    /// The user, unless a destination names one.
    pub user: String,
    /// Maximum time to connect and log in.
    pub timeout: Duration,
    /// Whether to verify host keys, and to ask about unknown ones.
    pub check_host_keys: bool,
    /// The file with the known host keys.
    pub known_hosts: PathBuf,
}

/// Opens SSH connections, through the bastion of `--tunnel` if there is one.
pub struct Ssh {
    options: Options,
    bastion: Option<Destination>,
    /// The connection to the bastion, once it is open.
    tunnel: OnceCell<Connection>,
    /// Number of connections opened; part of the names of their control sockets.
    opened: AtomicUsize,
}

/// An SSH connection that could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum SshError {
    /// The value of `--tunnel` is invalid.
    #[error(transparent)]
    Bastion(#[from] DestinationError),
    /// A file operation failed, or ssh could not be run.
    #[error("cannot {operation}")]
    Io {
        /// The operation.
        operation: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The login took longer than `--ssh-timeout`. The text is that of fleet 1.0.
    #[error("timed out while initiating SSH connection")]
    TimedOut,
    /// ssh failed. Has its last message.
    #[error("{0}")]
    Failed(String),
}

/// An open connection. It is closed when this value is dropped.
pub struct Connection {
    control_socket: PathBuf,
    host: String,
    forward_agent: bool,
    /// The `ssh` process that keeps the connection open.
    _master: (Child, Guard),
}

impl Ssh {
    /// Creates a connection factory. Opens no connection yet.
    ///
    /// # Errors
    /// If the value of `--tunnel` is invalid.
    pub fn new(options: Options) -> Result<Self, SshError> {
        let tunnel = options.bastion.as_deref().filter(|text| !text.is_empty());
        Ok(Ssh {
            bastion: tunnel.map(Destination::parse).transpose()?,
            options,
            tunnel: OnceCell::new(),
            opened: AtomicUsize::new(0),
        })
    }

    /// Returns the connection to the bastion, and opens it on the first call. `None` without
    /// `--tunnel`.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub async fn tunnel(&self) -> Result<Option<&Connection>, SshError> {
        let Some(bastion) = &self.bastion else {
            return Ok(None);
        };
        // API requests need no keys on the bastion, so the agent is not forwarded
        let forward_agent = false;
        let connection = self
            .tunnel
            .get_or_try_init(|| self.log_in(bastion, forward_agent, None));
        connection.await.map(Some)
    }

    /// Connects to a machine, through the bastion if there is one.
    ///
    /// # Errors
    /// If the login fails or takes longer than `--ssh-timeout`.
    pub async fn connect(
        &self,
        machine: &Destination,
        forward_agent: bool,
    ) -> Result<Connection, SshError> {
        let bastion = self.tunnel().await?;
        self.log_in(machine, forward_agent, bastion).await
    }

    async fn log_in(
        &self,
        destination: &Destination,
        forward_agent: bool,
        bastion: Option<&Connection>,
    ) -> Result<Connection, SshError> {
        let control_socket = self.new_control_socket()?;
        let host_key_alias = self.host_key_alias(destination).await?;
        // on a terminal, ssh asks about host keys itself; scripts answer on stdin
        let answers_on_stdin = self.options.check_host_keys && !is_interactive();
        let master_command = reexec::master_command(answers_on_stdin);
        let mut command = master_command.map_err(io_error("run ssh"))?;
        command
            .args(["-N", "-M", "-T", "-x", "-S"])
            .arg(&control_socket);
        let mut options = self.ssh_options(forward_agent, bastion);
        options.extend(host_key_alias.map(|entry| format!("HostKeyAlias={entry}")));
        for option in options {
            command.arg("-o").arg(option);
        }
        let port = destination.port.to_string();
        let user = destination.user.as_ref().unwrap_or(&self.options.user);
        command.args(["-p", &port, "-l", user, "--", &destination.host]);
        let started = self.start_master(command).await;
        let master = started.inspect_err(|_| remove_socket(&control_socket))?;
        Ok(Connection {
            control_socket,
            host: destination.host.clone(),
            forward_agent,
            _master: master,
        })
    }

    /// The path of an unused control socket.
    fn new_control_socket(&self) -> Result<PathBuf, SshError> {
        let directory =
            socket_dir::socket_dir().map_err(io_error("create a directory for control sockets"))?;
        let number = self.opened.fetch_add(1, Ordering::Relaxed);
        let socket = directory.join(format!("fleetctl-{}-{number}", std::process::id()));
        // an earlier process with the same ID may have left one behind
        remove_socket(&socket);
        Ok(socket)
    }

    /// Starts ssh and waits for the login. After the login ssh runs `LocalCommand=echo`, so a byte
    /// on its stdout means success, and the end of stdout means failure.
    async fn start_master(&self, mut command: Command) -> Result<(Child, Guard), SshError> {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut ssh = command
            .kill_on_drop(true)
            .start_interactive()
            .map_err(io_error("connect"))?;
        let guard = Guard::of(&ssh).map_err(io_error("run /bin/sh"))?;
        let messages = SshStderr::default();
        let end_of_messages = ssh.stderr.take().map(|stderr| messages.read(stderr));
        let mut stdout = ssh.stdout.take();
        let login = async {
            match &mut stdout {
                Some(stdout) => stdout.read_u8().await.is_ok(),
                None => false,
            }
        };
        // the time in which a person types a passphrase does not count; ssh itself has a limit for
        // connecting
        let limit = if is_interactive() {
            Duration::MAX
        } else {
            self.options.timeout
        };
        match timeout(limit, login).await {
            Ok(true) => {
                messages.show();
                Ok((ssh, guard))
            }
            Ok(false) => {
                if let Some(end_of_messages) = end_of_messages {
                    // the ssh of a ProxyCommand may exit later and have the reason
                    let _ = timeout(self.options.timeout, end_of_messages).await;
                }
                Err(SshError::Failed(messages.failure_reason()))
            }
            Err(_) => {
                messages.show();
                Err(SshError::TimedOut)
            }
        }
    }

    fn ssh_options(&self, forward_agent: bool, bastion: Option<&Connection>) -> Vec<String> {
        let forward_agent = if forward_agent { "yes" } else { "no" };
        let mut options = vec![
            "ControlPersist=no".to_owned(),
            "PermitLocalCommand=yes".to_owned(),
            "LocalCommand=echo".to_owned(),
            "RemoteCommand=none".to_owned(),
            "ClearAllForwardings=yes".to_owned(),
            // rounded up, so that fleetctl's own timeout comes first
            format!("ConnectTimeout={}", self.options.timeout.as_secs() + 1),
            format!("ServerAliveInterval={}", KEEP_ALIVE_INTERVAL.as_secs()),
            format!("ForwardAgent={forward_agent}"),
            "CheckHostIP=no".to_owned(),
            "HashKnownHosts=no".to_owned(),
            "UpdateHostKeys=no".to_owned(),
            "GlobalKnownHostsFile=/dev/null".to_owned(),
        ];
        options.extend(self.host_key_options());
        if !is_interactive() {
            // scripts know the MD5 fingerprints of fleet 1.0
            options.push("FingerprintHash=md5".to_owned());
            options.push("PasswordAuthentication=no".to_owned());
            options.push("KbdInteractiveAuthentication=no".to_owned());
        }
        if let Some(bastion) = bastion {
            options.push(format!("ProxyCommand={}", bastion.proxy_command()));
        }
        options
    }

    fn host_key_options(&self) -> Vec<String> {
        if self.options.check_host_keys {
            let file = self.options.known_hosts.display().to_string();
            return vec![
                "StrictHostKeyChecking=ask".to_owned(),
                format!("UserKnownHostsFile=\"{}\"", file.replace('%', "%%")),
            ];
        }
        vec![
            "StrictHostKeyChecking=no".to_owned(),
            "UserKnownHostsFile=/dev/null".to_owned(),
            // suppresses the message about an added host key
            "LogLevel=ERROR".to_owned(),
        ]
    }

    /// Prepares the file of known hosts. Returns the entry of a host that is known by its address
    /// only.
    async fn host_key_alias(&self, destination: &Destination) -> Result<Option<String>, SshError> {
        if !self.options.check_host_keys {
            return Ok(None);
        }
        known_hosts::create_directory(&self.options.known_hosts)
            .map_err(io_error("create the directory of --known-hosts-file"))?;
        let lookup = known_hosts::address_entry(&self.options.known_hosts, destination);
        timeout(self.options.timeout, lookup)
            .await
            .map_err(|_| SshError::TimedOut)
    }
}

impl Connection {
    /// The local command that runs `command_line` in the shell of the remote machine, or a login
    /// shell if there is none. `terminal`: whether to allocate a terminal.
    pub fn command(&self, command_line: Option<&str>, terminal: bool) -> Command {
        session(
            self.ssh(),
            &self.host,
            self.forward_agent,
            command_line,
            terminal,
        )
    }

    /// The local command that connects its stdin and stdout to a TCP port, as seen from the remote
    /// machine.
    pub(crate) fn forward(&self, host: &str, port: u16) -> Command {
        let mut command = self.ssh();
        command
            .arg("-W")
            .arg(format!("[{host}]:{port}"))
            .arg("--")
            .arg(&self.host);
        command
    }

    fn ssh(&self) -> Command {
        let mut command = Command::new("ssh");
        command.arg("-S").arg(&self.control_socket);
        // if the connection is lost, ssh must fail and not open another one with other options
        command.args(["-o", "ControlMaster=no", "-o", "ProxyCommand=false"]);
        // overrides the user's ssh_config
        command.args(["-o", "RemoteCommand=none", "-o", "PermitLocalCommand=no"]);
        command
    }

    /// The value of `ProxyCommand` for connections through this one.
    fn proxy_command(&self) -> String {
        let control_socket = self.control_socket.display().to_string().replace('%', "%%");
        quote::line([
            "ssh",
            "-o",
            "ProxyCommand=false",
            "-S",
            &control_socket,
            "-W",
            "[%h]:%p",
            "--",
            &self.host,
        ])
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        remove_socket(&self.control_socket);
    }
}

/// Like [`Connection::command`], but ssh logs in as its user has configured it.
pub fn configured_command(
    destination: &str,
    forward_agent: bool,
    command_line: Option<&str>,
    terminal: bool,
) -> Command {
    let mut ssh = Command::new("ssh");
    ssh.args(["-o", "RemoteCommand=none"]);
    session(ssh, destination, forward_agent, command_line, terminal)
}

fn session(
    mut ssh: Command,
    destination: &str,
    forward_agent: bool,
    command_line: Option<&str>,
    terminal: bool,
) -> Command {
    ssh.arg(if forward_agent { "-A" } else { "-a" })
        .arg(if terminal { "-tt" } else { "-T" })
        .args(["--", destination])
        .args(command_line);
    ssh
}

fn is_interactive() -> bool {
    io::stdin().is_terminal()
}

/// Deletes a control socket, which may not exist.
fn remove_socket(socket: &Path) {
    let _ = std::fs::remove_file(socket);
}

fn io_error(operation: &'static str) -> impl Fn(io::Error) -> SshError {
    move |source| SshError::Io { operation, source }
}
