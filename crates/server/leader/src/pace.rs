//! Keeps the leader's plans apart, so that many changes share one.

use std::time::Duration;

use model::operation::Write;

/// The least time between two plans, for each machine of the cluster: 100 ms with 1,000 machines.
/// Both the work of a plan and the number of changes grow with the machines.
const PLAN_INTERVAL_PER_MACHINE: Duration = Duration::from_micros(100);

/// Shorter pauses are skipped, because they are below the resolution of the timer.
const MIN_PLAN_INTERVAL: Duration = Duration::from_millis(2);

/// A step of a deployment writes the states of all its groups. The next step waits this long for each
/// group, so that a large deployment advances in batches, and not with the state of each unit.
const STEP_INTERVAL_PER_GROUP: Duration = Duration::from_millis(1);
const MAX_STEP_INTERVAL: Duration = Duration::from_millis(250);

/// The earliest times of the next plans, by the leader's clock.
#[derive(Default)]
pub(crate) struct Pace {
    schedule: Duration,
    deployments: Duration,
}

impl Pace {
    /// Until when the scheduler's next plan waits; none if it is due.
    pub(crate) fn schedule_waits_until(&self, now: Duration) -> Option<Duration> {
        (now < self.schedule).then_some(self.schedule)
    }

    /// Until when the next look at the deployments waits; none if it is due.
    pub(crate) fn deployments_wait_until(&self, now: Duration) -> Option<Duration> {
        (now < self.deployments).then_some(self.deployments)
    }

    pub(crate) fn schedule_planned(&mut self, now: Duration, machines: usize) {
        let machines = u32::try_from(machines).unwrap_or(u32::MAX);
        self.schedule = after(now, PLAN_INTERVAL_PER_MACHINE * machines);
    }

    pub(crate) fn deployments_planned(&mut self, now: Duration, writes: &[Write]) {
        let groups = writes.iter().filter_map(|write| match write {
            Write::Deployment(step) => Some(step.record.as_ref()?.latest()?.groups.len()),
            _ => None,
        });
        let groups = u32::try_from(groups.max().unwrap_or(0)).unwrap_or(u32::MAX);
        self.deployments = after(now, MAX_STEP_INTERVAL.min(STEP_INTERVAL_PER_GROUP * groups));
    }
}

fn after(now: Duration, pause: Duration) -> Duration {
    if pause < MIN_PLAN_INTERVAL {
        now
    } else {
        now + pause
    }
}
