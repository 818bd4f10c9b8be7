//! Decides whether the host has room for another story.
//!
//! Stories depend on the product's time limits, such as a lease of five seconds. With a fixed number
//! of stories at once, a slow host would fail them. Here it only runs fewer.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result};

/// The time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);

/// The load is judged by this many intervals, all of them after the latest start. A story's boot has
/// then begun to show.
const WINDOW: usize = 8;

/// The percentage of processor time that must have been free.
const FREE_PERCENT: u64 = 12;

/// The ticks of all processors since the boot.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    free: u64,
    total: u64,
}

impl Sample {
    pub(super) fn read() -> Result<Sample> {
        Sample::parse(&std::fs::read_to_string("/proc/stat")?).context("cannot read /proc/stat")
    }

    /// Only idle time is free: backups run at a low priority, and a wait for the disk stalls stores.
    fn parse(statistics: &str) -> Option<Sample> {
        let fields = statistics.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let [_user, _nice, _system, idle, ..] = ticks[..] else {
            return None;
        };
        Some(Sample {
            free: idle,
            total: ticks.iter().sum(),
        })
    }
}

/// The latest samples since a story has started.
#[derive(Default)]
pub(super) struct Load(VecDeque<Sample>);

impl Load {
    pub(super) fn add(&mut self, sample: Sample) {
        if self.0.len() > WINDOW {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    pub(super) fn has_room(&self) -> bool {
        let window = self.0.front().zip(self.0.get(WINDOW));
        window.is_some_and(|(first, last)| {
            let free = last.free.saturating_sub(first.free);
            free * 100 >= last.total.saturating_sub(first.total) * FREE_PERCENT
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether there is room after intervals with these ticks: user, nice, idle, iowait.
    fn has_room(intervals: usize, ticks: [usize; 4]) -> bool {
        let mut load = Load::default();
        for count in 0..=intervals {
            let [user, nice, idle, iowait] = ticks.map(|it| it * count);
            let line = format!("cpu  {user} {nice} 0 {idle} {iowait} 0 0 0 0 0\ncpu0 1 2");
            Sample::parse(&line).into_iter().for_each(|it| load.add(it));
        }
        load.has_room()
    }

    #[test]
    fn a_story_starts_only_after_a_whole_window_with_free_processors() {
        assert!(has_room(WINDOW, [10, 0, 10, 0]));
        assert!(has_room(3 * WINDOW, [10, 0, 10, 0]));
        assert!(!has_room(WINDOW, [10, 10, 0, 0]));
        assert!(!has_room(WINDOW - 1, [0, 0, 20, 0]));
        assert!(!has_room(WINDOW, [19, 0, 1, 0]));
        assert!(!has_room(WINDOW, [2, 0, 0, 18]));
    }
}
