//! A simulated TCP connection between a machine and the store.

use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The direction of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Request,
    Response,
}

/// A connection. Clones refer to the same connection.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    broken: CancellationToken,
    last_arrivals: Arc<Mutex<LastArrivals>>,
    /// Ends the task that waits for the end of the connection when the last clone is dropped.
    _monitor: Arc<DropGuard>,
}

/// When the last message of each direction arrives: messages do not overtake each other.
#[derive(Debug)]
struct LastArrivals {
    request: Instant,
    response: Instant,
}

impl Connection {
    /// Opens a connection that breaks when `end` completes.
    pub(crate) fn open(end: impl Future<Output = ()> + Send + 'static) -> Connection {
        let broken = CancellationToken::new();
        let unused = CancellationToken::new();
        let monitor = unused.clone().drop_guard();
        let break_connection = broken.clone();
        tokio::spawn(async move {
            if unused.run_until_cancelled(end).await.is_some() {
                break_connection.cancel();
            }
        });
        let now = Instant::now();
        Connection {
            broken,
            last_arrivals: Arc::new(Mutex::new(LastArrivals {
                request: now,
                response: now,
            })),
            _monitor: Arc::new(monitor),
        }
    }

    /// Whether the connection can be used.
    pub(crate) fn is_open(&self) -> bool {
        !self.broken.is_cancelled()
    }

    /// Breaks the connection.
    pub(crate) fn reset(&self) {
        self.broken.cancel();
    }

    /// Fails if the connection is broken.
    pub(crate) fn check_open(&self) -> io::Result<()> {
        if self.is_open() {
            Ok(())
        } else {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }

    /// Runs `work`, and fails as soon as the connection breaks.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let output = self.broken.run_until_cancelled(work).await;
        output.ok_or_else(|| io::ErrorKind::ConnectionReset.into())
    }

    /// The arrival time of a message that takes until `earliest`, but does not overtake others.
    pub(crate) fn arrival_time(&self, direction: Direction, earliest: Instant) -> Instant {
        let mut last_arrivals = self
            .last_arrivals
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let last = match direction {
            Direction::Request => &mut last_arrivals.request,
            Direction::Response => &mut last_arrivals.response,
        };
        *last = earliest.max(*last);
        *last
    }
}
