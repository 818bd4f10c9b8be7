//! Which schedules this machine follows after etcd was restored to an earlier state.
//!
//! An old schedule may order a machine to stop units that are still wanted. So after each rollback,
//! the machine ignores the schedule until a leader has begun a new *epoch* and decided the schedule
//! again.
//!
//! For example, a machine that follows epoch 3 requires epoch 4 after a rollback. Further rollbacks
//! do not raise that number until the machine has followed epoch 4.

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The earliest epoch whose schedule this machine follows.
pub(crate) struct RequiredEpoch {
    /// Number of rollbacks that etcd's client has detected.
    rollbacks: watch::Receiver<u64>,
    /// Notified when [`follow`](Self::follow) may have raised the required epoch.
    followed: watch::Sender<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    required: u64,
    /// The latest epoch whose schedule this machine has followed.
    followed: u64,
    /// The number of rollbacks that `required` takes into account.
    rollbacks: u64,
}

impl RequiredEpoch {
    pub(crate) fn new(rollbacks: watch::Receiver<u64>) -> Self {
        RequiredEpoch {
            rollbacks,
            followed: watch::Sender::new(()),
            state: Mutex::default(),
        }
    }

    /// Returns the required epoch.
    pub(crate) fn get(&self) -> u64 {
        self.current_state().required
    }

    /// Whether the schedule of the required epoch has not arrived yet.
    pub(crate) fn is_awaited(&self) -> bool {
        let state = self.current_state();
        state.required > state.followed
    }

    /// Records that the machine follows the schedule of `epoch`, and none of an earlier one.
    pub(crate) fn follow(&self, epoch: u64) {
        {
            let mut state = self.current_state();
            state.required = state.required.max(epoch);
            state.followed = state.followed.max(epoch);
        }
        self.followed.send_replace(());
    }

    /// Waits until a later epoch than `epoch` is required.
    pub(crate) async fn wait_until_after(&self, epoch: u64) {
        let (mut rollbacks, mut followed) = (self.rollbacks.clone(), self.followed.subscribe());
        // a rollback that was not handled yet must not be missed
        rollbacks.mark_unchanged();
        while self.get() <= epoch {
            // the senders live as long as the registry: neither call fails
            tokio::select! {
                _ = rollbacks.changed() => {}
                _ = followed.changed() => {}
            }
        }
    }

    /// Returns the state after taking new rollbacks into account.
    fn current_state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let rollbacks = *self.rollbacks.borrow();
        if rollbacks > state.rollbacks {
            state.rollbacks = rollbacks;
            state.required = state.required.max(state.followed.saturating_add(1));
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rollback_requires_a_new_epoch() {
        let rollbacks = watch::Sender::new(0);
        let epoch = RequiredEpoch::new(rollbacks.subscribe());
        assert_eq!((epoch.get(), epoch.is_awaited()), (0, false));
        // several answers may reveal the same rollback
        rollbacks.send_replace(1);
        assert_eq!((epoch.get(), epoch.is_awaited()), (1, true));
        rollbacks.send_replace(2);
        assert_eq!(epoch.get(), 1);
        epoch.follow(1);
        assert!(!epoch.is_awaited());
        rollbacks.send_replace(3);
        assert_eq!((epoch.get(), epoch.is_awaited()), (2, true));
        epoch.follow(7);
        assert_eq!(epoch.get(), 7, "other machines have seen more rollbacks");
    }

    #[tokio::test]
    async fn waiting_ends_with_a_rollback() {
        let rollbacks = watch::Sender::new(0);
        let epoch = RequiredEpoch::new(rollbacks.subscribe());
        tokio::join!(epoch.wait_until_after(0), async {
            rollbacks.send_replace(1);
        });
        assert_eq!(epoch.get(), 1);
    }
}
