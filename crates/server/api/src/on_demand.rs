//! State that exists only while requests need it, so that it costs nothing at rest.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Interval between checks for users. An unused value ends after one to two intervals.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A value that the first request creates, and that later ones share.
pub(super) struct OnDemand<T> {
    slot: Arc<Mutex<Slot<T>>>,
    closing: CancellationToken,
}

struct Slot<T> {
    value: Weak<T>,
    was_asked: bool,
}

impl<T: Send + Sync + 'static> OnDemand<T> {
    /// Once `closing` is cancelled, the value ends with its last user.
    pub(super) fn new(closing: &CancellationToken) -> Arc<Self> {
        let slot = Slot {
            value: Weak::new(),
            was_asked: false,
        };
        Arc::new(OnDemand {
            slot: Arc::new(Mutex::new(slot)),
            closing: closing.clone(),
        })
    }

    /// Returns the value, and creates it if it does not exist.
    pub(super) fn get(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut slot = self.slot.lock();
        slot.was_asked = true;
        slot.value.upgrade().unwrap_or_else(|| {
            let value = Arc::new(create());
            slot.value = Arc::downgrade(&value);
            let keep = keep_while_used(Arc::clone(&value), Arc::clone(&self.slot));
            os::task::spawn(self.closing.clone().run_until_cancelled_owned(keep));
            value
        })
    }
}

async fn keep_while_used<T>(value: Arc<T>, slot: Arc<Mutex<Slot<T>>>) {
    while std::mem::take(&mut slot.lock().was_asked) || Arc::strong_count(&value) > 1 {
        sleep(IDLE_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn value_lasts_while_it_is_held_or_asked_for() {
        let shared = OnDemand::new(&CancellationToken::new());
        let held = shared.get(|| "first");
        sleep(IDLE_CHECK_INTERVAL * 3).await;
        drop(held);
        for _ in 0..5 {
            assert_eq!(*shared.get(|| "second"), "first");
            sleep(IDLE_CHECK_INTERVAL / 2).await;
        }
        sleep(IDLE_CHECK_INTERVAL * 2).await;
        assert_eq!(*shared.get(|| "second"), "second");
    }
}
