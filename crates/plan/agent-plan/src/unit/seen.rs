//! The status that systemd last reported for a unit.

use std::time::Duration;

use model::{ActiveState, Status};

/// The status of a unit, as far as it is known.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) status: Option<Status>,
    /// The Unix time since which the unit has this active state.
    pub(crate) since: Option<Duration>,
    /// Whether the status is older than the latest start.
    pub(crate) predates_start: bool,
}

impl Seen {
    /// Takes a new status. `since` is when systemd says that its state began.
    pub(crate) fn update(&mut self, status: Status, since: Option<Duration>, unix_now: Duration) {
        // ignore a time that differs only because the agent saw the change a little later; it is
        // not worth another write
        let is_news = |time: &Duration| {
            let known = self.since;
            known.is_none_or(|known| *time > known + Duration::from_secs(1))
        };
        let known = since.filter(is_news).or(self.since);
        // A changed state begins now. So does a first status that is up and has no known time.
        self.since = match self.state() {
            Some(previous) if previous == status.active_state() => known,
            None if known.is_some() || !status.is_up() => known,
            _ => Some(unix_now),
        };
        // a start can be over before any other state of the unit was read
        self.since = self.since.or(self.predates_start.then_some(unix_now));
        self.status = Some(status);
        self.predates_start = false;
    }

    pub(crate) fn state(&self) -> Option<ActiveState> {
        self.status.as_ref().map(Status::active_state)
    }

    /// Returns the state, unless a start may have changed it since.
    pub(crate) fn current_state(&self) -> Option<ActiveState> {
        self.state().filter(|_| !self.predates_start)
    }

    /// Whether systemd has a start in its queue or in progress.
    pub(crate) fn is_starting(&self) -> bool {
        self.predates_start || self.status.as_ref().is_some_and(|status| status.starting)
    }

    /// Whether the unit is a timer that has no next time at present.
    pub(crate) fn has_elapsed(&self) -> bool {
        !self.predates_start && self.status.as_ref().is_some_and(Status::has_elapsed)
    }

    /// Whether the unit is known to be active, starting or stopping.
    pub(crate) fn is_up(&self) -> bool {
        self.predates_start || self.status.as_ref().is_some_and(Status::is_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_that_fails_before_the_first_reading_has_a_time() {
        let failed = || Status {
            load: "loaded".to_owned(),
            active: "failed".to_owned(),
            sub: "failed".to_owned(),
            starting: false,
            stopping: false,
        };
        let (mut seen, now) = (Seen::default(), Duration::from_secs(100));
        seen.update(failed(), None, now);
        assert_eq!(seen.since, None, "it may have failed long ago");
        seen.predates_start = true;
        seen.update(failed(), None, now);
        assert_eq!(seen.since, Some(now));
    }
}
