//! When a backup, a verification or a check is due. Times are seconds since the Unix epoch.

use std::time::Duration;

use model::condition::Condition;
use model::volume::BackupJob;

/// Updates the time of a job. `next` is the next time in the unit's `schedule`, or why there is none.
///
/// A missed time stays until the job succeeds. A time in the future is always recomputed, because
/// it may come from a clock that was ahead.
pub fn reschedule(job: &mut BackupJob, schedule: &[String], next: &Result<u64, String>, now: u64) {
    let is_missed = (1..=now).contains(&job.due);
    match next {
        _ if schedule.is_empty() => job.due = 0,
        _ if is_missed => {}
        Ok(next) => job.due = *next,
        Err(problem) => (job.due, job.problem) = (0, problem.clone()),
    }
    job.schedule = schedule.to_vec();
}

/// Whether a job with a schedule must run: its time has come, or its latest attempt has failed.
pub fn is_due(job: &BackupJob, now: u64) -> bool {
    job.due > 0 && (job.due <= now || !job.problem.is_empty())
}

/// For how long the result of a check of a backup stands while nothing changes. A failed check is
/// repeated sooner, and less often the longer the failure lasts.
pub fn check_interval(result: &Condition, now: u64) -> Duration {
    Duration::from_secs(if result.is_true() {
        3600
    } else {
        now.saturating_sub(result.since).clamp(30, 600)
    })
}
