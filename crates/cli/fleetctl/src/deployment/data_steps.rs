//! Prints the backups and restores with which a deployment begins.

use api_types::v2::Deployment;
use client::{Client, ClientError};
use model::deployment::{DataStep, DataTask};
use terminal::output;

use super::{continuation, title};

/// Waits for the steps of a deployment. Returns false if one has failed, which it has reported.
pub(super) async fn follow(client: &Client, plan: &Deployment) -> Result<bool, ClientError> {
    if plan.steps.is_empty() {
        return Ok(true);
    }
    let mut changes = client.watch_deployment(&plan.set, plan.number).await?;
    let mut printed = Vec::new();
    loop {
        for change in changes.next().await? {
            let passed = change
                .steps
                .iter()
                .take_while(|step| step.has_passed())
                .count();
            // print the steps that have passed, and the current one
            for step in change.steps.iter().take(passed + 1) {
                // Derive the opening line from the task, because the stream may first show a step
                // when it has ended. Only a step with a backup has a line for its result.
                let result = step.task.backup().map(|_| step.describe());
                let beginning = DataStep::from(step.task.clone()).describe();
                for line in [beginning].into_iter().chain(result) {
                    if !printed.contains(&line) {
                        output::eprint(&line);
                        printed.push(line);
                    }
                }
            }
            let Some(step) = change.steps.get(passed) else {
                return Ok(true);
            };
            let title = title(plan);
            output::eprint(&match (&step.task, step.problem(), change.has_ended()) {
                (DataTask::Restore(_), Some(_), false) => format!(
                    "The set stays stopped while the cluster tries again. {}",
                    continuation(plan)
                ),
                (DataTask::BackUp(_), Some(_), true) => {
                    format!(
                        "{title} failed. Nothing was changed; --no-backup deploys without a backup"
                    )
                }
                (DataTask::Find(_), Some(_), true) => {
                    format!("{title} failed. Nothing was changed")
                }
                // the deployment has ended for another reason than a failed step
                (_, _, true) => return Ok(true),
                (_, _, false) => continue,
            });
            return Ok(false);
        }
    }
}
