//! Runs scripts as root on a machine, with ssh as its user has configured it. [`Ssh`](crate::Ssh) has the
//! user, the port and the known hosts of fleet 1.0 instead.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use os::command;
use os::program::{Guard, Run};
use tokio::io::AsyncWriteExt;

use crate::quote;
use crate::socket_dir::socket_dir;

/// Runs the script `$1`.
const AS_ROOT: &str = r#"[ "$(id -u)" = 0 ] && exec sh -ec "$1"; sudo -n true && exec sudo -n sh -ec "$1"; echo "log in as root, or allow sudo without a password" >&2; exit 1"#;

/// Separates the output of a script from what the login has printed.
const BEGINNING: &str = "fleetctl-script-begins";

/// One login serves all scripts, and a silent machine ends it.
const OPTIONS: [&str; 6] = [
    "ControlMaster=auto",
    "ControlPersist=30",
    "ConnectTimeout=30",
    "ServerAliveInterval=15",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// A destination as ssh takes it: `[USER@]HOST`, a name from its configuration, or a URL.
#[derive(Debug, Clone)]
pub struct RootShell(pub String);

impl RootShell {
    /// Runs a script with `sh -e`, and returns its output. sudo logs the script, so secrets belong in `input`.
    ///
    /// # Errors
    /// The error output of ssh and the script.
    pub async fn run(&self, script: &str, input: &[u8]) -> io::Result<String> {
        let script = format!("echo {BEGINNING}; PATH=$PATH:/usr/sbin:/sbin\n{script}");
        let socket = socket_dir()?.join(format!("fleetctl-{}-%C", std::process::id()));
        let mut ssh = command!("ssh", "-T", "-a", "-x", "-S", socket);
        ssh.args(OPTIONS.iter().flat_map(|it| ["-o", it]));
        ssh.args([
            "--",
            &self.0,
            &quote::line(["sh", "-c", AS_ROOT, "sh", &script]),
        ]);
        // ssh may ask on the terminal for a passphrase, or about a host key
        let mut child = ssh
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .start_interactive()?;
        let _guard = Guard::of(&child)?;
        let mut stdin = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        // a script that stops reading says why
        let (_, ended) = tokio::join!(
            async move { stdin.write_all(input).await },
            child.wait_with_output()
        );
        let ended = ended?;
        let [output, errors] = [&ended.stdout, &ended.stderr].map(|it| String::from_utf8_lossy(it));
        match output.split_once(BEGINNING) {
            Some((_, output)) if ended.status.success() => Ok(output.trim().to_owned()),
            Some(_) if errors.trim().is_empty() => Err(io::Error::other(ended.status.to_string())),
            Some(_) => Err(io::Error::other(errors.trim())),
            // images of clouds answer root with the name of their user
            None => Err(io::Error::other((output + errors).replace('\r', "").trim())),
        }
    }

    /// The name or the address to which ssh connects.
    ///
    /// # Errors
    /// ssh refuses its configuration.
    pub async fn host_name(&self) -> io::Result<String> {
        let settings = command!("ssh", "-G", "--", self.0)
            .run(Duration::from_secs(30))
            .await?;
        let name = settings.lines().find_map(|it| it.strip_prefix("hostname "));
        Ok(name.ok_or(io::ErrorKind::NotFound)?.to_owned())
    }
}
