//! `/fleet/v2/credentials`: configuration files and secrets that units read at their start. No
//! request returns a value.
//!
//! A credential named `NAME.store-login` is a *login*. Its value is the password with which an
//! application uses its own keys in the embedded store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{Credential, CredentialChange, NewCredential, PutCredentials};
use api_types::warning::{Finding, Warning, WarningKind};
use axum::body::Body;
use axum::extract::{Path, State};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::Cluster;
use model::credentials::{UsedCredential, is_credential_name, used_credentials};
use model::limits::{check_credential, check_credentials};
use model::volume::{BACKUP_KEY, BACKUP_TARGET};
use records::RecordKind;
use unit_directory::lost_from_credential;

use super::units::parse_set;
use crate::Api;
use crate::author::Author;
use crate::clock;
use crate::credentials::{CredentialError, Credentials, NewValues};
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::{JsonBody, read_body};
use crate::response::{Json, NoContent};
use crate::worker;

/// `GET /fleet/v2/credentials`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::Namespace>,
) -> Result<Json<Vec<Credential>>, ApiError> {
    let namespace = query.namespace()?;
    let mut credentials = api.latest_credentials().await?;
    credentials.retain(|credential| {
        reach.contains(&credential.name)
            && crate::selection::is_in(namespace.as_ref(), &credential.name)
    });
    if !credentials.is_empty() {
        let mut users = api.credential_users().await?;
        for credential in &mut credentials {
            credential.units = users.remove(&credential.name).unwrap_or_default();
        }
    }
    Ok(Json::of(&credentials))
}

/// `PUT /fleet/v2/credentials/NAME?set=SET` stores the body as the latest value.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    judge: Judge,
    reach: Reach,
    Path(name): Path<String>,
    query: Query<(param::Set, param::DryRun)>,
    author: Author,
    body: Body,
) -> Result<Json<CredentialChange>, ApiError> {
    api.credentials()?;
    check_name(&name)?;
    let value = read_body(body).await?;
    let set = query.first(param::Set).unwrap_or_default();
    reach.check_all([set])?;
    let dry_run = query.is_on(param::DryRun);
    let lost = api.lost_variables(&name, &value).await?;
    let findings = Vec::from_iter(lost.clone().map(Finding::from));
    let strict = judge.clone().for_dry_run(dry_run);
    strict.verdict(Change::default(), findings).await?;
    let values = [(name, value.to_vec())];
    let changes = api.put_credentials(&values, set, dry_run, &author, &judge);
    let mut change = changes.await?.into_iter().next().unwrap_or_default();
    change.warnings.extend(lost);
    Ok(Json::of(&change))
}

/// `PUT /fleet/v2/credentials` stores several values.
pub(crate) async fn put_all(
    State(api): State<Arc<Api>>,
    judge: Judge,
    reach: Reach,
    author: Author,
    body: JsonBody<PutCredentials>,
) -> Result<Json<Vec<CredentialChange>>, ApiError> {
    let PutCredentials {
        credentials,
        set,
        dry_run,
    } = body.read().await?;
    reach.check_all(
        credentials
            .iter()
            .map(|credential| &credential.name)
            .chain([&set]),
    )?;
    let values = worker::compute(move || decode(credentials)).await??;
    let changes = api.put_credentials(&values, &set, dry_run, &author, &judge);
    Ok(Json::of(&changes.await?))
}

fn decode(credentials: Vec<NewCredential>) -> Result<Vec<(String, Vec<u8>)>, ApiError> {
    let mut names = BTreeSet::new();
    let decode = |NewCredential { name, value }| {
        check_name(&name)?;
        if !names.insert(name.clone()) {
            return Err(ApiError::bad_request(format!("{name} has two values")));
        }
        let value = STANDARD
            .decode(value)
            .map_err(|error| ApiError::bad_request(format!("{name}: {error}")))?;
        Ok((name, value))
    };
    credentials.into_iter().map(decode).collect()
}

fn weak_login((name, value): &(String, Vec<u8>)) -> Option<Warning> {
    let problem = gateway::check_password(value)
        .err()
        .filter(|_| gateway::is_login(name))?;
    Some(WarningKind::WeakLogin.says(format!("{name} does not open the store: {problem}")))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if is_credential_name(name) {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "invalid name {name:?}: use up to 128 letters, digits, \".\", \"_\" and \"-\""
    )))
}

/// `DELETE /fleet/v2/credentials/NAME`
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
) -> Result<NoContent, ApiError> {
    let credentials = api.credentials()?;
    api.protect_backup_settings(&name).await?;
    let mut users = api.credential_users().await?;
    if let Some(units) = users.remove(&name) {
        let message = format!("it is used by {}", units.join(", "));
        return Err(ApiError::conflict(message));
    }
    judge
        .admit(Change::of([Edit::Credential(name.clone())]))
        .await?;
    let (records, mut had_keys) = (&credentials.records, false);
    let failed = |error| ApiError::registry("deleting a credential", &error);
    // Delete a login's keys even if its credential is gone: destroying a set leaves them in the
    // store.
    if gateway::is_login(&name) && !api.registry.is_external() {
        let prefix = gateway::key_prefix(&name);
        had_keys = records.delete_login_keys(prefix).await.map_err(failed)?;
    }
    let had_credential = records.delete_credential(&name).await.map_err(failed)?;
    if had_credential || had_keys {
        Ok(NoContent)
    } else {
        Err(ApiError::not_found("credential does not exist"))
    }
}

impl Api {
    /// Returns the latest version of each credential, without its units.
    pub(super) async fn latest_credentials(&self) -> Result<Vec<Credential>, ApiError> {
        // without a certificate, the cluster has none
        let Some(cluster) = &self.cluster else {
            return Ok(Vec::new());
        };
        let records = cluster.records.credentials().await;
        let records = records.map_err(|error| ApiError::registry("reading credentials", &error))?;
        let credentials = records.into_iter().map(|(name, record)| Credential {
            name,
            version: record.version,
            time: record.time,
            author: record.author,
            size: record.size,
            set: record.set,
            overridden: record.overridden,
            units: Vec::new(),
        });
        Ok(credentials.collect())
    }

    pub(super) fn credentials(&self) -> Result<Credentials, ApiError> {
        let records = self.cluster()?.records.clone();
        Ok(Credentials { records })
    }

    /// Stores values, or only compares them with the latest ones. Refuses all if one is refused.
    async fn put_credentials(
        &self,
        values: &[(String, Vec<u8>)],
        set: &str,
        dry_run: bool,
        author: &Author,
        judge: &Judge,
    ) -> Result<Vec<CredentialChange>, ApiError> {
        let credentials = self.credentials()?;
        let set = parse_set(set)?;
        for (name, value) in values {
            check_credential(name, value.len()).map_err(ApiError::too_large)?;
            self.protect_backup_settings(name).await?;
        }
        self.check_total_sizes(values).await?;
        let edits = values
            .iter()
            .map(|(name, _)| Edit::Credential(name.clone()));
        let weak = values
            .iter()
            .filter_map(weak_login)
            .map(Finding::from)
            .collect();
        let judge = judge.clone().for_dry_run(dry_run);
        // this only refuses weak logins for a strict caller; `with_warnings` reports them to others
        judge.verdict(Change::default(), weak).await?;
        judge.admit(Change::of(edits)).await?;
        let with_warnings = |changes: Vec<CredentialChange>| {
            let pairs = changes.into_iter().zip(values);
            Vec::from_iter(pairs.map(|(change, value)| CredentialChange {
                warnings: Vec::from_iter(weak_login(value)),
                ..change
            }))
        };
        if dry_run {
            return credentials
                .compare(values)
                .await
                .map(with_warnings)
                .map_err(failed);
        }
        self.check_canaries(values).await?;
        let new = NewValues {
            values,
            set: set.as_deref(),
            author: &author.0,
            now: clock::unix_time(),
        };
        let changes = credentials.set(new).await.map_err(failed)?;
        self.delete_unkept_credentials().await?;
        Ok(with_warnings(changes))
    }

    /// Warns if units read variables from a credential, and its new value lacks some.
    async fn lost_variables(&self, name: &str, new: &[u8]) -> Result<Option<Warning>, ApiError> {
        let latest = UsedCredential {
            name: name.to_owned(),
            version: None,
        };
        // a value that cannot be read may still be replaced
        let old = self.credentials()?.read_used(&latest).await.ok().flatten();
        let Some(old) = old.filter(|old| old.contains(&b'=') && old != new) else {
            return Ok(None);
        };
        let (cluster, new) = (self.current_records().await?, new.to_vec());
        worker::compute(move || lost_from_credential(&cluster, &latest.name, &old, &new)).await
    }

    /// Refuses to change the credentials that the backups of volumes depend on.
    async fn protect_backup_settings(&self, name: &str) -> Result<(), ApiError> {
        if ![BACKUP_KEY, BACKUP_TARGET].contains(&name) {
            return Ok(());
        }
        let volumes = self.read_records(&[RecordKind::Volumes]).await?.volumes;
        if volumes.all.is_empty()
            && !self
                .credentials()?
                .has_backup_settings()
                .await
                .map_err(failed)?
        {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "only \"fleetctl volume target\" changes {name}"
        )))
    }

    /// Refuses new values that a paused rollout would keep from the units.
    async fn check_canaries(&self, values: &[(String, Vec<u8>)]) -> Result<(), ApiError> {
        let mut rollouts = self.read_records(&[RecordKind::Rollouts]).await?.rollouts;
        rollouts.retain(|_, rollout| rollout.is_paused());
        if rollouts.is_empty() {
            return Ok(());
        }
        let mut users = self.credential_users().await?;
        let users = values.iter().filter_map(|(name, _)| users.remove(name));
        let users = users.flatten().filter_map(|unit| unit.parse().ok());
        let mut services = users.map(|unit| model::Rollout::service(&unit));
        match services.find(|service| rollouts.contains_key(service)) {
            Some(service) => Err(crate::rules::paused(&service).into()),
            None => Ok(()),
        }
    }

    /// Checks that the new values keep each unit's credentials within the total size that systemd
    /// can pass. The caller has checked each value alone, so only units with several credentials
    /// matter.
    async fn check_total_sizes(&self, values: &[(String, Vec<u8>)]) -> Result<(), ApiError> {
        let new: BTreeMap<&str, usize> = values
            .iter()
            .map(|(name, value)| (name.as_str(), value.len()))
            .collect();
        let mut units = self.credential_uses().await?;
        units.retain(|(_, used)| {
            used.len() > 1
                && used
                    .iter()
                    .any(|credential| new.contains_key(credential.name.as_str()))
        });
        if units.is_empty() {
            return Ok(());
        }
        let sizes = self.credential_sizes().await?;
        for (unit, used) in units {
            let size = |credential: &UsedCredential| {
                let new = new.get(credential.name.as_str()).copied();
                new.unwrap_or_else(|| sizes.get(&credential.name).copied().unwrap_or(0))
            };
            let used = used
                .iter()
                .map(|credential| (credential.name.as_str(), size(credential)));
            check_credentials(&unit, used).map_err(ApiError::too_large)?;
        }
        Ok(())
    }

    /// Returns the size of the latest value of each credential.
    async fn credential_sizes(&self) -> Result<BTreeMap<String, usize>, ApiError> {
        let all = self.cluster()?.records.credentials().await;
        Ok(all
            .map_err(|error| ApiError::registry("reading credentials", &error))?
            .into_iter()
            .map(|(name, record)| (name, usize::try_from(record.size).unwrap_or(usize::MAX)))
            .collect())
    }

    /// Returns the sizes of the credentials that units with these files would get. Empty if they name
    /// none.
    pub(crate) async fn sizes_for<'a>(
        &self,
        mut files: impl Iterator<Item = &'a unitfile::UnitFile>,
    ) -> Result<BTreeMap<String, usize>, ApiError> {
        if self.cluster.is_none() || files.all(|file| used_credentials(file).is_empty()) {
            return Ok(BTreeMap::new());
        }
        self.credential_sizes().await
    }

    /// Returns each unit that uses credentials, together with those credentials.
    async fn credential_uses(&self) -> Result<Vec<(String, Vec<UsedCredential>)>, ApiError> {
        let uses = |cluster: &Cluster| {
            let units = cluster.units.values().filter_map(|unit| {
                let used = used_credentials(&cluster.files.get(&unit.hash)?.file);
                (!used.is_empty()).then(|| (unit.name.to_string(), used))
            });
            units.collect()
        };
        self.list(&[RecordKind::Units, RecordKind::Files], uses)
            .await
    }

    /// Returns the units that name each credential.
    async fn credential_users(&self) -> Result<BTreeMap<String, Vec<String>>, ApiError> {
        let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (unit, used) in self.credential_uses().await? {
            for credential in used {
                users.entry(credential.name).or_default().push(unit.clone());
            }
        }
        Ok(users)
    }

    /// Deletes the values of credentials that are not the latest ones, and that neither a unit file nor
    /// a kept deployment names.
    ///
    /// The records also have the unit files to which a rollout or `fleetctl undo` may return.
    pub(super) async fn delete_unkept_credentials(&self) -> Result<(), ApiError> {
        let error = |error| ApiError::registry("deleting old versions of credentials", &error);
        let Some(records) = self.cluster.as_ref().map(|cluster| &cluster.records) else {
            return Ok(());
        };
        // List the versions first, and then the records that refer to them. A concurrent request
        // writes a value only after the deployment that names it, or together with the credential's
        // record. So if the list has that new version, the later reads find the reference to it.
        let versions = records.all_credential_versions().await.map_err(error)?;
        let mut versions = BTreeSet::from_iter(versions);
        if !versions.is_empty() {
            for (name, latest) in records.credentials().await.map_err(error)? {
                versions.remove(&(name, latest.version));
            }
        }
        if versions.is_empty() {
            return Ok(());
        }
        let cluster = self.current_records().await?;
        let parts = cluster.deployment_parts.iter();
        let deployed = parts
            .flat_map(|(_, part)| &part.credentials)
            .map(|credential| (credential.name.clone(), credential.version.clone()));
        let files = cluster.files.values();
        let used: BTreeSet<(String, String)> = files
            .flat_map(|record| used_credentials(&record.file))
            .filter_map(|credential| Some((credential.name, credential.version?)))
            .chain(deployed)
            .collect();
        for version in versions.iter().filter(|version| !used.contains(version)) {
            let (name, version) = version;
            records
                .delete_credential_version(name, version)
                .await
                .map_err(error)?;
        }
        Ok(())
    }
}

pub(super) fn failed(error: CredentialError) -> ApiError {
    match error {
        CredentialError::Records(error) if error.is_unreachable() || error.is_out_of_space() => {
            ApiError::registry("accessing a credential", &error)
        }
        CredentialError::NoAuthority => ApiError::not_connected(),
        other => {
            let error = anyhow::Error::new(other);
            tracing::error!("API: accessing a credential failed: {error:#}");
            ApiError::conflict(format!("{error:#}"))
        }
    }
}
