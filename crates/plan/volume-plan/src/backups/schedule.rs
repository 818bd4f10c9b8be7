//! When a backup or a verification is due. Times are seconds since the Unix epoch.

use model::volume::BackupJob;

/// Updates the time of a job. `next` is the next time in the unit's `schedule`, or why there is none.
///
/// A time that was missed stays until the job succeeds. A time that a fast clock has computed gives
/// way to the earlier one.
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
