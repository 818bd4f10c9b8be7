//! The trace of a run: what happened, and the first violation.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// The number of lines that are kept for the report of a violation.
const TAIL_LINES: usize = 200;

/// The trace of one run. Clones refer to the same trace.
#[derive(Debug, Clone)]
pub(crate) struct Trace {
    state: Arc<Mutex<State>>,
    /// Precedes each line.
    label: String,
}

#[derive(Debug)]
struct State {
    start: Instant,
    verbose: bool,
    hash: u64,
    tail: VecDeque<String>,
    violation: Option<String>,
}

impl Trace {
    /// Starts a trace. With `verbose`, every line is printed.
    pub(crate) fn new(verbose: bool) -> Trace {
        let state = Arc::new(Mutex::new(State {
            start: Instant::now(),
            verbose,
            hash: 0xcbf2_9ce4_8422_2325,
            tail: VecDeque::new(),
            violation: None,
        }));
        let label = String::new();
        Trace { state, label }
    }

    /// Returns the same trace for one of several clusters.
    pub(crate) fn labeled(&self, cluster: &str) -> Trace {
        Trace {
            state: Arc::clone(&self.state),
            label: format!("{cluster}: "),
        }
    }

    /// Adds a line with the simulated time.
    pub(crate) fn log(&self, message: impl fmt::Display) {
        let mut state = self.lock();
        let time = state.start.elapsed().as_secs_f64();
        let line = format!("{time:>11.3} {}{message}", self.label);
        if state.verbose {
            println!("{line}");
        }
        state.add_to_hash(&line);
        if state.tail.len() == TAIL_LINES {
            state.tail.pop_front();
        }
        state.tail.push_back(line);
    }

    /// Records that an invariant was violated. The first violation is the outcome of the run.
    pub(crate) fn record_violation(&self, message: impl fmt::Display) {
        let violation = message.to_string();
        self.log(format_args!("VIOLATION: {violation}"));
        self.lock().violation.get_or_insert(violation);
    }

    /// The first violation.
    pub(crate) fn violation(&self) -> Option<String> {
        self.lock().violation.clone()
    }

    /// A hash of all lines: equal for equal runs.
    pub(crate) fn hash(&self) -> u64 {
        self.lock().hash
    }

    /// The last lines.
    pub(crate) fn tail(&self) -> Vec<String> {
        self.lock().tail.iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// FNV-1a.
    fn add_to_hash(&mut self, line: &str) {
        for byte in line.bytes().chain([b'\n']) {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}
