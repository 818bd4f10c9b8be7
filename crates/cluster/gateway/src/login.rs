//! What one login may use of this machine.
//!
//! The rate limit is a budget of time. Each request and each byte moves `spent_until` forward, and
//! requests are refused while that is `BURST` or more ahead of the clock. An idle login can
//! therefore send about 100 small requests at once, and about 20 per second after that.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::limits::MAX_WATCHES;

const MAX_CONNECTIONS: usize = 64;
/// Maximum size of the events that the clients have not read.
const MAX_UNREAD_BYTES: usize = 4 << 20;

/// What a request takes of the budget: 20 fit into a second.
const REQUEST_COST: Duration = Duration::from_millis(50);
/// What a byte of a request or response takes: 100,000 fit into a second.
const BYTE_COST: Duration = Duration::from_micros(10);
/// How much of the budget may be spent in advance.
const BURST: Duration = Duration::from_secs(5);

/// Maximum time for a write to wait for earlier ones.
const WRITE_WAIT: Duration = Duration::from_secs(10);

/// A login, with the limits that all its clients on this machine share.
#[derive(Debug)]
pub struct Login {
    pub(crate) keyspace: Keyspace,
    /// The time up to which the budget is spent.
    spent_until: Mutex<Instant>,
    connections: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    unread_bytes: Arc<Semaphore>,
    writes: Semaphore,
}

impl Login {
    pub(crate) fn new(name: &str) -> Self {
        Login {
            keyspace: Keyspace::new(name),
            spent_until: Mutex::new(Instant::now()),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            watches: Arc::new(Semaphore::new(MAX_WATCHES)),
            unread_bytes: Arc::new(Semaphore::new(MAX_UNREAD_BYTES)),
            writes: Semaphore::new(1),
        }
    }

    /// Counts a connection that stays open. `None` if the login has too many.
    pub fn keep_connection(&self) -> Option<OwnedSemaphorePermit> {
        self.connections.clone().try_acquire_owned().ok()
    }

    pub(crate) fn admit_request(&self) -> Result<(), Error> {
        if *self.spent_until.lock() >= Instant::now() + BURST {
            return Err(Error::TooManyRequests);
        }
        self.spend(REQUEST_COST);
        Ok(())
    }

    /// Counts bytes that were received or sent. They delay later requests.
    pub(crate) fn count_bytes(&self, bytes: usize) {
        self.spend(BYTE_COST * u32::try_from(bytes).unwrap_or(u32::MAX));
    }

    pub(crate) fn admit_watch(&self) -> Result<OwnedSemaphorePermit, Error> {
        let permit = self.watches.clone().try_acquire_owned();
        permit.map_err(|_| Error::TooManyWatches)
    }

    /// Counts events until the client reads them. `None` if too many are unread.
    pub(crate) fn hold_events(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        self.unread_bytes.clone().try_acquire_many_owned(bytes).ok()
    }

    /// Waits for earlier writes, so that each one is checked against what they have left.
    pub(crate) async fn turn_to_write(&self) -> Result<SemaphorePermit<'_>, Error> {
        let turn = timeout(WRITE_WAIT, self.writes.acquire()).await;
        turn.ok().and_then(Result::ok).ok_or(Error::Unavailable)
    }

    fn spend(&self, cost: Duration) {
        let mut spent_until = self.spent_until.lock();
        *spent_until = Instant::now().max(*spent_until) + cost;
    }
}
