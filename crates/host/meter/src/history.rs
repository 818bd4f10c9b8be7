//! The samples of the last hours, in bounded memory.

use std::collections::{BTreeMap, VecDeque};

use api_types::v2::Sample;

/// How many seconds a sample is kept.
const MAX_AGE: u64 = 4 * 3600;
/// Samples in a series, even if the clock stands still.
const MAX_SAMPLES: usize = (MAX_AGE / crate::RECORD_INTERVAL.as_secs()) as usize;
/// With 6 KiB for each series, a history has at most 3 MiB.
const MAX_SERIES: usize = 500;

/// A series of samples for each name. A series outlasts its unit, which may start again.
#[derive(Default)]
pub(crate) struct History<T>(BTreeMap<String, VecDeque<Sample<T>>>);

impl<T: Copy> History<T> {
    /// Adds the values of one moment, and drops old samples.
    pub(crate) fn add<'a>(&mut self, time: u64, values: impl IntoIterator<Item = (&'a str, T)>) {
        // samples lie in the future after the clock was set back
        let kept = time.saturating_sub(MAX_AGE)..time;
        self.0.retain(|_, series| {
            series.retain(|sample| kept.contains(&sample.time));
            !series.is_empty()
        });
        let mut new = Vec::new();
        for (name, value) in values {
            let sample = Sample { time, value };
            let Some(series) = self.0.get_mut(name) else {
                new.push((name.to_owned(), VecDeque::from([sample])));
                continue;
            };
            if series.len() == MAX_SAMPLES {
                series.pop_front();
            }
            series.push_back(sample);
        }
        // what is running takes the place of what has ended
        if self.0.len() + new.len() > MAX_SERIES {
            let is_running = |series: &VecDeque<Sample<T>>| series.iter().any(|it| it.time == time);
            self.0.retain(|_, series| is_running(series));
        }
        new.truncate(MAX_SERIES - self.0.len());
        self.0.extend(new);
    }

    /// Returns a series, oldest first.
    pub(crate) fn get(&self, name: &str) -> Vec<Sample<T>> {
        self.0.get(name).into_iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(history: &History<u8>, name: &str) -> Vec<u64> {
        history.get(name).iter().map(|it| it.time).collect()
    }

    #[test]
    fn samples_expire_and_follow_a_clock_that_is_set_back() {
        let mut history = History::default();
        history.add(60, [("web", 1), ("job", 1)]);
        history.add(120, [("web", 1)]);
        history.add(180, [("web", 1)]);
        assert_eq!(times(&history, "job"), [60]);
        history.add(150, [("web", 1)]);
        assert_eq!(times(&history, "web"), [60, 120, 150]);
        history.add(MAX_AGE + 130, [("web", 1)]);
        assert_eq!(times(&history, "web"), [150, MAX_AGE + 130]);
        assert_eq!(history.0.len(), 1);
    }

    #[test]
    fn the_size_is_bounded_and_running_units_keep_their_series() {
        let mut history = History::default();
        for time in 1..=300 {
            let jobs = Vec::from_iter((0..600).map(|number| format!("job@{time}-{number}")));
            let values = jobs.iter().map(|name| (name.as_str(), 1));
            history.add(time, [("web", 1)].into_iter().chain(values));
            assert_eq!(history.0.len(), MAX_SERIES);
        }
        assert_eq!(times(&history, "web"), Vec::from_iter(61..=300));
        assert_eq!(times(&history, "job@300-0"), [300]);
        assert_eq!(size_of::<Sample<api_types::v2::Figures>>(), 24);
    }
}
