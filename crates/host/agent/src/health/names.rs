//! Runs the checks of `NameCheck=`, beside the health check of their unit.
//!
//! A DNS name with a check leads only to the instances that pass it, such as a database's primary.

use std::time::Duration;

use agent_plan::UnitEvent;
use model::requirements::Probe;
use tokio::time::{Instant, sleep};

use super::CheckJob;
use super::command::CommandRunner;
use super::network::Connector;

/// The time between two checks. It is short, because the clients of a database cannot write until
/// the name leads to the new primary.
const PAUSE: Duration = Duration::from_millis(500);

/// The check for one name.
pub(super) struct NameCheck<'a> {
    job: &'a CheckJob,
    name: &'a str,
    probe: &'a Probe,
    commands: CommandRunner<'a>,
}

impl<'a> NameCheck<'a> {
    pub(super) fn all_of(job: &'a CheckJob) -> Vec<NameCheck<'a>> {
        let checks = job.options.names.iter().enumerate();
        let checks = checks.map(|(index, (name, probe))| NameCheck {
            job,
            name,
            probe,
            commands: CommandRunner::new(&job.agent, &job.version, Some(index)),
        });
        checks.collect()
    }

    /// Reports each change of the result. Never returns. A refusal takes the name away at once, but
    /// a busy server keeps its name until `HealthCheckFailures=` checks have timed out.
    pub(super) async fn repeat(&mut self) {
        let (job, mut connector) = (self.job, Connector::default());
        let (mut reported, mut timeouts) = (None, 0_u32);
        loop {
            let began = Instant::now();
            let has_passed = job
                .check(self.probe, &mut connector, &mut self.commands)
                .await
                .is_ok();
            let has_timed_out = !has_passed && began.elapsed() >= job.options.timeout;
            timeouts = if has_timed_out {
                timeouts.saturating_add(1)
            } else {
                0
            };
            let is_certain = !has_timed_out || timeouts >= job.options.failures;
            if is_certain && reported.replace(has_passed) != Some(has_passed) {
                job.report(UnitEvent::NameChecked {
                    run: job.run,
                    name: self.name.to_owned(),
                    has_passed,
                });
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn close(mut self) {
        self.commands.close().await;
    }
}
