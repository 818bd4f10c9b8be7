//! The runs of jobs: services with `Type=oneshot`, and services that a timer starts.
//!
//! Each machine keeps a [`RunLog`] of each job and persistent timer in the cluster's records. The
//! log outlives the machine, so the next machine of the unit continues where this one has stopped.
//! All times are in milliseconds since the Unix epoch, by the clock of the machine.

mod timer;

use std::ops::Range;

use serde::{Deserialize, Serialize};

pub(crate) use timer::needs_first_run;
pub use timer::{Stamp, returns_to};

/// How many runs of a unit a machine keeps.
pub const MAX_RUNS: usize = 10;

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Run {
    /// When the run began. It identifies the run on its machine.
    pub started: u64,
    /// When the run ended; none while it runs, and if it was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<u64>,
    /// How the run ended.
    pub result: RunResult,
    /// Why the run failed or was skipped, such as `exit status 3` or `timeout`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The last line that the job has logged. It is added shortly after the end.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_line: String,
}

impl Run {
    /// The reason and the last line, as far as the run has them.
    pub fn message(&self) -> String {
        match (self.reason.as_str(), self.last_line.as_str()) {
            ("", text) | (text, "") => text.to_owned(),
            (reason, line) => format!("{reason}: {line}"),
        }
    }

    /// How long the run took, in milliseconds; none if it has no end.
    pub fn duration(&self) -> Option<u64> {
        Some(self.ended?.saturating_sub(self.started))
    }
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RunResult {
    /// The run has not ended yet.
    #[default]
    Running,
    /// The run ended without an error.
    Succeeded,
    /// The run failed, or was stopped before its end.
    Failed,
    /// A condition of the unit was not met.
    Skipped,
    /// The result is unknown, usually because the machine was lost during the run.
    #[serde(other)]
    Lost,
}

impl RunResult {
    /// The name in the API and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            RunResult::Running => "running",
            RunResult::Succeeded => "succeeded",
            RunResult::Failed => "failed",
            RunResult::Skipped => "skipped",
            RunResult::Lost => "lost",
        }
    }

    /// Whether the run needs an operator's attention.
    pub fn is_failure(self) -> bool {
        matches!(self, RunResult::Failed | RunResult::Lost)
    }
}

/// The start of a job at an operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The revision of the unit's record. A restart or a new file changes it; a move does not.
    pub revision: i64,
    /// When fleetd started the job.
    pub time: u64,
}

/// The record `run/<unit>/<machine>`: what a job or a timer has done on a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RunLog {
    /// The last [`MAX_RUNS`] runs, latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
    /// When the last successful run ended. It may be older than all `runs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<u64>,
    /// The latest start of a job that [runs once](crate::UnitSpec::runs_once).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub launch: Option<Launch>,
    /// When a timer with `Persistent=yes` last elapsed, or else when it was first started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timer_stamp: Option<u64>,
}

/// An observation of a machine that changes its [`RunLog`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunUpdate {
    /// fleetd starts the job.
    Launch(Launch),
    /// The latest run that systemd knows; none after a reboot.
    Latest(Option<Run>),
    /// The end of a run that systemd had forgotten, because the next one followed at once, or fleetd was down.
    Ended(Run),
    /// The last line of the run that began at this time.
    LastLine(u64, String),
    /// The timer has this stamp.
    TimerStamp(u64),
}

impl RunLog {
    /// Applies an update. Applying it again changes nothing.
    pub fn apply(&mut self, update: &RunUpdate) {
        match update {
            RunUpdate::Launch(launch) => self.launch = Some(*launch),
            RunUpdate::TimerStamp(time) => self.timer_stamp = Some(*time),
            RunUpdate::LastLine(started, line) => {
                if let Some(run) = self.run_mut(*started) {
                    run.last_line.clone_from(line);
                }
            }
            RunUpdate::Ended(run) => {
                if let Some(known) = self.run_mut(run.started).filter(|it| it.ended.is_none()) {
                    known.clone_from(run);
                    let success = run.ended.filter(|_| run.result == RunResult::Succeeded);
                    self.last_success = self.last_success.max(success);
                }
            }
            RunUpdate::Latest(latest) => {
                // Only the latest run can still be running. `record` puts its true result back.
                self.lose_open_runs();
                if let Some(run) = latest {
                    self.record(run);
                }
            }
        }
    }

    /// Marks the runs without an end as lost.
    pub fn lose_open_runs(&mut self) {
        for run in self.runs.iter_mut().filter(|run| run.ended.is_none()) {
            run.result = RunResult::Lost;
        }
    }

    /// Returns the periods in which to look for the ends of the lost runs that began in this `boot`,
    /// oldest first. Each lasts until the next run.
    pub fn lost_periods(&self, boot: Range<u64>) -> Vec<Range<u64>> {
        let (mut periods, mut end) = (Vec::new(), boot.end);
        for run in &self.runs {
            if run.result == RunResult::Lost && run.started >= boot.start {
                periods.insert(0, run.started..end);
            }
            end = run.started;
        }
        periods
    }

    /// Whether the job has succeeded for this revision of its record, and has not failed since.
    pub fn has_finished(&self, revision: i64) -> bool {
        let launch = self.launch.filter(|launch| launch.revision == revision);
        launch.is_some_and(|launch| self.last_success >= Some(launch.time))
            && self.runs.first().map(|run| run.result) != Some(RunResult::Failed)
    }

    /// Adds a run, or updates the run with the same start time.
    fn record(&mut self, run: &Run) {
        match self.run_mut(run.started) {
            // after `systemctl reset-failed`, systemd reports the same run as a success
            Some(known) if known.ended.is_some() && run.ended <= known.ended => return,
            Some(known) => known.clone_from(run),
            None => self.runs.insert(0, run.clone()),
        }
        self.runs.truncate(MAX_RUNS);
        if run.result == RunResult::Succeeded {
            self.last_success = run.ended;
        }
    }

    fn run_mut(&mut self, started: u64) -> Option<&mut Run> {
        self.runs.iter_mut().find(|run| run.started == started)
    }
}

#[cfg(test)]
mod tests {
    use super::RunResult::{Failed, Lost, Running, Succeeded};
    use super::*;

    fn observe(log: &mut RunLog, started: u64, result: RunResult) {
        log.apply(&RunUpdate::Latest(Some(Run {
            started,
            ended: (result != Running).then_some(started + 1),
            result,
            ..Run::default()
        })));
    }

    fn results(log: &RunLog) -> Vec<RunResult> {
        log.runs.iter().map(|run| run.result).collect()
    }

    #[test]
    fn a_run_keeps_its_result_and_is_lost_without_one() {
        let mut log = RunLog::default();
        for result in [Running, Running, Failed, Succeeded, Running] {
            observe(&mut log, 10, result);
        }
        observe(&mut log, 20, Running);
        observe(&mut log, 30, Running);
        assert_eq!(results(&log), [Running, Lost, Failed]);
        log.apply(&RunUpdate::Latest(None));
        assert_eq!(results(&log), [Lost, Lost, Failed]);
        assert_eq!(log.last_success, None);
        assert_eq!(log.lost_periods(0..99), [20..30, 30..99]);
        assert_eq!(log.lost_periods(31..99), []);
    }

    #[test]
    fn the_last_success_outlasts_its_run() {
        let mut log = RunLog::default();
        observe(&mut log, 1, Succeeded);
        (10..30).for_each(|time| observe(&mut log, time, Failed));
        assert_eq!(results(&log), [Failed; MAX_RUNS]);
        assert_eq!(log.last_success, Some(2));
    }

    #[test]
    fn only_a_success_after_the_launch_finishes_it() {
        let mut log = RunLog::default();
        observe(&mut log, 1, Succeeded);
        log.apply(&RunUpdate::Launch(Launch {
            revision: 7,
            time: 10,
        }));
        assert!(!log.has_finished(7));
        observe(&mut log, 11, Succeeded);
        assert!(log.has_finished(7) && !log.has_finished(8));
        observe(&mut log, 20, Failed);
        assert!(!log.has_finished(7));
    }
}
