//! Whether the store works for this client, judged by the calls that it makes anyway.
//!
//! A *failure* is the latest error of a watch, of lease renewals or of writes. It becomes a
//! *fault*, which [`Etcd::fault`] reports, when it has lasted for `GRACE`. A refused write is a
//! fault at once.

use std::sync::{Arc, Weak};
use std::time::Duration;

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::{Error, Etcd};

/// An interruption counts as a fault after this time. An election takes less.
const GRACE: Duration = Duration::from_secs(10);
/// A denied transaction counts for this time, unless it is repeated.
const DENIAL_LASTS: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Failure {
    /// When the failure becomes a fault.
    counts_from: Instant,
    error: String,
}

/// A transaction for which etcd's user lacks the rights.
#[derive(Clone)]
struct Denial {
    /// The description of the transaction, such as "recording a deployment".
    operation: &'static str,
    failure: Failure,
}

/// The state of something that must keep working: a watch, the renewals of a lease, or writes.
#[derive(Default)]
pub(crate) struct Activity(Mutex<Option<Failure>>);

impl Activity {
    /// Clears the failure. Returns whether there was one.
    pub(crate) fn succeed(&self) -> bool {
        self.0.lock().take().is_some()
    }

    /// Records an error that becomes a fault after `grace`. Further errors replace its text, but
    /// never postpone that time.
    fn fail(&self, error: &Error, grace: Duration) {
        let (mut failure, latest) = (self.0.lock(), Instant::now() + grace);
        *failure = Some(Failure {
            counts_from: failure
                .as_ref()
                .map_or(latest, |known| known.counts_from.min(latest)),
            error: error.describe(),
        });
    }

    fn failure(&self) -> Option<Failure> {
        self.0.lock().clone()
    }
}

#[derive(Default)]
pub(crate) struct Health {
    writes: Activity,
    /// The renewals of all leases. They share one activity, because a lease that cannot be renewed
    /// may expire before its failure becomes a fault.
    pub(crate) renewals: Activity,
    /// One activity for each watch.
    streams: Mutex<Vec<Weak<Activity>>>,
    /// The latest operation that was denied. It is kept apart from `writes`, the result of
    /// [`Etcd::test_write`], because the user may have the right to the tested key but not to
    /// others.
    denied: Mutex<Option<Denial>>,
    /// When the latest test write began. Locked during a test.
    tested: tokio::sync::Mutex<Option<Instant>>,
    suspected: Notify,
}

impl Health {
    /// Adds an activity, which is tracked until it is dropped.
    pub(crate) fn track(&self) -> Arc<Activity> {
        let (activity, mut streams) = (Arc::default(), self.streams.lock());
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&activity));
        activity
    }

    pub(crate) fn note_failure(&self, activity: &Activity, error: &Error) {
        activity.fail(error, GRACE);
        self.suspect();
    }

    /// Remembers that etcd has denied an operation, and forgets it when that operation succeeds.
    pub(crate) fn note_transaction(&self, operation: &'static str, error: Option<&Error>) {
        let mut denied = self.denied.lock();
        match error {
            Some(error) if error.is_denied() => {
                let failure = Failure {
                    counts_from: Instant::now(),
                    error: error.describe(),
                };
                *denied = Some(Denial { operation, failure });
            }
            Some(_) => {}
            None => drop(denied.take_if(|denial| denial.operation == operation)),
        }
    }

    /// Wakes the caller of [`Etcd::suspected`].
    pub(crate) fn suspect(&self) {
        self.suspected.notify_one();
    }

    fn failures(&self) -> Vec<Failure> {
        let mut failures = Vec::from_iter(self.writes.failure());
        failures.extend(self.renewals.failure());
        let denied = self.denied.lock().clone().map(|denial| denial.failure);
        failures.extend(denied.filter(|failure| failure.counts_from.elapsed() < DENIAL_LASTS));
        failures.extend(
            self.streams
                .lock()
                .iter()
                .filter_map(|stream| stream.upgrade()?.failure()),
        );
        failures
    }
}

impl Etcd {
    /// Returns the last error of writes that are refused, or of writes, a watch or a lease that have
    /// failed for longer than an election takes.
    pub fn fault(&self) -> Option<String> {
        let mut failures = self.health.failures().into_iter();
        Some(
            failures
                .find(|failure| failure.counts_from <= Instant::now())?
                .error,
        )
    }

    /// Waits until a call has failed. Returns at once while a failure lasts. For a single caller.
    pub async fn suspected(&self) {
        if self.health.failures().is_empty() {
            self.health.suspected.notified().await;
        }
    }

    /// Tests whether `key` could be written, unless a test began at most `max_age` ago.
    ///
    /// etcd checks the rights and the quota for both branches of a transaction, and commits it to its
    /// log. The comparison never holds, so the revision stays the same and no watch wakes.
    ///
    /// # Errors
    /// The description of the test's error.
    #[boxed::future]
    pub async fn test_write(&self, key: String, max_age: Duration) -> Result<(), String> {
        let (health, asked) = (&self.health, Instant::now());
        let mut tested = health.tested.lock().await;
        if tested.is_none_or(|time| time + max_age <= asked) {
            let began = Instant::now();
            let never = Compare::version(key.clone(), CompareOp::Less, 0);
            let txn = Txn::new()
                .when([never])
                .and_then([TxnOp::put(key, "", None)]);
            match self.txn("testing a write", txn).await {
                Ok(_) => {
                    // A test that passes after a failure suggests that the rights were corrected. A
                    // test that has always passed says nothing about a denial for another key.
                    let has_recovered = health.writes.succeed();
                    if has_recovered {
                        *health.denied.lock() = None;
                    }
                }
                Err(error) if error.is_unreachable() => health.writes.fail(&error, GRACE),
                Err(error) => health.writes.fail(&error, Duration::ZERO),
            }
            *tested = Some(began);
        }
        health
            .writes
            .failure()
            .map_or(Ok(()), |failure| Err(failure.error))
    }
}
