//! Sends a directory as the next deployment of its set.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use api_types::v2::{ApplyRequest, Plan};
use client::{Client, ClientError};
use model::DesiredState;
use unit_directory::Refusal;

use crate::args::Blocking;
use crate::deployment;
use crate::unit_changes::{UnitChange, send_changes};
use crate::wait::{Goal, Wait};

const FAILED: &str = "Error sending the directory";

const SHRINK: &str = "divide it into several sets, or ship large files with Files=";

/// The request for a deployment. Its methods fail either with a [`Refusal`] of the directory, or with
/// the error of a request.
pub(crate) struct Submission<'a> {
    client: &'a Client,
    request: ApplyRequest,
    /// The plan that [`Self::apply`] has begun.
    begun: OnceLock<Plan>,
}

impl<'a> Submission<'a> {
    pub(crate) fn new(client: &'a Client, request: ApplyRequest) -> Self {
        Submission {
            client,
            request,
            begun: OnceLock::new(),
        }
    }

    /// Returns what the directory would change. Prints nothing.
    pub(crate) async fn preview(&self, set: &str) -> anyhow::Result<Plan> {
        self.client
            .plan_set(set, &self.request)
            .await
            .map_err(explain)
    }

    /// Deploys the directory. Returns whether that has succeeded; failures of units have been reported.
    pub(crate) async fn apply(&self, set: &str, blocking: &Blocking) -> anyhow::Result<bool> {
        let client = self.client;
        let plan = client
            .apply_set(set, &self.request)
            .await
            .map_err(explain)?;
        let plan = self.begun.get_or_init(|| plan);
        if !deployment::follow(client, plan, blocking).await? {
            return Ok(false);
        }
        start_skipped(client, &plan.skipped, blocking).await
    }

    /// Returns the plan that was begun, with the latest state that the cluster has reported.
    pub(crate) async fn into_outcome(self) -> Option<Plan> {
        Some(with_latest_state(self.client, self.begun.into_inner()?).await)
    }
}

/// Turns the error of a request into a [`Refusal`] if the directory has caused it.
fn explain(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Api {
            code: 400 | 409,
            message,
        } => Refusal(message.lines().map(str::to_owned).collect()).into(),
        ClientError::Api { code: 413, message } => {
            Refusal(vec![format!("{FAILED}: {message}; {SHRINK}")]).into()
        }
        error => anyhow::Error::new(error).context(FAILED),
    }
}

/// Returns a plan that was begun, with the latest state that the cluster reports.
pub(crate) async fn with_latest_state(client: &Client, mut plan: Plan) -> Plan {
    let planned = &mut plan.deployment;
    if !planned.has_ended()
        && let Ok(mut latest) = client.deployment(&planned.set, planned.number).await
    {
        let changed = BTreeSet::from_iter(planned.units.iter().map(|unit| &unit.name));
        latest.units.retain(|unit| changed.contains(&unit.name));
        latest.unchanged = planned.unchanged;
        *planned = latest;
    }
    plan
}

/// Starts units again that systemd has skipped. That is no change of the set, and prints nothing while
/// their conditions are not met. Returns whether none has failed.
async fn start_skipped(
    client: &Client,
    units: &[String],
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    if units.is_empty() {
        return Ok(true);
    }
    let (statuses, mut watch) = client.watch_units(units.to_vec()).await?;
    let launched = statuses
        .into_iter()
        .filter(|status| status.desired_state == DesiredState::Launched);
    let changes = Vec::from_iter(launched.map(UnitChange::start_again));
    let refused = send_changes(client, Goal::Started, &changes).await?.refused;
    if blocking.no_block || !refused.is_empty() {
        return Ok(refused.is_empty());
    }
    let mut wait = Wait::new(Goal::Started, blocking.block_attempts, &[]);
    wait.omits_skipped = true;
    for change in &changes {
        wait.add(&change.before, None, change.settle_time, change.start_again);
    }
    Ok(wait.run(client, &mut watch).await?.is_empty())
}
