//! The summary that a chaos run prints at its end.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The number of faults with violations in the summary. All violations are printed as they occur.
const MAX_LISTED: usize = 12;

/// The results of a run.
#[derive(Default)]
pub(super) struct Report {
    /// The time that the cluster took to converge after each fault, by kind of fault.
    convergence_times: BTreeMap<&'static str, Vec<Duration>>,
    /// The number of unit instances that were compared before and after a fault.
    pub(super) instances: usize,
    /// The number of unit starts in the machines' journals.
    pub(super) starts: usize,
    failures: Vec<Failure>,
}

/// A fault that violated the invariant.
struct Failure {
    fault: String,
    first_violation: String,
    violations: usize,
}

impl Report {
    /// Records how long the cluster took to converge after a fault.
    pub(super) fn record_convergence(&mut self, kind: &'static str, time: Duration) {
        self.convergence_times.entry(kind).or_default().push(time);
    }

    /// Records the violations that a fault caused, if any.
    pub(super) fn record_violations(&mut self, fault: String, violations: &[String]) {
        if let Some(first) = violations.first() {
            self.failures.push(Failure {
                fault,
                first_violation: first.clone(),
                violations: violations.len(),
            });
        }
    }

    /// Whether there was no violation.
    pub(super) fn is_clean(&self) -> bool {
        self.failures.is_empty()
    }

    /// The number of faults after which the cluster converged.
    pub(super) fn faults(&self) -> usize {
        self.convergence_times.values().map(Vec::len).sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {:<24} {:>5}   slowest convergence", "fault", "count")?;
        for (kind, times) in &self.convergence_times {
            let slowest = times.iter().max().copied().unwrap_or_default();
            let count = times.len();
            writeln!(
                f,
                "  {kind:<24} {count:>5}   {:>6.1} s",
                slowest.as_secs_f32()
            )?;
        }
        writeln!(
            f,
            "  {} unit instances compared before and after a fault, {} starts in the journals",
            self.instances, self.starts
        )?;
        let violations: usize = self.failures.iter().map(|failure| failure.violations).sum();
        match violations {
            0 => writeln!(f, "  no violations")?,
            _ => writeln!(f, "  VIOLATIONS: {violations}; the first of each fault:")?,
        }
        for failure in self.failures.iter().take(MAX_LISTED) {
            writeln!(
                f,
                "    {} ({}): {}",
                failure.fault, failure.violations, failure.first_violation
            )?;
        }
        Ok(())
    }
}
