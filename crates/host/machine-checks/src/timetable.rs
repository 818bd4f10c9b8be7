//! When each subject is checked next.
//!
//! A subject is one thing to check, such as a program, an account or a port.
//!
//! A *need* is a subject that a unit expects on its machine, such as a program. A *site* is an
//! instance to which the front sends requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::condition::{Condition, Subject};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The time between two checks of a subject. With many subjects, a machine makes one check a second.
pub(crate) const INTERVAL: Duration = Duration::from_secs(30);
const TIME_PER_SUBJECT: Duration = Duration::from_secs(1);

/// The time between two checks that must start a transient service, because fleetd's sandbox hides
/// their path.
const LONG_INTERVAL: Duration = Duration::from_secs(600);

/// A port that does not answer is tried again soon, as its program may be starting. Each pause doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// The longest such pause for a site. Its routes and the health of the front follow the result.
const MAX_SITE_PAUSE: Duration = Duration::from_secs(4);

/// A new site without a health check is watched closely while its update may still be rolled back.
const NEW_SITE_PAUSE: Duration = Duration::from_secs(2);
const NEW_SITE_TIME: Duration = Duration::from_secs(60);

/// How long the result of an operator's request stays, even if the leader does not list its subject.
pub(crate) const KEEP_REQUESTED: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Timetable(BTreeMap<Subject, Entry>);

struct Entry {
    added: Instant,
    due: Instant,
    /// How many checks in a row have failed.
    failures: u32,
    /// When the check began that has given the present result.
    checked: Option<Instant>,
    /// Until when the entry stays even if the leader does not list its subject.
    keep_until: Instant,
    /// Admits one check at a time, so that a hanging file system blocks one thread at most.
    turn: Arc<Semaphore>,
}

impl Entry {
    /// The time from a result to the next check. `interval` is the regular time.
    fn pause_after(&self, subject: &Subject, result: &Condition, interval: Duration) -> Duration {
        if crate::needs::starts_service(subject) {
            return LONG_INTERVAL;
        }
        if result.is_false() && !subject.is_need() {
            let is_site = matches!(subject, Subject::Site(_));
            let longest = if is_site { MAX_SITE_PAUSE } else { interval };
            // 0.5 s, 1 s, 2 s and so on; the limit of the exponent only prevents an overflow
            return longest.min(FIRST_PAUSE * (1 << self.failures.min(16)));
        }
        let lacks_health_check = matches!(subject, Subject::Site(site) if site.request.is_none());
        if lacks_health_check && self.added.elapsed() < NEW_SITE_TIME {
            return NEW_SITE_PAUSE;
        }
        interval
    }
}

impl Timetable {
    /// Adds subjects that are about to be checked. Skips the kinds that other components check,
    /// such as the store and backups.
    pub(crate) fn add(&mut self, subjects: &BTreeSet<Subject>, keep_until: Instant) {
        let is_foreign = |subject: &Subject| {
            matches!(
                subject,
                Subject::Store
                    | Subject::StoreDisk
                    | Subject::StoreFile
                    | Subject::Configuration
                    | Subject::Engine
                    | Subject::Connections
                    | Subject::Backup(_)
                    | Subject::Helper(_)
            )
        };
        for subject in subjects.iter().filter(|subject| !is_foreign(subject)) {
            let entry = self.0.entry(subject.clone()).or_insert_with(|| Entry {
                added: Instant::now(),
                due: Instant::now() + INTERVAL,
                failures: 0,
                checked: None,
                keep_until,
                turn: Arc::new(Semaphore::new(1)),
            });
            entry.keep_until = entry.keep_until.max(keep_until);
        }
    }

    pub(crate) fn remove_unwanted(&mut self, is_listed: impl Fn(&Subject) -> bool) -> Vec<Subject> {
        let (now, mut removed) = (Instant::now(), Vec::new());
        self.0.retain(|subject, entry| {
            let is_wanted = is_listed(subject) || now < entry.keep_until;
            if !is_wanted {
                removed.push(subject.clone());
            }
            is_wanted
        });
        removed
    }

    pub(crate) fn next_due(&self) -> Instant {
        self.0
            .values()
            .map(|entry| entry.due)
            .min()
            .unwrap_or(Instant::now() + LONG_INTERVAL)
    }

    /// Returns the subjects that are due, and those that would wake the machine again in a moment.
    pub(crate) fn take_due(&mut self) -> BTreeSet<Subject> {
        let (now, mut due) = (Instant::now(), BTreeSet::new());
        for (subject, entry) in self
            .0
            .iter_mut()
            .filter(|(_, entry)| entry.due <= now + FIRST_PAUSE / 2)
        {
            entry.due = now + INTERVAL;
            due.insert(subject.clone());
        }
        due
    }

    pub(crate) fn turn(&self, subject: &Subject) -> Option<Arc<Semaphore>> {
        Some(self.0.get(subject)?.turn.clone())
    }

    /// Schedules the next check. Returns false if the result is no longer wanted, or a later check has
    /// overtaken it.
    pub(crate) fn note_result(
        &mut self,
        subject: &Subject,
        result: &Condition,
        began: Instant,
    ) -> bool {
        let interval =
            INTERVAL.max(TIME_PER_SUBJECT * u32::try_from(self.0.len()).unwrap_or(u32::MAX));
        let Some(entry) = self.0.get_mut(subject) else {
            return false;
        };
        let is_overtaken = entry.checked.is_some_and(|latest| latest > began);
        if is_overtaken {
            return false;
        }
        let pause = entry.pause_after(subject, result, interval);
        entry.failures = if result.is_false() {
            entry.failures.saturating_add(1)
        } else {
            0
        };
        (entry.checked, entry.due) = (Some(began), Instant::now() + pause);
        true
    }
}
