//! How long a running job may continue before it is replaced or moved: `WaitForJobSec=`.

use std::time::Duration;

use unitfile::{UnitFile, UnitName};

use super::option_names::WAIT_FOR_JOB;
use super::section::Section;
use crate::ActiveState;
use crate::run::is_enabled;
use crate::time_span::parse_time_span;

/// The default of `WaitForJobSec=`.
pub const DEFAULT_JOB_WAIT: Duration = Duration::from_secs(3600);

/// Whether a unit with this file is a job, which ends by itself.
pub(super) fn is_job(file: &UnitFile) -> bool {
    file.values("Service", "Type").last() == Some("oneshot")
}

/// How long a job may run on before it is replaced or moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobWait {
    /// The value of `WaitForJobSec=`.
    pub limit: Duration,
    is_oneshot: bool,
}

impl JobWait {
    /// Reads a unit file; none if the unit is no job. An invalid limit is ignored.
    ///
    /// A service that a timer has started is a job without `Type=oneshot`, too, unless its file says
    /// that it keeps running.
    pub fn from_unit_file(unit: &UnitName, file: &UnitFile, by_timer: bool) -> Option<JobWait> {
        let is_oneshot = is_job(file);
        if !is_oneshot && (!by_timer || keeps_running(file)) {
            return None;
        }
        let section = Section {
            file,
            unit: Some(unit),
        };
        let value = section.last_value(WAIT_FOR_JOB);
        let seconds = value.and_then(|text| parse_time_span(&text));
        let limit = seconds.map_or(DEFAULT_JOB_WAIT, Duration::from_secs);
        Some(JobWait { limit, is_oneshot })
    }

    /// Whether the job runs in this state.
    pub fn is_running(self, state: ActiveState) -> bool {
        state == ActiveState::Activating || (state == ActiveState::Active && !self.is_oneshot)
    }
}

fn keeps_running(file: &UnitFile) -> bool {
    let value = |option| file.values("Service", option).last().unwrap_or_default();
    !matches!(value("Type"), "" | "simple" | "exec" | "idle")
        || value("Restart") == "always"
        || is_enabled(file, "Service", "RemainAfterExit")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn name() -> UnitName {
        UnitName::parse("backup.service").unwrap()
    }

    #[test]
    fn active_service_of_a_timer_is_a_running_job_unless_it_keeps_running() {
        for (option, is_running) in [
            ("Type=exec", true),
            ("Restart=on-failure", true),
            ("Restart=always", false),
            ("Type=notify", false),
            ("RemainAfterExit=yes", false),
            ("Type=oneshot\nRemainAfterExit=yes", false),
        ] {
            let file = UnitFile::parse(format!("[Service]\n{option}\n").as_bytes()).unwrap();
            let wait = JobWait::from_unit_file(&name(), &file, true);
            let runs = wait.is_some_and(|wait| wait.is_running(ActiveState::Active));
            assert_eq!(runs, is_running, "{option}");
        }
    }

    #[test]
    fn only_jobs_are_waited_for() {
        let wait = |text: &str| {
            let file = UnitFile::parse(text.as_bytes()).unwrap();
            JobWait::from_unit_file(&name(), &file, false).map(|wait| wait.limit)
        };
        assert_eq!(wait("[Service]\nExecStart=/bin/true\n"), None);
        let job = "[Service]\nType=oneshot\nExecStart=/bin/true\n";
        assert_eq!(wait(job), Some(DEFAULT_JOB_WAIT));
        let limited = format!("{job}[X-Fleet]\nWaitForJobSec=5min\n");
        assert_eq!(wait(&limited), Some(Duration::from_secs(300)));
    }
}
