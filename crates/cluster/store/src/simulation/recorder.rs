//! Collects everything that happens in a simulation.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::checks::{check_linearizability, check_revisions};
use super::history::{Moment, Operation};

/// The number of faults and events that are shown with a violation.
const SHOWN_EVENTS: usize = 40;

/// The record of a simulation.
pub(super) struct Recorder {
    started: Instant,
    data: Mutex<Data>,
}

#[derive(Default)]
struct Data {
    last_number: u64,
    /// The operations by key.
    operations: BTreeMap<&'static str, Vec<Operation>>,
    events: Vec<String>,
    violations: Vec<String>,
}

/// What a simulation has done, to see that it tests something.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Totals {
    pub(super) successful: usize,
    pub(super) unknown: usize,
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            data: Mutex::default(),
        }
    }

    /// The present moment. Its number is unique.
    pub(super) fn now(&self) -> Moment {
        let mut data = self.lock();
        data.last_number += 1;
        Moment {
            number: data.last_number,
            time: self.started.elapsed(),
        }
    }

    pub(super) fn add(&self, key: &'static str, operation: Operation) {
        self.lock()
            .operations
            .entry(key)
            .or_default()
            .push(operation);
    }

    /// Notes a fault or another event.
    pub(super) fn event(&self, event: impl AsRef<str>) {
        let time = self.started.elapsed().as_secs_f64();
        let line = format!("{time:>8.3} {}", event.as_ref());
        if std::env::var_os("STORE_SIM_SEED").is_some() {
            println!("{line}");
        }
        self.lock().events.push(line);
    }

    /// Notes that an invariant does not hold.
    pub(super) fn violation(&self, violation: impl AsRef<str>) {
        self.event(format!("VIOLATION {}", violation.as_ref()));
        self.lock().violations.push(violation.as_ref().to_owned());
    }

    pub(super) fn has_violation(&self) -> bool {
        !self.lock().violations.is_empty()
    }

    pub(super) fn totals(&self) -> Totals {
        let data = self.lock();
        let all = || data.operations.values().flatten();
        let successful = all().filter(|operation| operation.returned.is_some());
        let successful = successful.count();
        Totals {
            successful,
            unknown: all().count() - successful,
        }
    }

    /// Checks the operations of the clients.
    ///
    /// # Errors
    /// The first violation, with the faults before it.
    pub(super) fn check(&self) -> Result<(), String> {
        let data = self.lock();
        let first = data.violations.first().cloned();
        let histories = data.operations.iter().find_map(|(key, history)| {
            let problem = check_linearizability(history).err()?;
            Some(format!("key {key}: {problem}"))
        });
        let revisions = || check_revisions(data.operations.values().flatten()).err();
        match first.or(histories).or_else(revisions) {
            None => Ok(()),
            Some(violation) => {
                let events = &data.events[data.events.len().saturating_sub(SHOWN_EVENTS)..];
                Err(format!("{violation}\n\nevents:\n{}", events.join("\n")))
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Data> {
        self.data.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
