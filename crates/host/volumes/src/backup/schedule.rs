//! Makes the backups of `VolumeBackup=` on time. The records have the next time, so that it survives a
//! move, and a backup that was missed is made up for.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use model::volume::{Access, BackupRecord};
use tokio::process::Command;
use tokio::time::sleep;
use unitfile::UnitName;

use crate::requests::{Progress, Subject};
use crate::{Volumes, unix_time};

/// The pause after a failed backup, in seconds.
const RETRY_DELAY: u64 = 600;

/// The clock may be set, so no sleep is longer.
const MAX_SLEEP: u64 = 60;

impl Volumes {
    /// Makes one backup at a time.
    pub(crate) async fn back_up_on_time(&self) -> Infallible {
        let (mut changes, mut access) = (self.changes(), self.link.access.subscribe());
        // the calendar times of each unit, and when to look at it next
        let mut times: BTreeMap<UnitName, (Vec<String>, u64)> = BTreeMap::new();
        loop {
            let subjects = self.scheduled_subjects();
            times.retain(|unit, it| {
                subjects
                    .iter()
                    .any(|s| s.unit == *unit && s.options.backup_times == it.0)
            });
            for subject in &subjects {
                if times
                    .get(&subject.unit)
                    .is_none_or(|it| it.1 <= unix_time().as_secs())
                {
                    let next = self.back_up_if_due(subject).await.unwrap_or_else(|error| {
                        tracing::warn!(unit = %subject.unit, error = format!("{error:#}"), "a backup has failed");
                        unix_time().as_secs() + if error.is::<records::Error>() { MAX_SLEEP } else { RETRY_DELAY }
                    });
                    times.insert(
                        subject.unit.clone(),
                        (subject.options.backup_times.clone(), next),
                    );
                }
            }
            let waits = times
                .values()
                .map(|it| it.1.saturating_sub(unix_time().as_secs()));
            tokio::select! {
                () = changes.next() => {}
                _ = access.changed() => {}
                () = sleep(Duration::from_secs(waits.fold(MAX_SLEEP, u64::min))) => {}
            }
        }
    }

    /// The units with calendar times whose volumes this machine holds.
    fn scheduled_subjects(&self) -> Vec<Subject> {
        let (users, access) = (
            self.link.users.borrow().clone(),
            self.link.access.borrow().clone(),
        );
        let assigned = users
            .iter()
            .flatten()
            .filter(|it| it.is_assigned)
            .map(|it| &it.version.spec);
        let subjects = assigned.filter_map(|it| Subject::new(&it.names.record, &it.requirements));
        let is_held = |it: &Subject| {
            it.names()
                .all(|name| access.get(&name) == Some(&Access::Granted))
        };
        subjects
            .filter(|it| !it.options.backup_times.is_empty() && is_held(it))
            .collect()
    }

    /// Returns when to look again.
    async fn back_up_if_due(&self, subject: &Subject) -> Result<u64> {
        let (unit, schedule) = (&subject.unit, &subject.options.backup_times);
        let mut record = self.registry.backup_record(unit).await?;
        if record.schedule != *schedule {
            record = match next_time(schedule).await {
                Ok(due) => BackupRecord {
                    due,
                    schedule: schedule.clone(),
                    problem: String::new(),
                    ..record
                },
                Err(error) => BackupRecord {
                    due: 0,
                    schedule: Vec::new(),
                    problem: error.to_string(),
                    ..record
                },
            };
            self.membership()?
                .put_backup_record(unit, &record, None)
                .await?;
        } else if record.due > 0 && record.due <= unix_time().as_secs() {
            self.back_up(subject, &Progress::default()).await?;
            record = self.registry.backup_record(unit).await?;
        }
        let now = unix_time().as_secs();
        Ok(if record.due > now {
            record.due
        } else {
            now + RETRY_DELAY
        })
    }
}

/// The next of these calendar times, in seconds since the Unix epoch; 0 if there is none.
pub(super) async fn next_time(schedule: &[String]) -> Result<u64> {
    let mut times = Vec::new();
    for calendar_time in schedule {
        let mut analyze = Command::new("systemd-analyze");
        let output = analyze
            .args(["calendar", "--", calendar_time])
            .env("LC_ALL", "C")
            .output()
            .await;
        let output = output.context("cannot run systemd-analyze")?;
        anyhow::ensure!(
            output.status.success(),
            "VolumeBackup={calendar_time} is no calendar time of systemd"
        );
        times.extend(next_elapse(&String::from_utf8_lossy(&output.stdout)));
    }
    Ok(times.into_iter().min().unwrap_or(0))
}

fn next_elapse(output: &str) -> Option<u64> {
    let lines = output.lines().skip_while(|it| !it.contains("Next elapse"));
    let mut words = lines
        .filter_map(|it| it.strip_suffix(" UTC"))
        .next()?
        .rsplit(' ');
    let (time, date) = (words.next()?, words.next()?);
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
        assert_eq!([utc, berlin].map(next_elapse), [Some(1_798_426_800); 2]);
        assert_eq!(
            next_elapse("Normalized form: 2020-01-01 00:00:00 UTC\n    Next elapse: never\n"),
            None
        );
    }
}
