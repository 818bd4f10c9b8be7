//! `/fleet/v2/cluster`: the cluster itself, its members, join tokens and users.

pub(crate) mod alarms;
pub(crate) mod ca;
pub(crate) mod diagnose;
mod etcd_status;
pub(crate) mod front;
pub(crate) mod join;
pub(crate) mod local_status;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod paths;
pub(crate) mod preferred_network;
mod recorded;
pub(crate) mod reports;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod strict;
pub(crate) mod tokens;
pub(crate) mod traffic;
pub(crate) mod users;

use std::time::Duration;

use ::members::ClusterHandle;
use identity::{Authority, Subject};
use model::MachineId;
use model::ca_replacement::Phase;
use records::{AuthorityRecord, CaReplacementRecord};

use crate::Api;
use crate::error::ApiError;
use crate::worker;

/// Maximum time for a member to accept a connection. Clients wait for three seconds by default.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
    fn vault(&self) -> Result<::members::Vault, ApiError> {
        Ok(::members::Vault(self.cluster()?.records.clone()))
    }

    /// Returns the cluster, or an error if this machine has no identity.
    pub(super) fn cluster(&self) -> Result<&ClusterHandle, ApiError> {
        self.cluster.as_ref().ok_or_else(|| {
            ApiError::conflict(
                "this machine has no certificate of a cluster: run \"fleetctl cluster init\" or \"fleetctl \
                 cluster join\"",
            )
        })
    }
}

/// Whether another member accepts connections.
pub(super) async fn responds(cluster: &ClusterHandle, id: &MachineId) -> bool {
    cluster.responds(id, CONNECT_TIMEOUT).await
}

/// Reads the cluster's CA, to give a machine or user access. That is refused while the CA is replaced:
/// the request may come from the holder of a leaked key.
async fn read_authority(cluster: &ClusterHandle) -> Result<Authority, ApiError> {
    let record = read_authority_record(cluster).await?;
    let replacement = read_replacement(cluster).await?;
    if replacement.is_some_and(|replacement| replacement.phase != Phase::Finished) {
        return Err(ApiError::conflict(
            "the cluster is replacing its CA: try again when \"fleetctl cluster status\" no longer says so",
        ));
    }
    Authority::from_pem(&record.certificate, &record.key)
        .map_err(|error| unusable_authority(&error))
}

async fn read_authority_record(cluster: &ClusterHandle) -> Result<AuthorityRecord, ApiError> {
    let record = cluster.records.authority().await;
    let record = record.map_err(|error| ApiError::registry("reading the CA", &error))?;
    // after `fleetctl cluster init` the record is written as soon as the store answers
    record.ok_or_else(ApiError::not_connected)
}

async fn read_replacement(
    cluster: &ClusterHandle,
) -> Result<Option<CaReplacementRecord>, ApiError> {
    let replacement = cluster.records.ca_replacement().await;
    replacement.map_err(|error| ApiError::registry("reading the CA", &error))
}

fn unusable_authority(error: &identity::Error) -> ApiError {
    tracing::error!(%error, "API: the record of the CA is unusable");
    ApiError::internal()
}

/// Signs a certificate. It `expires` in seconds since the Unix epoch.
async fn sign(
    authority: Authority,
    certificate_request: String,
    subject: Subject,
    expires: Option<u64>,
) -> Result<String, ApiError> {
    worker::compute(move || authority.sign_until(&certificate_request, &subject, expires))
        .await?
        .map_err(ApiError::bad_request)
}
