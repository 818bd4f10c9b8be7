//! Holds a command back while a deployment has yet to change its units. After `apply --no-block`, the
//! next command of a script then has the effect that it has after `apply`.
//!
//! | the command | waits for a deployment | for at most |
//! |---|---|---|
//! | changes units | until it has changed them | `--block-attempts` |
//! | the same, on a terminal or with `--no-block` | until it has begun to create them | `--block-attempts` |
//! | reads units that do not exist, in a script | until it has started them | [`READ_LIMIT`] |
//! | sets a credential | until it has ended | `--block-attempts` |
//!
//! A wait also ends when the deployment [stalls](STALL_TIME), except while it has yet to create the unit.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr};
use std::time::Duration;

use api_types::v2::Deployment;
use api_types::warning::WarningKind;
use client::{Client, ClientError, Watch};
use model::Progress;
use model::deployment::Action;
use terminal::{output, warnings};
use tokio::time::timeout;

use crate::args::Blocking;
use crate::unit_argument::{UnitArgument, is_selected};

/// A deployment that makes no progress for this long has stalled. The command then goes ahead,
/// because it may be the repair. Longer than the default of `UpdateSettleSec=`.
const STALL_TIME: Duration = Duration::from_secs(15);

/// How long a command that only reads waits for a deployment.
const READ_LIMIT: Duration = Duration::from_secs(60);

/// Waits until no deployment is about to change these units. On a terminal and with `--no-block`, it
/// waits only for units that do not exist yet.
pub(crate) async fn after_deployments(
    client: &Client,
    units: &[UnitArgument],
    blocking: &Blocking,
) {
    let wait_for = if blocking.no_block || stderr().is_terminal() {
        WaitFor::Creation
    } else {
        WaitFor::AnyChange
    };
    for deployment in in_progress(client).await {
        let _ = timeout(
            limit(blocking),
            after_units(client, &deployment, units, wait_for),
        )
        .await;
    }
}

/// For a command that only reads, and has not found these units: waits until a deployment has created
/// and started them. A script waits for up to a minute, a terminal not at all.
pub(crate) async fn until_deployed(client: &Client, units: &[UnitArgument]) {
    if stderr().is_terminal() {
        return;
    }
    for deployment in in_progress(client).await {
        let _ = timeout(
            READ_LIMIT,
            after_units(client, &deployment, units, WaitFor::AnyChange),
        )
        .await;
    }
}

/// Waits for the deployments that include a credential. They would overwrite a value that is set
/// now.
pub(crate) async fn after_deployments_of_credential(
    client: &Client,
    name: &str,
    blocking: &Blocking,
) {
    for deployment in in_progress(client).await {
        let _ = timeout(limit(blocking), after_credential(client, &deployment, name)).await;
    }
}

/// Waits until one deployment has ended, if it includes the credential. Warns if it stalls.
async fn after_credential(
    client: &Client,
    Deployment { set, number, .. }: &Deployment,
    name: &str,
) -> Result<(), ClientError> {
    let credentials = client.deployment(set, *number).await?.credentials;
    if credentials.iter().all(|credential| credential.name != name) {
        return Ok(());
    }
    let mut watch = follow(client, set, *number).await?;
    while let Ok(changes) = timeout(STALL_TIME, watch.next()).await {
        if changes?.iter().any(Deployment::has_ended) {
            return Ok(());
        }
    }
    warnings::warn(&WarningKind::CredentialReplaced.says(format!(
        "deployment {number} of set {set} continues, and may replace the value of {name}"
    )));
    Ok(())
}

async fn in_progress(client: &Client) -> Vec<Deployment> {
    // the command itself reports a server that fails
    let sets = client.brief_sets().await.unwrap_or_default();
    let latest = sets.into_iter().filter_map(|set| set.deployment);
    latest
        .filter(|deployment| !deployment.has_ended() && !deployment.is_paused())
        .collect()
}

fn limit(blocking: &Blocking) -> Duration {
    super::wait_limit(blocking.block_attempts).unwrap_or(Duration::MAX)
}

async fn follow(client: &Client, set: &str, number: u64) -> Result<Watch<Deployment>, ClientError> {
    output::eprint(&format!("Waiting for deployment {number} of set {set}"));
    client.watch_deployment(set, number).await
}

/// When a command waits for a deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitFor {
    /// The deployment is about to change one of the command's units.
    AnyChange,
    /// The deployment has yet to create one of them.
    Creation,
}

/// A unit that a deployment has yet to change.
struct OpenUnit {
    is_new: bool,
    /// `None` for a value that only a later release knows. The command does not wait then.
    progress: Option<Progress>,
}

/// Waits until one deployment has changed these units, has ended, or has stalled.
async fn after_units(
    client: &Client,
    Deployment { set, number, .. }: &Deployment,
    units: &[UnitArgument],
    wait_for: WaitFor,
) -> Result<(), ClientError> {
    let planned = client.deployment(set, *number).await?.units.into_iter();
    let mut open: BTreeMap<String, OpenUnit> = planned
        .filter(|unit| is_selected(client.namespace(), units, &unit.name))
        .filter(|unit| unit.action.known().is_some_and(Action::is_change))
        .map(|unit| {
            let is_new = unit.action == Action::Add;
            let progress = unit.progress.known();
            (unit.name, OpenUnit { is_new, progress })
        })
        .collect();
    let mut watch = None;
    loop {
        open.retain(|_, unit| {
            matches!(
                unit.progress,
                Some(Progress::Waiting | Progress::InProgress)
            )
        });
        // `stop web` waits without a limit while the deployment has yet to create `web`. Once `web`
        // is starting, the wait is limited: the deployment may hang on it, and the stop may be the
        // repair.
        let has_new_unit = open.values().any(|unit| unit.is_new);
        let none_has_begun = open
            .values()
            .all(|unit| unit.progress == Some(Progress::Waiting));
        let awaits_creation = has_new_unit && none_has_begun;
        if open.is_empty() || (wait_for == WaitFor::Creation && !awaits_creation) {
            return Ok(());
        }
        let watch = match &mut watch {
            Some(watch) => watch,
            None => watch.insert(follow(client, set, *number).await?),
        };
        let changes = if awaits_creation {
            watch.next().await
        } else if let Ok(changes) = timeout(STALL_TIME, watch.next()).await {
            changes
        } else {
            return Ok(());
        };
        for change in changes? {
            if change.has_ended() {
                return Ok(());
            }
            for unit in change.units {
                open.entry(unit.name)
                    .and_modify(|known| known.progress = unit.progress.known());
            }
        }
    }
}
