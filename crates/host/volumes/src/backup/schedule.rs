//! Carries out `VolumeBackup=` and `VolumeVerify=`. The records have the next times, so that these survive
//! a move, and a run that was missed is made up for.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use model::volume::BackupRecord;
use os::command;
use os::program::Run;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use unitfile::UnitName;
use volume_plan::backups::{is_due, reschedule};

use crate::progress::ProgressSender;
use crate::requests::Subject;
use crate::{Volumes, unix_time};

/// The longest pause after a failure, and between two looks at a record.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// The longest single sleep. It is short so that a change of the clock is noticed.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// How long a job waits for its turn. The machine runs one job at a time, but a job that hangs must
/// not block the others.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(60);

const ANALYZE_TIMEOUT: Duration = Duration::from_secs(60);

static TURN: Semaphore = Semaphore::const_new(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Backup,
    Verification,
}

/// When to look again whether a job is due.
enum NextLook {
    /// At this time, in seconds since the Unix epoch, or after [`RETRY_DELAY`] if that is sooner.
    At(u64),
    /// After [`RETRY_DELAY`], because the schedule gives no next time.
    Later,
    /// The job has no schedule.
    Never,
}

impl Job {
    fn schedule(self, subject: &Subject) -> &[String] {
        match self {
            Job::Backup => &subject.options.backup_times,
            Job::Verification => &subject.options.verify_times,
        }
    }
}

impl Volumes {
    /// Keeps one task running for each job of each unit whose volumes this machine holds. A changed
    /// schedule replaces the task.
    pub(crate) async fn back_up_on_time(&self) -> Infallible {
        let (mut changes, mut access) = (self.changes(), self.link.access.subscribe());
        let mut running = BTreeMap::new();
        loop {
            let mut earlier = std::mem::take(&mut running);
            for subject in self.held_subjects() {
                for job in [Job::Backup, Job::Verification] {
                    let key = (subject.unit.clone(), job, job.schedule(&subject).to_vec());
                    let start = || {
                        AbortOnDropHandle::new(os::task::spawn(
                            self.clone().repeat(subject.unit.clone(), job),
                        ))
                    };
                    running
                        .entry(key)
                        .or_insert_with_key(|key| earlier.remove(key).unwrap_or_else(start));
                }
            }
            // this aborts the tasks that were not taken over
            drop(earlier);
            tokio::select! {
                () = changes.next() => {}
                _ = access.changed() => {}
            }
        }
    }

    /// The units whose volumes this machine holds.
    fn held_subjects(&self) -> Vec<Subject> {
        let users = self.link.users.borrow().clone();
        let assigned = users
            .iter()
            .flatten()
            .filter(|user| user.is_assigned)
            .map(|user| &user.version.spec);
        let subjects =
            assigned.filter_map(|spec| Subject::new(&spec.names.record, &spec.requirements));
        subjects.filter(|subject| self.holds(subject)).collect()
    }

    async fn repeat(self, unit: UnitName, job: Job) {
        loop {
            match Box::pin(self.run_if_due(&unit, job)).await {
                Ok(NextLook::At(time)) => sleep_until(time).await,
                Ok(NextLook::Later) => sleep_until(u64::MAX).await,
                Ok(NextLook::Never) => return,
                Err(error) => {
                    tracing::debug!(%unit, %error, "cannot update the record about backups");
                    sleep(MAX_SLEEP).await;
                }
            }
        }
    }

    /// Runs a job if it is due.
    async fn run_if_due(&self, unit: &UnitName, job: Job) -> Result<NextLook> {
        let Some(subject) = self
            .held_subjects()
            .into_iter()
            .find(|subject| subject.unit == *unit)
        else {
            return Ok(NextLook::At((unix_time() + MAX_SLEEP).as_secs()));
        };
        let schedule = job.schedule(&subject);
        let next = next_time(schedule)
            .await
            .map_err(|error| format!("{error:#}"));
        let now = unix_time().as_secs();
        let update = |record: &mut BackupRecord| {
            let state = match job {
                Job::Backup => &mut record.backup,
                // the first verification follows the first backup
                Job::Verification if record.backup.time == 0 => {
                    record.verification = Default::default();
                    return false;
                }
                Job::Verification => &mut record.verification,
            };
            reschedule(state, schedule, &next, now);
            is_due(state, now)
        };
        let must_run = self.update_backup_record(unit, None, update).await?;
        if !must_run {
            if schedule.is_empty() {
                return Ok(NextLook::Never);
            }
            return Ok(next.map_or(NextLook::Later, NextLook::At));
        }
        // after the timeout, the job runs without a turn
        let _turn = timeout(MAX_QUEUE_TIME, TURN.acquire()).await;
        let progress = ProgressSender::default();
        let latest_backup = "";
        let result = match job {
            Job::Backup => self
                .back_up(&subject, &progress)
                .await
                .map(|(_, text)| text),
            Job::Verification => self.verify(unit, latest_backup, &progress).await,
        };
        match result {
            Ok(_) => Ok(NextLook::At(now)),
            Err(error) => {
                tracing::warn!(%unit, ?job, error = format!("{error:#}"), "a job on backups has failed");
                let next = next_time(schedule).await;
                Ok(next.map_or(NextLook::Later, NextLook::At))
            }
        }
    }
}

/// Sleeps until a time of the clock, for up to [`RETRY_DELAY`]. Returns early if the clock is set back.
async fn sleep_until(time: u64) {
    let (started, earliest) = (Instant::now(), unix_time());
    let time = Duration::from_secs(time);
    while started.elapsed() < RETRY_DELAY && (earliest..time).contains(&unix_time()) {
        sleep(time.saturating_sub(unix_time()).min(MAX_SLEEP)).await;
    }
}

/// The next of these calendar times, in seconds since the Unix epoch.
pub(super) async fn next_time(schedule: &[String]) -> Result<u64> {
    let mut times = Vec::new();
    for calendar_time in schedule {
        let mut analyze = command!("systemd-analyze", "calendar", "--", calendar_time);
        let mut analyze = analyze.env("LC_ALL", "C").start()?;
        let ended = analyze.wait(ANALYZE_TIMEOUT).await?;
        ensure!(
            ended.status.success(),
            "{calendar_time:?} is no calendar time of systemd"
        );
        times.extend(next_elapse(&ended.output));
    }
    times.into_iter().min().with_context(|| {
        format!(
            "{:?} has no time in the future; change the schedule",
            schedule.join(", ")
        )
    })
}

/// Parses the next time from the output of `systemd-analyze calendar`. systemd omits the line in
/// UTC if the machine's zone equals UTC, whatever the zone is called.
fn next_elapse(output: &str) -> Option<u64> {
    let value = |label| {
        output
            .lines()
            .find_map(|line| line.trim().strip_prefix(label))
    };
    let mut words = value("(in UTC): ").or(value("Next elapse: "))?.split(' ');
    let (date, time) = (words.nth(1)?, words.next()?);
    let time: jiff::Timestamp = format!("{date}T{time}Z").parse().ok()?;
    time.as_second().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_time_is_read_in_any_time_zone() {
        let utc =
            "Normalized form: *-*-* 03:00:00 UTC\n    Next elapse: Mon 2026-12-28 03:00:00 UTC\n";
        let berlin = "    Next elapse: Mon 2026-12-28 04:00:00 CET\n       (in UTC): Mon 2026-12-28 03:00:00 UTC\n";
        let iceland = "    Next elapse: Mon 2026-12-28 03:00:00 GMT\n";
        assert_eq!(
            [utc, berlin, iceland].map(next_elapse),
            [Some(1_798_426_800); 3]
        );
        assert_eq!(
            next_elapse("Normalized form: 2020-01-01 00:00:00 UTC\n    Next elapse: never\n"),
            None
        );
    }
}
