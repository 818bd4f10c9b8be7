//! Sends a directory as the next deployment of its set.
//!
//! If the server has no deployments, or the request is too large, fleetctl applies the directory
//! *piecemeal*: it compares the units itself, and changes them in separate requests.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use anyhow::Context;
use api_types::v2::{ApplyRequest, Plan};
use client::{Client, ClientError};
use model::DesiredState;
use model::deployment::BackupPolicy;
use model::protocol::DATA_STEPS;
use unit_directory::Refusal;

use crate::args::Blocking;
use crate::earlier_release::piecemeal::Comparison;
use crate::unit_changes::{UnitChange, send_changes};
use crate::wait::{Goal, Wait};
use crate::{deployment, earlier_release};

const FAILED: &str = "Error sending the directory";

const SHRINK: &str = "divide it into several sets, or ship large files with Files=";

/// The request for a deployment, adapted to the cluster's release. Its methods fail either with a
/// [`Refusal`] of the directory, or with the error of a request.
pub(crate) struct Submission<'a> {
    client: &'a Client,
    request: ApplyRequest,
    /// Whether fleetctl must request the backups before the deployment, because the cluster's
    /// release does not make them.
    needs_backups: bool,
    /// The plan that [`Self::apply`] has begun.
    begun: OnceLock<Plan>,
}

impl<'a> Submission<'a> {
    pub(crate) async fn new(client: &'a Client, mut request: ApplyRequest) -> anyhow::Result<Self> {
        let cluster = client.capabilities().await.context(FAILED)?;
        let needs_backups = if cluster.has(DATA_STEPS) {
            false
        } else {
            // this also removes the fields of the request that the earlier release does not know
            earlier_release::sets::adapt(&mut request, cluster)
                .map_err(|unsupported| Refusal(vec![unsupported.0]))?
        };
        Ok(Submission {
            client,
            request,
            needs_backups,
            begun: OnceLock::new(),
        })
    }

    /// Returns what the directory would change. Prints nothing.
    pub(crate) async fn preview(&self, set: &str) -> anyhow::Result<Plan> {
        match self.client.plan_set(set, &self.request).await {
            Ok(plan) => Ok(plan),
            Err(error) => Ok(self.piecemeal(set, error).await?.preview()?),
        }
    }

    /// Deploys the directory. Returns whether that has succeeded; failures of units have been reported.
    pub(crate) async fn apply(&self, set: &str, blocking: &Blocking) -> anyhow::Result<bool> {
        let client = self.client;
        if self.needs_backups {
            earlier_release::sets::back_up(client, &self.preview(set).await?).await?;
        }
        match client.apply_set(set, &self.request).await {
            Ok(plan) => {
                let plan = self.begun.get_or_init(|| plan);
                if !deployment::follow(client, plan, blocking).await? {
                    return Ok(false);
                }
                start_skipped(client, &plan.skipped, blocking).await
            }
            Err(error) => {
                let mut comparison = self.piecemeal(set, error).await?;
                let plan = comparison.preview()?;
                // The cluster makes backups only as part of a deployment. Request them here, unless
                // that was done above.
                if !self.needs_backups && self.request.backups == Some(BackupPolicy::Require) {
                    earlier_release::sets::back_up(client, &plan).await?;
                }
                comparison
                    .apply(self.begun.get_or_init(|| plan), blocking)
                    .await
            }
        }
    }

    /// Returns the plan that was begun, with the latest state that the cluster has reported.
    pub(crate) async fn into_outcome(self) -> Option<Plan> {
        Some(with_latest_state(self.client, self.begun.into_inner()?).await)
    }

    /// Handles the `error` of a deployment request. If the request is unsupported or too large,
    /// prepares to apply the directory in separate requests. Otherwise returns the error.
    ///
    /// Canaries and namespaces have no such fallback, because only the cluster can pause a
    /// deployment, or translate it to a namespace.
    async fn piecemeal(
        &'a self,
        set: &'a str,
        error: ClientError,
    ) -> anyhow::Result<Comparison<'a>> {
        let is_divisible = !self.request.canary && self.request.namespace.is_none();
        // earlier releases of fleetctl accepted directories of any size, so these must still work
        let is_too_large = error.code() == Some(413);
        match error {
            _ if is_divisible && (error.is_unsupported() || is_too_large) => {
                Comparison::new(self.client, set, &self.request, error.to_string()).await
            }
            ClientError::Api {
                code: 400 | 409,
                message,
            } => Err(Refusal(message.lines().map(str::to_owned).collect()).into()),
            ClientError::Api { code: 413, message } => {
                Err(Refusal(vec![format!("{FAILED}: {message}; {SHRINK}")]).into())
            }
            error => Err(error).context(FAILED),
        }
    }
}

/// Returns a plan that was begun, with the latest state that the cluster reports.
pub(crate) async fn with_latest_state(client: &Client, mut plan: Plan) -> Plan {
    let planned = &mut plan.deployment;
    // a plan that was applied piecemeal has no number
    let is_recorded = planned.number > 0;
    if is_recorded
        && !planned.has_ended()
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
