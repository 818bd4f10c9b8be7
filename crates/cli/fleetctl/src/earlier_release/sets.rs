//! Requests for deployments, as a cluster before 1.4.0 takes them.

use anyhow::Context;
use api_types::v2::{ApplyRequest, Capabilities, Plan, UndoRequest, Unsupported};
use client::Client;
use model::deployment::{BackupPolicy, VariableNames};
use model::protocol::{CANARIES, DATA_STEPS, DEPLOYMENTS, NAMESPACES};
use model::requirements::VOLUME_BACKUP;
use terminal::output;

use crate::volumes;

/// Takes out of a request what the cluster does not know. Returns whether fleetctl must
/// [`back_up`] volumes.
///
/// # Errors
/// If the request would mean something else then.
pub(crate) fn adapt(
    request: &mut ApplyRequest,
    cluster: &Capabilities,
) -> Result<bool, Unsupported> {
    if request.canary {
        cluster.require_of_server(CANARIES, "--canary")?;
    }
    if request.namespace.is_some() {
        cluster.require_of_server(NAMESPACES, "--namespace")?;
    }
    // 1.2.0 refuses these fields; earlier releases never get the request
    if cluster.protocol == DEPLOYMENTS {
        if request.keep_credentials {
            cluster.require_of_server(CANARIES, "--keep-credentials")?;
        }
        request.allow_shared = false;
        request.directory.clear();
        request.variables = VariableNames::default();
    }
    let mut texts = request.files.iter().flat_map(|file| &file.text);
    Ok(request.backups.take() == Some(BackupPolicy::Require)
        && texts.any(|text| text.contains(VOLUME_BACKUP)))
}

/// Makes the backups that are due before a deployment.
pub(crate) async fn back_up(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    for unit in &plan.backups {
        let saved = volumes::back_up(client, unit).await;
        output::eprint(
            &saved.context("Nothing was changed; --no-backup deploys without a backup")?,
        );
    }
    Ok(())
}

/// Refuses the options of `undo --set` that the server does not know.
pub(crate) fn check_undo(request: &UndoRequest, cluster: &Capabilities) -> Result<(), Unsupported> {
    if request.keep_credentials {
        cluster.require_of_server(CANARIES, "--keep-credentials")?;
    }
    if request.with_data {
        cluster.require(DATA_STEPS, "--with-data")?;
    }
    Ok(())
}
