//! The passwords with which applications use the embedded store: the values of the credentials that
//! are [logins](gateway::is_login).

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use gateway::{Passwords, Token, Unavailable};
use model::Cluster;
use model::credentials::{UsedCredential, is_credential_name, used_credentials};
use records::RecordKind;

use crate::Api;
use crate::credentials::{CredentialError, Credentials};

impl Passwords for Api {
    fn accepts<'a>(&'a self, token: &'a Token) -> BoxFuture<'a, Result<bool, Unavailable>> {
        Box::pin(self.accepts_token(token))
    }
}

impl Api {
    /// Whether a token matches the latest value of its credential, or another value that a unit
    /// still uses. So a rollout and its rollback do not interrupt the application.
    async fn accepts_token(&self, token: &Token) -> Result<bool, Unavailable> {
        let name = token.login();
        let cluster = self.cluster.as_ref();
        let Some(cluster) = cluster.filter(|_| is_credential_name(name)) else {
            return Ok(false);
        };
        let records = cluster.records.clone();
        let found = find_version(&Credentials { records }, token).await;
        let version = match found.map_err(|_| Unavailable)? {
            Version::Unknown => return Ok(false),
            Version::Latest => return Ok(true),
            Version::Other(version) => Some(version),
        };
        let kinds = [RecordKind::Units, RecordKind::States, RecordKind::Files];
        let in_use = self.list(&kinds, logins_in_use).await;
        let name = name.to_owned();
        let credential = UsedCredential { name, version };
        Ok(in_use.map_err(|_| Unavailable)?.contains(&credential))
    }
}

/// The version of a credential for which a token stands.
enum Version {
    Unknown,
    Latest,
    Other(String),
}

async fn find_version(
    credentials: &Credentials,
    token: &Token,
) -> Result<Version, CredentialError> {
    let name = token.login();
    let versions = credentials.records.credential_versions(name).await?;
    if versions.is_empty() {
        return Ok(Version::Unknown);
    }
    let latest = credentials.records.credential(name).await?;
    let cipher = credentials.cipher().await?;
    let mut found = Version::Unknown;
    for version in versions {
        let value = credentials.value(&cipher, name, &version).await?;
        if value.is_some_and(|value| token.matches(&value)) {
            if latest
                .as_ref()
                .is_some_and(|latest| latest.version == version)
            {
                return Ok(Version::Latest);
            }
            found = Version::Other(version);
        }
    }
    Ok(found)
}

/// The logins of the units, in the versions that they are to have and that their machines still run.
fn logins_in_use(cluster: &Cluster) -> Vec<UsedCredential> {
    let desired = cluster.units.values().map(|unit| &unit.hash);
    let states = cluster
        .unit_states
        .values()
        .flat_map(|states| states.values());
    let hashes = BTreeSet::from_iter(desired.chain(states.map(|state| &state.hash)));
    let files = hashes
        .into_iter()
        .filter_map(|hash| cluster.files.get(hash));
    files
        .flat_map(|record| used_credentials(&record.file))
        .filter(|credential| gateway::is_login(&credential.name))
        .collect()
}
