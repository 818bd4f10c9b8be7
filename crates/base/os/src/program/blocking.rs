//! A program that code without an async runtime has started.

use std::io::{self, BufRead, BufReader, Read};
use std::process::Child;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::ended::{Ended, ErrorOutput};

/// How long a program may clean up after SIGINT. restic removes its lock then.
const STOP_LIMIT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A program that runs. Dropping it sends SIGINT, and later SIGKILL.
///
/// It stays in the process group of its caller, and has no guard. In the tasks on volumes, systemd ends
/// it and its children together with their service, and leaves them time to clean up.
#[derive(Debug)]
pub struct BlockingProcess {
    /// Has the input and the output.
    pub child: Child,
    name: String,
    lines: Receiver<Vec<u8>>,
}

impl BlockingProcess {
    pub(super) fn new(name: String, mut child: Child) -> BlockingProcess {
        let ((sender, lines), errors) = (mpsc::channel(), child.stderr.take());
        thread::spawn(move || {
            let mut lines = BufReader::new(errors?).split(b'\n').map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line).ok())
        });
        BlockingProcess { child, name, lines }
    }

    /// Takes the next line of the error output, for a caller that judges it while the program runs.
    ///
    /// # Errors
    /// No line has come within `limit`, or the error output has ended.
    pub fn next_error(&self, limit: Duration) -> Result<String, RecvTimeoutError> {
        Ok(String::from_utf8_lossy(&self.lines.recv_timeout(limit)?).into_owned())
    }

    /// Closes the input, and waits until the program has ended.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`], with the error output until then.
    pub fn wait(mut self, limit: Duration) -> io::Result<Ended> {
        drop(self.child.stdin.take());
        let ((sender, output), stream) = (mpsc::channel(), self.child.stdout.take());
        thread::spawn(move || {
            let mut bytes = Vec::new();
            let read = stream.map_or(Ok(0), |mut it| it.read_to_end(&mut bytes));
            sender.send(read.map(|_| bytes))
        });
        let (started, mut errors) = (Instant::now(), ErrorOutput::default());
        let left = || limit.saturating_sub(started.elapsed());
        while !left().is_zero()
            && let Ok(line) = self.lines.recv_timeout(left())
        {
            errors.add(&line);
            errors.add(b"\n");
        }
        match output.recv_timeout(left()) {
            Ok(output) if self.ends_within(left()) => {
                Ok(errors.ended(&self.name, self.child.wait()?, &output?))
            }
            _ => Err(errors.timed_out(&self.name, limit)),
        }
    }

    fn ends_within(&mut self, limit: Duration) -> bool {
        let started = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) {
            if started.elapsed() >= limit {
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

impl Drop for BlockingProcess {
    fn drop(&mut self) {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        for signal in [Signal::SIGINT, Signal::SIGKILL] {
            if !self.ends_within(Duration::ZERO) && kill(pid, signal).is_ok() {
                self.ends_within(STOP_LIMIT);
            }
        }
    }
}
