//! Plans the undo of a unit, for a server that does not.

use anyhow::Context;
use api_types::v2::UnitUndoRequest;
use client::{CONCURRENT_REQUESTS, Client, ClientError, version_file};
use futures_util::{StreamExt, TryStreamExt, stream};
use model::Rollout;
use unit_directory::{RequestedDeployment, ServiceHistory, Undo, UndoError, is_undone_with};
use unitfile::UnitName;

/// Plans with the same code as the server. Fails if the history cannot be read.
pub(crate) async fn plan(
    client: &Client,
    name: &UnitName,
    request: &UnitUndoRequest,
) -> anyhow::Result<Result<Undo, UndoError>> {
    let history = history(client, name, request.to.parse().ok()).await;
    let history = history.with_context(|| format!("Error retrieving {name}"))?;
    Ok(history.undo(name, request))
}

/// Reads what the plan needs: the versions of the units, their rollout, and the deployments of
/// their set. `number` is the value of `--to`, if that can be the number of a deployment.
async fn history(
    client: &Client,
    name: &UnitName,
    number: Option<u64>,
) -> Result<ServiceHistory, ClientError> {
    let mut units = client.unit_summaries().await?;
    units.retain(|unit| is_undone_with(name, &unit.name));
    let versions = stream::iter(&units).map(async |unit| {
        let mut with_files = Vec::new();
        for version in client.unit_versions(&unit.name).await? {
            let file = version_file(&version)?;
            with_files.push((version, file));
        }
        Ok::<_, ClientError>((unit.name.clone(), with_files))
    });
    let service = Rollout::service(name);
    let mut history = ServiceHistory {
        units: versions.buffered(CONCURRENT_REQUESTS).try_collect().await?,
        rollout: client.rollouts(Some(service.as_str())).await?.pop(),
        credentials: client.credentials().await?,
        ..ServiceHistory::default()
    };
    let sets = client.brief_sets().await?;
    let own = units.iter().find(|unit| unit.name == name.as_str());
    if let Some(set) = own.and_then(|unit| sets.iter().find(|set| set.name == unit.set)) {
        history.refused_at = Some(set.refused).filter(|time| *time > 0);
        if let Some(latest) = set
            .deployment
            .as_ref()
            .filter(|deployment| !deployment.failures.is_empty())
        {
            history.latest = Some(client.deployment(&set.name, latest.number).await?);
        }
        if let Some(number) = number {
            history.requested = match client.deployment(&set.name, number).await {
                Ok(deployment) => RequestedDeployment::Found(deployment.into()),
                Err(error) => RequestedDeployment::Unavailable(error.to_string()),
            };
        }
    }
    Ok(history)
}
