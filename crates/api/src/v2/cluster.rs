//! `/fleet/v2/cluster`: the cluster itself, its members, join tokens and users.

pub(crate) mod join;
pub(crate) mod members;
pub(crate) mod reports;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod tokens;
pub(crate) mod users;

use std::time::Duration;

use ::members::ClusterHandle;
use fleet::MachineId;
use identity::{Authority, Subject};

use crate::Api;
use crate::error::ApiError;
use crate::worker;

/// Maximum time for a member to accept a connection. Clients wait for three seconds by default.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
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

/// Reads the cluster's CA.
async fn read_authority(cluster: &ClusterHandle) -> Result<Authority, ApiError> {
    let record = cluster
        .records
        .authority()
        .await
        .map_err(|error| ApiError::registry("reading the CA", &error))?;
    // after `fleetctl cluster init` the record is written as soon as the store answers
    let record = record.ok_or_else(ApiError::not_connected)?;
    Authority::from_pem(&record.certificate, &record.key).map_err(|error| {
        tracing::error!(%error, "API: the record of the CA is unusable");
        ApiError::internal()
    })
}

/// Signs a certificate.
async fn sign(
    authority: Authority,
    certificate_request: String,
    subject: Subject,
) -> Result<String, ApiError> {
    worker::decode(move || authority.sign(&certificate_request, &subject))
        .await?
        .map_err(ApiError::bad_request)
}
