//! The variables of a set. [`Environment`] decides, and this file gives it the decrypted values. No
//! response contains a value, or anything that is computed from one.

use std::sync::Arc;

use api_types::v2::{Variable, VariablesRequest};
use axum::extract::{Path, State};
use deployment_plan::Origin;
use model::Cluster;
use records::CredentialValue;
use unit_directory::{Environment, KnownCredentials, Plan};

use crate::error::ApiError;
use crate::reach::Reach;
use crate::response::Json;
use crate::v2::credentials::failed;
use crate::{Api, worker};

/// `GET /fleet/v2/sets/NAME/variables`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    Path(set): Path<String>,
) -> Result<Json<Vec<Variable>>, ApiError> {
    let cluster = api.current_records().await?;
    let mut credentials = api.latest_credentials().await?;
    credentials.retain(|credential| reach.contains(&credential.name));
    let mut environment = Environment::new(&cluster, &set, &KnownCredentials::new(credentials));
    read_values(&api, &reach, &mut environment).await?;
    let variables = worker::compute(move || environment.variables()).await?;
    let unknown = || ApiError::not_found(&format!("the set {set:?} has no units"));
    Ok(Json::of(&variables.ok_or_else(unknown)?))
}

/// Plans the deployment that changes variables. Also returns the values to store with it.
///
/// Two requests may begin with the same values. Only one of them gets the next number of the set;
/// the other is planned again.
pub(super) async fn plan(
    api: &Api,
    (set, reach): (&str, &Reach),
    request: &VariablesRequest,
    origin: Origin,
    cluster: Arc<Cluster>,
    credentials: KnownCredentials,
) -> Result<(Plan, Vec<CredentialValue>), ApiError> {
    let mut environment = Environment::new(&cluster, set, &credentials);
    read_values(api, reach, &mut environment).await?;
    let (request, records) = (request.clone(), Arc::clone(&cluster));
    let edit = move || (environment.edit(&request, &records), environment);
    let (edit, environment) = worker::compute(edit).await?;
    let edit = edit?;
    let prepared = api.credentials()?.prepare(&edit.values()).await;
    let (versions, values) = prepared.map_err(failed)?;
    let plan = move || environment.plan(edit, &versions, origin, &cluster, &credentials);
    Ok((worker::compute(plan).await??, values))
}

/// Gives `environment` the values that it wants. A plan must not reveal those outside of `reach`.
pub(super) async fn read_values(
    api: &Api,
    reach: &Reach,
    environment: &mut Environment,
) -> Result<(), ApiError> {
    let mut wanted = environment.take_wanted();
    wanted.retain(|(name, _)| reach.contains(name));
    // without a certificate, the cluster has no credentials
    if wanted.is_empty() || api.cluster.is_none() {
        return Ok(());
    }
    let credentials = api.credentials()?;
    let cipher = credentials.cipher().await.map_err(failed)?;
    for (name, version) in wanted {
        let value = credentials.value(&cipher, &name, &version).await;
        if let Some(value) = value.map_err(failed)? {
            environment.add_value(&name, &version, &value);
        }
    }
    Ok(())
}
