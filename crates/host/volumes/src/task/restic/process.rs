//! Runs restic, and ends it when its repository fails or does not answer.
//!
//! restic waits for a silent server without a limit, and 0.18 repeats a failed request for 15 minutes.
//! Neither has an option, and a large backup may take hours. So the limits apply to the time in which the
//! process neither reads, writes nor computes.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::process::ChildStdout;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use os::program::{Command, NO_LIMIT, Run};

use super::failure::{Failure, is_permanent, retried};

/// How long one request may keep failing.
const RETRY_LIMIT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// restic counts as working once it has reached one of these amounts. Its timers and progress
/// reports stay below both.
const MIN_WORK: Work = Work {
    bytes: 32 << 10,
    cpu_ticks: 50,
};

const MAX_MESSAGES: usize = 1000;

/// restic's exit code if it has made a snapshot without some files.
const SOME_UNREAD: i32 = 3;

/// A run of restic that has reached its end.
pub(in crate::task) struct Finished<T> {
    pub(in crate::task) output: T,
    /// The lines of the standard error. Many commands report a failure only there.
    pub(super) messages: Vec<String>,
    /// Why a snapshot lacks files.
    pub(super) unread: Option<Failure>,
}

/// Runs restic, and passes its output to `read`. Calls `watch` at least every `POLL_INTERVAL` with
/// the time for which restic has been idle. An error from `watch` ends restic.
pub(super) fn run<T: Send + 'static>(
    command: &mut Command,
    read: fn(ChildStdout) -> io::Result<T>,
    mut watch: impl FnMut(Duration) -> Result<()>,
) -> Result<Finished<T>> {
    let mut restic = command.start_blocking()?;
    let output = restic.child.stdout.take().context("no pipe")?;
    let output = std::thread::spawn(move || read(output));
    let mut messages = Messages::default();
    let (mut counted_work, mut worked_at) = (Work::default(), Instant::now());
    loop {
        match restic.next_error(POLL_INTERVAL) {
            Ok(line) => messages.add(&line)?,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        let work = Work::of_process(restic.child.id());
        if work.has_advanced_since(counted_work) {
            counted_work = work;
            worked_at = Instant::now();
        }
        watch(worked_at.elapsed()).map_err(|error| messages.explain(error))?;
    }
    let status = restic.wait(NO_LIMIT)?.status;
    let mut messages = messages.lines;
    messages.push(status.to_string());
    let unread = match status.code() {
        Some(0) => None,
        Some(SOME_UNREAD) => Some(Failure::new(None, &messages)),
        code => bail!(Failure::new(code, &messages)),
    };
    let output = output
        .join()
        .map_err(|_| anyhow!("cannot read the output of restic"))??;
    Ok(Finished {
        output,
        messages,
        unread,
    })
}

/// What restic has printed on its standard error.
#[derive(Default)]
struct Messages {
    lines: Vec<String>,
    /// When each request has first failed, and the line that said so.
    failing: BTreeMap<String, (Instant, String)>,
}

impl Messages {
    /// Records a line. Fails if it shows that further attempts are useless.
    fn add(&mut self, line: &str) -> Result<()> {
        let line = line.trim().trim_start_matches("\x1b[2K").to_owned();
        let mut is_final = is_permanent(&line);
        if let Some((request, _)) = retried(&line) {
            let entry = self.failing.entry(request.to_owned());
            let (failing_since, _) = entry.or_insert((Instant::now(), line.clone()));
            is_final |= failing_since.elapsed() > RETRY_LIMIT;
        } else if let Some((request, _)) = line.split_once(" operation successful") {
            self.failing.remove(request);
        } else if !line.is_empty() && self.lines.len() < MAX_MESSAGES {
            self.lines.push(line.clone());
        }
        if is_final {
            bail!(Failure::new(None, &[line]));
        }
        Ok(())
    }

    /// Adds the request that restic was repeating when it was ended.
    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        match self.failing.values().max() {
            Some((_, line)) => anyhow!(
                "{error}: {}",
                Failure::new(None, std::slice::from_ref(line))
            ),
            None => error,
        }
    }
}

/// What a process has done since its start.
#[derive(Clone, Copy, Default)]
struct Work {
    /// The bytes that it has read and written.
    bytes: u64,
    cpu_ticks: u64,
}

impl Work {
    fn of_process(pid: u32) -> Work {
        let sum_of_words = |file: &str, positions: [usize; 2]| -> u64 {
            let text = fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
            let number = |position| text.split_whitespace().nth(position)?.parse::<u64>().ok();
            positions.into_iter().filter_map(number).sum()
        };
        Work {
            // `rchar` and `wchar`
            bytes: sum_of_words("io", [1, 3]),
            // `utime` and `stime`
            cpu_ticks: sum_of_words("stat", [13, 14]),
        }
    }

    fn has_advanced_since(self, earlier: Work) -> bool {
        self.bytes >= earlier.bytes + MIN_WORK.bytes
            || self.cpu_ticks >= earlier.cpu_ticks + MIN_WORK.cpu_ticks
    }
}
