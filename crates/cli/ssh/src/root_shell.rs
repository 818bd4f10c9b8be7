//! Runs scripts as root on a machine, with ssh as its user has configured it. [`Ssh`](crate::Ssh) has the
//! user, the port and the known hosts of fleet 1.0 instead.

use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::time::Duration;

use os::command;
use os::program::{Guard, Run};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};

use crate::quote;
use crate::socket_dir::socket_dir;

/// Runs the script `$1` as root, if that needs no password.
const WITHOUT_PASSWORD: &str = r#"[ "$(id -u)" = 0 ] && exec sh -ec "$1"; command -v sudo >/dev/null || { echo "the machine has no sudo: log in as root" >&2; exit 1; }; LC_ALL=C sudo -n true && exec sudo -n sh -ec "$1"; exit 77"#;

/// The exit code of [`WITHOUT_PASSWORD`] if sudo refuses.
const SUDO_REFUSES: i32 = 77;

/// Runs the script `$1` as root. sudo reads the password from the first line of the input.
const WITH_PASSWORD: &str = r#"exec env LANGUAGE=C sudo -S -k -p "" sh -ec "$1""#;

const PASSWORD_ATTEMPTS: usize = 3;

/// Separates the input of a script from the password, and its output from what the login has printed.
const BEGINNING: &str = "fleetctl-script-begins";

/// Options of ssh: all scripts share one connection, which ends if the machine stops answering.
const OPTIONS: [&str; 6] = [
    "ControlMaster=auto",
    "ControlPersist=30",
    "ConnectTimeout=30",
    "ServerAliveInterval=15",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// What sudo says when it refuses to run a script without a password.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SudoRefusal(String);

/// Access to a machine as root, directly or through sudo.
pub struct RootShell {
    destination: String,
    /// The password for sudo, if sudo asks for one.
    password: Option<String>,
}

impl RootShell {
    /// Logs in to a destination as ssh takes it: `[USER@]HOST`, a name from its configuration, or a URL.
    ///
    /// If sudo wants a password, the user types it on the terminal. An empty answer stands for the
    /// password of `previous`: no machine gets the password of another one without being asked.
    ///
    /// # Errors
    /// The login fails, or sudo refuses.
    pub async fn open(destination: &str, previous: Option<&RootShell>) -> io::Result<RootShell> {
        let mut shell = RootShell {
            destination: destination.to_owned(),
            password: None,
        };
        let mut refusal = match shell.run("", &[]).await {
            Ok(_) => return Ok(shell),
            Err(error) => error.downcast::<SudoRefusal>()?.0,
        };
        let previous = previous.and_then(|shell| shell.password.as_deref());
        for _ in 0..PASSWORD_ATTEMPTS {
            if !io::stdin().is_terminal() || !is_about_password(&refusal) {
                break;
            }
            if shell.password.is_some() {
                terminal::output::eprint("sudo has not accepted that password.");
            }
            shell.password = Some(ask_for_password(destination, previous)?);
            match shell.run("", &[]).await {
                Ok(_) => return Ok(shell),
                Err(error) => refusal = error.to_string(),
            }
        }
        let remedy = match (is_about_password(&refusal), &shell.password) {
            (true, Some(_)) => return Err(io::Error::other("sudo has not accepted the password")),
            (true, None) => {
                "allow sudo without a password, or run this command on a terminal to type it"
            }
            (false, _) => {
                "let this user run all commands with sudo, without the setting requiretty"
            }
        };
        Err(io::Error::other(format!(
            "{refusal}\nlog in as root, or {remedy}"
        )))
    }

    /// The destination, as the user has typed it.
    pub fn destination(&self) -> &str {
        &self.destination
    }

    /// Runs a script with `sh -e`, and returns its output. sudo logs the script, so secrets belong in `input`.
    ///
    /// # Errors
    /// The error output of ssh and the script.
    pub async fn run(&self, script: &str, input: &[u8]) -> io::Result<String> {
        // the loop discards the password if sudo has not read it
        let script = format!(
            "echo {BEGINNING}; PATH=/usr/local/bin:$PATH:/usr/sbin:/sbin:/opt/bin\n\
             while read -r line && [ \"$line\" != {BEGINNING} ]; do :; done\n{script}"
        );
        let as_root = if self.password.is_some() {
            WITH_PASSWORD
        } else {
            WITHOUT_PASSWORD
        };
        let socket = socket_dir()?.join(format!("fleetctl-{}-%C", std::process::id()));
        let mut ssh = command!("ssh", "-T", "-a", "-x", "-S", socket);
        ssh.args(OPTIONS.iter().flat_map(|option| ["-o", option]));
        ssh.args(["--", &self.destination, &quote::with_text(as_root, &script)]);
        // ssh may ask on the terminal for a passphrase, or about a host key
        let mut child = ssh
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .start_interactive()?;
        let _child_ends_with_this_process = Guard::of(&child)?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (stdin, stdout) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        let (output, ended) = tokio::try_join!(
            self.converse(stdin, stdout, input),
            child.wait_with_output()
        )?;
        let [output, errors] =
            [&output, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes).replace('\r', ""));
        match output.split_once(BEGINNING) {
            Some((_, output)) if ended.status.success() => Ok(output.trim().to_owned()),
            Some(_) if errors.trim().is_empty() => Err(io::Error::other(ended.status.to_string())),
            Some(_) => Err(io::Error::other(errors.trim())),
            None if ended.status.code() == Some(SUDO_REFUSES) => {
                Err(io::Error::other(SudoRefusal(errors.trim().to_owned())))
            }
            // the script has not begun; include stdout, where cloud images tell root which user to
            // log in as
            None => Err(io::Error::other((output + &errors).trim())),
        }
    }

    /// Talks to the script, and returns all output:
    ///
    /// 1. fleetctl sends the password, if any. sudo may or may not read it.
    /// 2. The script prints [`BEGINNING`], and discards its input up to the same line.
    /// 3. If there is `input`, fleetctl answers with [`BEGINNING`], followed by `input`.
    ///
    /// Write errors are ignored, because the script's own error explains why it has stopped
    /// reading.
    async fn converse(
        &self,
        mut stdin: ChildStdin,
        stdout: ChildStdout,
        input: &[u8],
    ) -> io::Result<Vec<u8>> {
        let (mut stdout, mut output) = (BufReader::new(stdout), Vec::new());
        if let Some(password) = &self.password {
            _ = stdin.write_all(format!("{password}\n").as_bytes()).await;
        }
        if !input.is_empty() {
            // wait for the script, because sudo-rs discards whatever it reads together with the password
            let mark = format!("{BEGINNING}\n").into_bytes();
            while !output.ends_with(&mark) && stdout.read_until(b'\n', &mut output).await? > 0 {}
            _ = stdin.write_all(&mark).await;
        }
        let send = async move { stdin.write_all(input).await };
        let (_, read) = tokio::join!(send, stdout.read_to_end(&mut output));
        read.map(|_| output)
    }

    /// The name or the address to which ssh connects.
    ///
    /// # Errors
    /// ssh refuses its configuration.
    pub async fn host_name(&self) -> io::Result<String> {
        let settings = command!("ssh", "-G", "--", self.destination)
            .run(Duration::from_secs(30))
            .await?;
        let name = settings
            .lines()
            .find_map(|line| line.strip_prefix("hostname "));
        Ok(name.ok_or(io::ErrorKind::NotFound)?.to_owned())
    }
}

/// Whether sudo or sudo-rs has refused because the password is missing or wrong. Only the message
/// tells, because both exit with 1 for every refusal.
fn is_about_password(refusal: &str) -> bool {
    let message = refusal.to_lowercase();
    message.contains("password") || message.contains("authentication")
}

fn ask_for_password(destination: &str, previous: Option<&str>) -> io::Result<String> {
    let hint = previous.map_or("", |_| " (Enter for the previous one)");
    let typed = rpassword::prompt_password(format!("[sudo] password for {destination}{hint}: "))?;
    Ok(match previous {
        Some(previous) if typed.is_empty() => previous.to_owned(),
        _ => typed,
    })
}
