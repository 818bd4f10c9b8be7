//! Gets the credentials that unit files name, before the files are written.
//!
//! A credential comes from the cluster's records or, if they lack it, from the machine itself. A
//! *rollback* means that the records were lost or restored. It raises the *epoch* that the machine
//! requires.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{Failure, UnitEvent, Version};
use model::credentials::{UsedCredential, credential_id, used_credentials};
use tokio::time::sleep;
use unitfile::{Hash, UnitFile};

use crate::agent::Agent;
use crate::blocking::run_blocking;
use crate::credential_source::CredentialSource;
use crate::failure::with_causes;
use crate::unit_files::{Credential, Credentials, UnitFiles};

/// The delay before a value is written back again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl Agent {
    /// Writes the credentials of this machine's units back whenever the records were lost or restored, so
    /// that the units can start on other machines. Never returns if the cluster can have credentials.
    pub(crate) async fn restore_credentials(&self) {
        let Some(source) = &self.credentials else {
            return;
        };
        loop {
            let epoch = self.registry.epoch();
            // restore credentials only after a rollback; at other times, a missing credential was
            // deleted on purpose
            if self.registry.last_rollback().is_some() {
                let files = Arc::clone(&self.files);
                let values = run_blocking(move || files.credential_values()).await;
                for (credential, value) in values.unwrap_or_default() {
                    while let Err(error) = source.restore(&credential, &value).await {
                        tracing::debug!(credential.name, %error, "cannot write a credential back: retrying");
                        sleep(RETRY_DELAY).await;
                    }
                }
            }
            self.registry.required_epoch_after(epoch).await;
        }
    }

    /// Fails the preparation of a version whose credentials are missing, before the running one stops.
    pub(crate) async fn require_credentials(&self, prepared: &mut UnitEvent) {
        let UnitEvent::Prepared(Ok(file)) = prepared else {
            return;
        };
        if let Err(failure) = read_all(self.credentials.as_deref(), &self.files, file).await {
            *prepared = UnitEvent::Prepared(Err(failure));
        }
    }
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
            all.insert(
                version.hash,
                read_all(source, unit_files, &version.file).await,
            );
        }
    }
    all
}

async fn read_all(
    source: Option<&dyn CredentialSource>,
    unit_files: &UnitFiles,
    file: &UnitFile,
) -> Result<Credentials, Failure> {
    let mut credentials = Credentials::new();
    for credential in &used_credentials(file) {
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
        let id = credential_id(file, name).to_owned();
        credentials.insert(id, found.ok_or_else(|| missing(credential))?);
    }
    Ok(credentials)
}

/// The failure for a missing credential. The agent must refuse the unit itself, because systemd
/// would start it without the credential.
fn missing(credential: &UsedCredential) -> Failure {
    let UsedCredential { name, version } = credential;
    let version = version
        .as_ref()
        .map(|version| format!(" (version {version})"))
        .unwrap_or_default();
    Failure::transient(format!(
        "credential {name}{version} does not exist; create it with \"fleetctl credential set {name}\""
    ))
}
