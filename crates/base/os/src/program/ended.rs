//! How a program has ended, and what it has printed.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

/// Of an endless error output, this many bytes are kept at the beginning, and as many at the end.
const KEPT_BYTES: usize = 1 << 20;

/// A program that has ended by itself.
#[derive(Debug)]
pub struct Ended {
    program: String,
    /// The exit code or the signal.
    pub status: ExitStatus,
    /// The standard output, unless the caller has taken that stream.
    pub output: String,
    /// The error output.
    pub errors: String,
}

impl Ended {
    /// Returns the output of a program that has succeeded.
    ///
    /// # Errors
    /// The name of the program with its [message](Ended::message), or else with its status.
    pub fn checked(self) -> io::Result<String> {
        if self.status.success() {
            return Ok(self.output);
        }
        Err(io::Error::other(match self.message() {
            text if text.is_empty() => format!("{}: {}", self.program, self.status),
            text if text.starts_with(&self.program) => text,
            text => format!("{}: {text}", self.program),
        }))
    }

    /// The error output in one line, without control characters.
    pub fn message(&self) -> String {
        one_line(&self.errors)
    }
}

fn one_line(text: &str) -> String {
    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
    Vec::from_iter(lines)
        .join("; ")
        .replace(char::is_control, " ")
}

/// The error output of a program that runs.
#[derive(Debug, Default)]
pub(super) struct ErrorOutput {
    bytes: Vec<u8>,
    has_gap: bool,
}

impl ErrorOutput {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() > 3 * KEPT_BYTES {
            self.bytes.drain(KEPT_BYTES..self.bytes.len() - KEPT_BYTES);
            self.has_gap = true;
        }
    }

    pub(super) fn ended(&self, program: &str, status: ExitStatus, output: &[u8]) -> Ended {
        Ended {
            program: program.to_owned(),
            status,
            output: String::from_utf8_lossy(output).into_owned(),
            errors: self.text(),
        }
    }

    pub(super) fn timed_out(&self, program: &str, limit: Duration) -> io::Error {
        let text = format!("{program} did not end within {limit:?}\n{}", self.text());
        io::Error::new(io::ErrorKind::TimedOut, one_line(&text))
    }

    fn text(&self) -> String {
        if !self.has_gap {
            return String::from_utf8_lossy(&self.bytes).into_owned();
        }
        // whole lines only: a caller that removes secrets would not recognize half of one
        let (first, last) = self.bytes.split_at(KEPT_BYTES);
        let [first, last] = [first, last].map(String::from_utf8_lossy);
        let (first, _) = first.rsplit_once('\n').unwrap_or_default();
        let (_, last) = last.split_once('\n').unwrap_or_default();
        format!("{first}\n[...]\n{last}")
    }
}
