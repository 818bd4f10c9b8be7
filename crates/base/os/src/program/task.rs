//! Runs programs outside of fleetd's sandbox, in a transient service of systemd.
//!
//! systemd starts `fleetd run-task SOCKET`, the [runner](run_task). It connects to that socket, gets its
//! programs and streams, and answers with their exit status.
//!
//! `systemd-run --pipe` would be shorter. But SELinux forbids D-Bus to pass a service's pipes, and a
//! reload of systemd 257 doubles each `$` in the command line of a transient service.

mod runner;
mod socket;

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};

use serde::{Deserialize, Serialize};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};

pub use self::runner::run_task;
pub use self::socket::{Peer, TaskSocket};
use super::{Process, own_program, start_error};

/// Ends the output of each program of [`Task::each`].
pub const END_OF_STEP: char = '\0';

/// Describes a task. Without [an input](Task::with_input), it ends when its [`Process`] is dropped, and
/// when this process ends. systemd then ends all that it has started.
#[derive(Debug)]
#[must_use]
pub struct Task {
    /// The beginning of the name of its service.
    prefix: &'static str,
    /// The options of systemd-run.
    options: Vec<String>,
    peer: Peer,
    request: Request,
}

/// A program with its arguments, and with variables beyond those of the service.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    /// The program, and then its arguments.
    pub line: Vec<String>,
    /// The names and values of the variables.
    pub variables: Vec<(String, String)>,
}

/// What the runner is asked to do. Later releases must still read this format: during an upgrade,
/// the old fleetd sends it to a runner that starts from the new binary.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// The files to write first, with their texts.
    files: Vec<(PathBuf, String)>,
    work: Work,
    has_input: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Work {
    One(Step),
    Each(Vec<Step>),
    /// The program takes the place of the runner, so its status is that of the service.
    Become(Step),
}

impl Task {
    /// A task that runs one program, and has its streams and its exit status.
    pub fn new(description: &str, line: &[&str]) -> Task {
        let step = Step {
            line: Vec::from_iter(line.iter().map(|word| (*word).to_owned())),
            ..Step::default()
        };
        Task::with_work(description, Work::One(step))
    }

    /// A task that runs programs one after the other, whatever their exit status. Its output has both
    /// streams of each program, followed by [`END_OF_STEP`].
    pub fn each(description: &str, steps: Vec<Step>) -> Task {
        Task::with_work(description, Work::Each(steps))
    }

    fn with_work(description: &str, work: Work) -> Task {
        Task {
            prefix: "fleet:task",
            options: vec![format!("--description={description}")],
            peer: Peer::Root,
            request: Request {
                files: Vec::new(),
                work,
                has_input: false,
            },
        }
    }

    /// Calls its service `PREFIX-ID.service`.
    pub fn named(self, prefix: &'static str) -> Task {
        Task { prefix, ..self }
    }

    /// Adds settings of its service, such as `Nice=5`.
    pub fn properties(self, properties: impl IntoIterator<Item: Display>) -> Task {
        self.options(properties.into_iter().map(|it| format!("--property={it}")))
    }

    /// Runs the task as a user of its own, with few rights.
    pub fn unprivileged(self) -> Task {
        let peer = Peer::AnyUser;
        Task { peer, ..self }.properties(["DynamicUser=yes"])
    }

    /// Adds options of systemd-run.
    pub fn options(mut self, options: impl IntoIterator<Item = String>) -> Task {
        self.options.extend(options);
        self
    }

    /// Writes a file first, within the sandbox of the service.
    pub fn with_file(mut self, path: impl Into<PathBuf>, text: String) -> Task {
        self.request.files.push((path.into(), text));
        self
    }

    /// Gives the program [`Process::input`]. The program must end when that is closed.
    pub fn with_input(mut self) -> Task {
        self.request.has_input = true;
        self
    }

    /// Starts the task. If it does not get to its end, it has the status of a program that SIGTERM has
    /// ended, and the error output tells why.
    ///
    /// # Errors
    /// The socket cannot be created, or systemd-run cannot be started.
    pub fn start(self) -> io::Result<Process> {
        let id = format!("{:012x}", RandomState::new().hash_one(()) >> 16);
        let service = format!("{}-{id}.service", self.prefix);
        let socket = TaskSocket::bind(&id, service.clone(), self.peer)?;
        let (own_ends, task_ends) = pipes()?;

        let mut command = crate::command!("systemd-run", "--quiet", "--collect", waiting_option());
        command.arg(format!("--unit={service}")).args(self.options);
        command.arg("--").arg(own_program()).arg("run-task");
        command.arg(socket.path()).stdout(Stdio::piped());
        command.stderr(task_ends[2].try_clone()?);
        let child = command.process_group(0).kill_on_drop(true).spawn();
        let mut child = child.map_err(|error| start_error(&command, &error))?;

        // systemd-run prints nothing to its output; the end of that stream shows that it has exited
        let launcher = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        // `Process` uses the streams of its child, so put the task's pipes in their place
        let [input, output, errors] = own_ends;
        if self.request.has_input {
            child.stdin = Some(ChildStdin::from_std(process::ChildStdin::from(input))?);
        }
        child.stdout = Some(ChildStdout::from_std(process::ChildStdout::from(output))?);
        child.stderr = Some(ChildStderr::from_std(process::ChildStderr::from(errors))?);
        let process = Process::new(self.request.program_name(), child)?;
        Ok(process.with_status_from(socket.serve(self.request, task_ends, launcher)))
    }
}

/// Returns the option with which systemd-run waits until all processes of the service have ended.
///
/// `--wait` needs D-Bus, which a shutdown may have stopped. The start job of a one-shot service
/// lasts as long, but systemd would count the boot as unfinished meanwhile.
fn waiting_option() -> &'static str {
    match UnixStream::connect("/run/dbus/system_bus_socket") {
        Ok(_) => "--wait",
        Err(_) => "--service-type=oneshot",
    }
}

impl Request {
    fn program_name(&self) -> String {
        let step = match &self.work {
            Work::One(step) | Work::Become(step) => Some(step),
            Work::Each(steps) => steps.first(),
        };
        let program = step.and_then(|step| Path::new(step.line.first()?).file_name());
        program.unwrap_or_default().display().to_string()
    }
}

/// The input, the output and the error output.
pub type Streams = [OwnedFd; 3];

/// Returns the ends for this process, and those for the task.
fn pipes() -> io::Result<(Streams, Streams)> {
    let (stdin, input) = io::pipe()?;
    let (output, stdout) = io::pipe()?;
    let (errors, stderr) = io::pipe()?;
    Ok((
        [input.into(), output.into(), errors.into()],
        [stdin.into(), stdout.into(), stderr.into()],
    ))
}
