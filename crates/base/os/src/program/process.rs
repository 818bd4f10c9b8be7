//! A program that runs, and the guard that ends it with this process.
//!
//! A *task* is a program in a transient service of systemd. Its *runner*, the main process of that
//! service, starts the program and reports the exit status over a socket.

use std::future::ready;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::ended::{Ended, ErrorOutput};

/// A program that runs in a process group of its own. Dropping it before its end kills the group.
#[derive(Debug)]
pub struct Process {
    /// The input, if it is a pipe. It stays open until it is dropped.
    pub input: Option<ChildStdin>,
    /// [`Process::wait`] closes the output after this many bytes.
    pub max_output: u64,
    name: String,
    // boxed, because many futures contain a process
    child: Box<Child>,
    errors: watch::Receiver<ErrorOutput>,
    /// For a task, the exit status that its runner reports. The child is then only systemd-run.
    reported: Option<AbortOnDropHandle<io::Result<ExitStatus>>>,
    _reader: AbortOnDropHandle<()>,
    _guard: Guard,
}

impl Process {
    pub(super) fn new(name: String, mut child: Child) -> io::Result<Process> {
        let (sender, errors) = watch::channel(ErrorOutput::default());
        let mut stream = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let reader = tokio::spawn(async move {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = stream.read(&mut buffer).await {
                sender.send_modify(|errors| errors.add(&buffer[..length]));
            }
        });
        Ok(Process {
            _reader: AbortOnDropHandle::new(reader),
            // the guard joins the group, so that the group's ID cannot be reused before the guard's
            // `kill`
            _guard: Guard::start("-KILL 0", pid(&child)?)?,
            input: child.stdin.take(),
            max_output: u64::MAX,
            name,
            child: Box::new(child),
            errors,
            reported: None,
        })
    }

    #[cfg(target_os = "linux")]
    pub(super) fn with_status_from(
        mut self,
        report: impl Future<Output = io::Result<ExitStatus>> + Send + 'static,
    ) -> Process {
        self.reported = Some(AbortOnDropHandle::new(tokio::spawn(report)));
        self
    }

    /// Returns the output as a stream.
    ///
    /// # Errors
    /// It is no pipe, or was taken before.
    pub fn take_output(&mut self) -> io::Result<ChildStdout> {
        Ok(self.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?)
    }

    /// Waits until the program has ended, and all that it has printed has arrived.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`], with the error output until then.
    #[boxed::future]
    pub async fn wait(&mut self, limit: Duration) -> io::Result<Ended> {
        let mut output = Vec::new();
        let status = timeout(limit, Box::pin(self.read_to_end(&mut output))).await;
        let errors = self.errors.borrow();
        let status = status.map_err(|_| errors.timed_out(&self.name, limit))??;
        Ok(errors.ended(&self.name, status, &output))
    }

    async fn read_to_end(&mut self, output: &mut Vec<u8>) -> io::Result<ExitStatus> {
        if let Some(stream) = self.child.stdout.take() {
            stream.take(self.max_output).read_to_end(output).await?;
        }
        // wait for the end of the error output, at which the reader drops the sender
        while self.errors.changed().await.is_ok() {}
        let status = self.child.wait().await?;
        let Some(report) = &mut self.reported else {
            return Ok(status);
        };
        let status = report.await?;
        // a task without a report counts as ended by SIGTERM
        let status = status.unwrap_or(ExitStatus::from_raw(Signal::SIGTERM as i32));
        // a handle can be awaited only once, so give a later call a new handle with the same status
        self.reported = Some(AbortOnDropHandle::new(tokio::spawn(ready(Ok(status)))));
        Ok(status)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Ok(group) = pid(&self.child) {
            // the processes may have just ended
            _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}

/// A shell that ends a program when this process ends, in whatever way. Dropping it leaves the program
/// alone.
///
/// It waits for the end of a pipe. The kernel's parent death signal would not reach the program's
/// children, and would already come when the thread that has started the program ends.
#[derive(Debug)]
pub struct Guard(Box<Child>);

impl Guard {
    /// Guards an interactive program, which gets SIGTERM.
    ///
    /// # Errors
    /// The shell cannot be started.
    pub fn of(child: &Child) -> io::Result<Guard> {
        Guard::start(&format!("-TERM {}", pid(child)?), 0)
    }

    /// Starts a shell that runs `kill` with these arguments when its input ends. It joins the
    /// process group `group`, or gets its own for 0. `-KILL 0` kills the shell's whole group.
    fn start(kill_arguments: &str, group: i32) -> io::Result<Guard> {
        let mut shell = Command::new("/bin/sh");
        shell
            .arg("-c")
            .arg(format!("read _; kill {kill_arguments}"));
        shell.env_clear().process_group(group).stdin(Stdio::piped());
        shell.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Guard(Box::new(shell.spawn()?)))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // kill the shell before its input is closed, which would make it end the program
        _ = self.0.start_kill();
    }
}

/// Returns the ID of a child. Fails once the child was waited for.
fn pid(child: &Child) -> io::Result<i32> {
    Ok(child.id().ok_or(io::ErrorKind::NotFound)?.cast_signed())
}
