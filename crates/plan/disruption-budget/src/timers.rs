//! How long a planner has been waiting.

use std::collections::BTreeMap;
use std::time::Duration;

/// Measures how long each wait has lasted. A timer keeps running as long as every plan asks for it,
/// and starts from zero after a plan that did not. A new leader starts counting again.
#[derive(Debug)]
pub struct Timers<K> {
    earlier: BTreeMap<K, Duration>,
    running: BTreeMap<K, Duration>,
    now: Duration,
    next_limit: Option<Duration>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Timers {
            earlier: BTreeMap::new(),
            running: BTreeMap::new(),
            now: Duration::ZERO,
            next_limit: None,
        }
    }
}

impl<K: Ord> Timers<K> {
    /// Forgets the timers that the previous plan has not asked for.
    pub fn begin_plan(&mut self, now: Duration) {
        self.earlier = std::mem::take(&mut self.running);
        (self.now, self.next_limit) = (now, None);
    }

    /// Starts a timer, or keeps it running. Returns when it started.
    pub fn run(&mut self, key: K) -> Duration {
        let since = self.earlier.get(&key).copied().unwrap_or(self.now);
        self.running.insert(key, since);
        since
    }

    /// Runs a timer, and returns whether it has reached a limit.
    pub fn has_reached(&mut self, key: K, limit: Duration) -> bool {
        self.run(key)
            .checked_add(limit)
            .is_some_and(|end| self.has_come(end))
    }

    /// Whether a time has come. If not, it counts as a limit of this plan.
    pub fn has_come(&mut self, time: Duration) -> bool {
        if time > self.now {
            self.next_limit = Some(self.next_limit.map_or(time, |it| it.min(time)));
        }
        time <= self.now
    }

    /// Sets the timers aside that this plan has asked for so far, and returns them.
    pub fn take_running(&mut self) -> Timers<K> {
        Timers {
            running: std::mem::take(&mut self.running),
            next_limit: self.next_limit.take(),
            ..Timers::default()
        }
    }

    /// Takes timers back that this plan has asked for.
    pub fn keep_running(&mut self, mut taken: Timers<K>) {
        if taken.running.len() > self.running.len() {
            std::mem::swap(&mut self.running, &mut taken.running);
        }
        self.running.extend(taken.running);
        self.next_limit = self.next_limit.into_iter().chain(taken.next_limit).min();
    }

    /// Takes timers of an earlier plan back. They continue if this plan asks for them.
    pub fn resume(&mut self, taken: Timers<K>) {
        self.earlier.extend(taken.running);
    }

    /// When the next timer of this plan reaches its limit.
    pub fn next_limit(&self) -> Option<Duration> {
        self.next_limit
    }
}
