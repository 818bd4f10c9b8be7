//! Gets the credentials that unit files name, before the files are written.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Debug;
use std::sync::Arc;

use agent_plan::{Failure, Version};
use futures_util::future::BoxFuture;
use model::credentials::UsedCredential;
use unitfile::Hash;

use crate::failure::with_causes;
use crate::unit_files::{Credential, Credentials, UnitFiles};

/// The result of [`CredentialSource::read`].
pub type CredentialResult = Result<Option<Vec<u8>>, Box<dyn Error + Send + Sync>>;

/// Where an agent gets the cluster's credentials.
pub trait CredentialSource: Debug + Send + Sync {
    /// Returns the value of a credential. `None` if it does not exist.
    fn read<'a>(&'a self, credential: &'a UsedCredential) -> BoxFuture<'a, CredentialResult>;
}

/// Returns the credentials of each version that names any, or why one is missing.
pub(crate) async fn read_credentials(
    source: Option<&dyn CredentialSource>,
    unit_files: &UnitFiles,
    versions: &[Arc<Version>],
) -> BTreeMap<Hash, Result<Credentials, Failure>> {
    let mut all = BTreeMap::new();
    for version in versions {
        let used = &version.spec.credentials;
        if !used.is_empty() && !all.contains_key(&version.hash) {
            all.insert(version.hash, read_all(source, unit_files, used).await);
        }
    }
    all
}

async fn read_all(
    source: Option<&dyn CredentialSource>,
    unit_files: &UnitFiles,
    used: &[UsedCredential],
) -> Result<Credentials, Failure> {
    let mut credentials = Credentials::new();
    for credential in used {
        let name = &credential.name;
        let value = match source {
            Some(source) => source.read(credential).await,
            None => Ok(None),
        };
        let value = value.map_err(|error| {
            let cause = with_causes(&*error);
            Failure::transient(format!("cannot read credential {name}: {cause}"))
        })?;
        let found = match value {
            Some(value) => Some(Credential::Cluster(value)),
            None => unit_files
                .find_machine_credential(name)
                .map(Credential::Machine),
        };
        credentials.insert(name.clone(), found.ok_or_else(|| missing(credential))?);
    }
    Ok(credentials)
}

/// systemd would start the unit without the credential.
fn missing(credential: &UsedCredential) -> Failure {
    let UsedCredential { name, version } = credential;
    let version = version
        .as_ref()
        .map(|it| format!(" (version {it})"))
        .unwrap_or_default();
    Failure::transient(format!(
        "credential {name}{version} does not exist; create it with \"fleetctl credential set {name}\""
    ))
}
