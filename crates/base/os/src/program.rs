//! Runs outside programs. `.clippy.toml` forbids every other way.
//!
//! [`command!`](crate::command) describes a child of this process, and [`Task`] a program outside
//! of fleetd's sandbox. For both:
//!
//! - Each wait for a program names its time limit.
//! - A program and its children end at that limit, when its [`Process`] or future is dropped, and when
//!   this process ends, even by SIGKILL.
//! - The error of a failed program has its complete error output.
#![allow(clippy::disallowed_methods)]

mod blocking;
mod ended;
mod process;
#[cfg(target_os = "linux")]
mod task;

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

pub use blocking::BlockingProcess;
pub use ended::Ended;
pub use process::{Guard, Process};
#[cfg(target_os = "linux")]
pub use task::{END_OF_STEP, Peer, Step, Streams, Task, TaskSocket, run_task};
pub use tokio::process::{Child, Command};

/// The time limit of a program whose duration depends on the amount of data, or on a person.
pub const NO_LIMIT: Duration = Duration::MAX;

/// Where a machine with a read-only `/usr` has further programs. systemd's `PATH` lacks it.
const LOCAL_PROGRAMS: &str = "/opt/bin";

/// Describes a program with arguments of different types. It has no input, and its output is a pipe.
#[macro_export]
macro_rules! command {
    ($program:expr $(, $argument:expr)* $(,)?) => {
        $crate::program::command($program, &[$(::std::ffi::OsStr::new(&$argument)),*])
    };
}

#[doc(hidden)]
pub fn command(program: impl AsRef<OsStr>, arguments: &[&OsStr]) -> Command {
    let program = program.as_ref();
    // look the program up here if `/opt/bin` has it, because `Command` searches only `PATH`
    let is_local = !program.as_encoded_bytes().contains(&b'/')
        && Path::new(LOCAL_PROGRAMS).join(program).is_file();
    let found = is_local.then(|| find(program).ok()).flatten();
    let mut command = Command::new(found.as_deref().map_or(program, Path::as_os_str));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    command
}

/// Runs a [`Command`]. Each error names the program.
pub trait Run {
    /// Runs the program to its end, and returns its output. Any exit code except 0 is an error.
    fn run(&mut self, limit: Duration) -> impl Future<Output = io::Result<String>> + Send;

    /// Starts the program, for a caller that uses its streams or judges its exit code.
    fn start(&mut self) -> io::Result<Process>;

    /// Like [`Run::run`], for a [`BlockingProcess`].
    fn run_blocking(&mut self, limit: Duration) -> io::Result<String>;

    /// Like [`Run::start`], for code without an async runtime.
    fn start_blocking(&mut self) -> io::Result<BlockingProcess>;

    /// Starts a program for the person at the terminal, such as ssh or a browser. That person sees its
    /// errors and ends it; a [`Guard`] ties it to this process.
    fn start_interactive(&mut self) -> io::Result<Child>;
}

impl Run for Command {
    async fn run(&mut self, limit: Duration) -> io::Result<String> {
        self.start()?.wait(limit).await?.checked()
    }

    fn start(&mut self) -> io::Result<Process> {
        let child = self
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn();
        Process::new(name(self), child.map_err(|it| start_error(self, &it))?)
    }

    fn run_blocking(&mut self, limit: Duration) -> io::Result<String> {
        self.start_blocking()?.wait(limit)?.checked()
    }

    fn start_blocking(&mut self) -> io::Result<BlockingProcess> {
        let child = self.stderr(Stdio::piped()).as_std_mut().spawn();
        Ok(BlockingProcess::new(
            name(self),
            child.map_err(|it| start_error(self, &it))?,
        ))
    }

    fn start_interactive(&mut self) -> io::Result<Child> {
        self.spawn().map_err(|it| start_error(self, &it))
    }
}

fn name(command: &Command) -> String {
    command.as_std().get_program().display().to_string()
}

fn start_error(command: &Command, error: &io::Error) -> io::Error {
    // a missing interpreter or working directory has the same error number as a missing program
    let name = name(command);
    let absent = find(&name).err().filter(|it| it.kind() == error.kind());
    absent.unwrap_or_else(|| io::Error::new(error.kind(), format!("cannot run {name}: {error}")))
}

/// Returns the file of a program, which may be on the search path or in `/opt/bin`.
///
/// # Errors
/// The program is not installed.
pub fn find(program: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    let directories = std::env::split_paths(&path).chain([LOCAL_PROGRAMS.into()]);
    let mut files = directories.map(|it| it.join(&program));
    files.find(|it| it.is_file()).ok_or_else(|| {
        let message = format!("{} is not installed", program.as_ref().display());
        io::Error::new(io::ErrorKind::NotFound, message)
    })
}

/// Returns the path from which this program was started. The first result is cached, because an
/// upgrade changes the kernel's answer: it appends " (deleted)", or follows a rename of the old
/// file.
pub fn own_program() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let path =
        PATH.get_or_init(|| std::env::current_exe().unwrap_or_else(|_| "/usr/bin/fleetd".into()));
    let text = path.to_string_lossy();
    text.strip_suffix(" (deleted)").unwrap_or(&text).into()
}
