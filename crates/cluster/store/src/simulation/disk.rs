//! A disk that may be slow, or hang. A crash loses the writes in progress, or not.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use testkit::Rng;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::MemoryLog;
use crate::log::Batch;

/// The disk of a member. Clones refer to the same disk.
#[derive(Debug, Clone)]
pub(crate) struct SimulatedDisk {
    pub(crate) log: MemoryLog,
    timing: Arc<Mutex<Timing>>,
    hangs: watch::Sender<bool>,
}

#[derive(Debug)]
struct Timing {
    rng: Rng,
    /// The maximum duration of a write in milliseconds.
    slowest: u64,
}

/// The maximum duration of a write in milliseconds, without a fault.
const NORMAL: u64 = 5;

impl SimulatedDisk {
    pub(super) fn new(log: MemoryLog, rng: Rng) -> Self {
        let slowest = NORMAL;
        Self {
            log,
            timing: Arc::new(Mutex::new(Timing { rng, slowest })),
            hangs: watch::Sender::default(),
        }
    }

    /// Makes writes take up to this many milliseconds; `None` ends the fault.
    pub(super) fn set_slowest(&self, slowest: Option<u64>) {
        let mut timing = self.timing.lock().unwrap_or_else(PoisonError::into_inner);
        timing.slowest = slowest.unwrap_or(NORMAL);
    }

    /// Lets no write end, or lets them continue.
    pub(super) fn set_hanging(&self, hangs: bool) {
        self.hangs.send_replace(hangs);
    }

    /// Writes a batch. It is durable at a random moment before this returns.
    pub(crate) async fn commit(&self, batch: Batch) {
        let (before, after) = self.durations();
        sleep(before).await;
        // cannot fail: `self` has the sender
        _ = self.hangs.subscribe().wait_for(|hangs| !hangs).await;
        self.log.commit(batch);
        sleep(after).await;
    }

    fn durations(&self) -> (Duration, Duration) {
        let mut timing = self.timing.lock().unwrap_or_else(PoisonError::into_inner);
        let Timing { rng, slowest } = &mut *timing;
        let total = rng.range(0..=*slowest);
        let before = rng.range(0..=total);
        (
            Duration::from_millis(before),
            Duration::from_millis(total - before),
        )
    }
}
