//! `/fleet/v2/cluster/users`: the people who may use the cluster from elsewhere.

use std::sync::Arc;

use admission::Change;
use api_types::v2::{
    RenewalRequest, Role, SignInLink, SignInRequest, User, UserRequest, UserResponse,
};
use api_types::warning::lost_login;
use axum::Extension;
use axum::extract::{Path, State};
use identity::{Authority, Fingerprint, Subject, check_user_name};
use members::{Caller, ClusterHandle, Denied};
use records::UserRecord;

use super::{read_authority, sign};
use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::request::JsonBody;
use crate::response::{Json, NoContent};
use crate::web_page::sign_ins;

/// Maximum validity of a certificate that expires: 100 years.
const MAX_VALID_SECONDS: u64 = 36_525 * 24 * 60 * 60;

/// Maximum validity of a link to the web UI: a week.
const MAX_LINK_SECONDS: u64 = 7 * 24 * 60 * 60;

/// `GET /fleet/v2/cluster/users`
pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<Vec<User>>, ApiError> {
    let list = api
        .cluster()?
        .records
        .read_access_list()
        .await
        .map_err(|error| ApiError::registry("reading the users", &error))?;
    let now = clock::unix_time().as_secs();
    let users = list.users.iter().map(|(name, user)| User {
        name: name.clone(),
        role: user.role,
        namespaces: user.namespaces().to_vec(),
        expires: user.expiry().map(millis),
        needs_certificate: !list.admits(user, now),
    });
    Ok(Json::of(&users.collect::<Vec<_>>()))
}

/// `PUT /fleet/v2/cluster/users/NAME` adds a user, or replaces the certificate and the role.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: JsonBody<UserRequest>,
) -> Result<Json<UserResponse>, ApiError> {
    let cluster = api.cluster()?;
    check_user_name(&name).map_err(ApiError::bad_request)?;
    let request = body.read().await?;
    let namespaces = request.namespaces;
    if request.role == Role::Admin && !namespaces.is_empty() {
        return Err(ApiError::bad_request(
            "an admin cannot be limited to namespaces; use the role operator",
        ));
    }
    let expires = expiry(request.valid_seconds)?;
    let authority = read_authority(cluster).await?;
    let (role, request) = (request.role, request.certificate_request);
    let (user, response) = issue(cluster, authority, request, &name, role, expires).await?;
    cluster
        .records
        .put_user(&name, &user.limited_to(namespaces.clone()))
        .await
        .map_err(|error| ApiError::registry("adding a user", &error))?;
    Ok(Json::of(&UserResponse {
        namespaces,
        ..response
    }))
}

/// `POST /fleet/v2/cluster/users/NAME/renewal` gives a user a new certificate.
///
/// The certificate in use stays valid, so a user whose new one gets lost on its way keeps access.
pub(crate) async fn renew(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: JsonBody<RenewalRequest>,
) -> Result<Json<UserResponse>, ApiError> {
    let (cluster, request) = (api.cluster()?, body.read().await?);
    let failed = |error| ApiError::registry("renewing a user", &error);
    let list = cluster.records.read_access_list().await.map_err(failed)?;
    let present = list.users.get(&name);
    let present = present.ok_or_else(|| ApiError::not_found("user does not exist"))?;
    let expires = expiry(request.valid_seconds)?;
    if expires.is_none() && present.expiry().is_some() {
        return Err(ApiError::bad_request(
            "the user expires; say for how long to renew, as with --expires 90d",
        ));
    }
    let in_use = request
        .certificate_in_use
        .as_deref()
        .map(Fingerprint::of_pem);
    let in_use = in_use.transpose().map_err(ApiError::bad_request)?;
    let kept = in_use
        .map(|fingerprint| fingerprint.to_string())
        .filter(|fingerprint| present.has_certificate(fingerprint))
        .unwrap_or_else(|| present.latest_fingerprint().to_owned());

    let (authority, request) = (read_authority(cluster).await?, request.certificate_request);
    let (new, response) = issue(cluster, authority, request, &name, present.role, expires).await?;
    let namespaces = present.namespaces().to_vec();
    let renewed = cluster.records.change_user(&name, |user| {
        // another admin may have added the user again meanwhile, with other rights
        let is_same = user.latest_fingerprint() == present.latest_fingerprint();
        *user = UserRecord {
            previous_fingerprint: Some(kept.clone()),
            sign_ins: user.sign_ins.clone(),
            unknown_fields: user.unknown_fields.clone(),
            ..new.clone().limited_to(namespaces.clone())
        };
        is_same
    });
    if !renewed.await.map_err(failed)? {
        return Err(ApiError::conflict("the user has just changed; try again"));
    }
    Ok(Json::of(&UserResponse {
        namespaces,
        ..response
    }))
}

/// Returns the end of a certificate that is issued now, in seconds since the Unix epoch.
fn expiry(valid_seconds: Option<u64>) -> Result<Option<u64>, ApiError> {
    if valid_seconds.is_some_and(|seconds| !(1..=MAX_VALID_SECONDS).contains(&seconds)) {
        return Err(ApiError::bad_request(
            "a certificate that expires is valid for at least one second and at most 100 years",
        ));
    }
    Ok(valid_seconds.map(|seconds| clock::unix_time().as_secs() + seconds))
}

/// Signs a user's certificate. Returns the record that makes members accept it, and what the user
/// needs.
pub(super) async fn issue(
    cluster: &ClusterHandle,
    authority: Authority,
    certificate_request: String,
    name: &str,
    role: Role,
    expires: Option<u64>,
) -> Result<(UserRecord, UserResponse), ApiError> {
    let ca = authority.certificate().to_owned();
    let ca_generation = authority.lineage().generation;
    let subject = Subject::User(name.to_owned());
    let certificate = sign(authority, certificate_request, subject, expires).await?;
    let fingerprint = Fingerprint::of_pem(&certificate).map_err(ApiError::bad_request)?;
    let record = UserRecord {
        fingerprint: fingerprint.to_string(),
        role,
        expires,
        ca_generation,
        previous_fingerprint: None,
        sign_ins: Vec::new(),
        limit: None,
        unknown_fields: model::UnknownFields::default(),
    };
    let response = UserResponse {
        ca,
        certificate,
        members: cluster.access_list.addresses(),
        expires: expires.map(millis),
        namespaces: Vec::new(),
    };
    Ok((record, response))
}

fn millis(seconds: u64) -> u64 {
    seconds.saturating_mul(1000)
}

/// `DELETE /fleet/v2/cluster/users/NAME` removes a user and revokes the certificate.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
) -> Result<NoContent, ApiError> {
    if matches!(&caller, Caller::User { name: own, .. } if *own == name) {
        let findings = vec![lost_login(&name).into()];
        judge.admit_with(Change::default(), findings).await?;
    }
    let removed = api.cluster()?.records.remove_user(&name).await;
    if removed.map_err(|error| ApiError::registry("removing a user", &error))? {
        Ok(NoContent)
    } else {
        Err(ApiError::not_found("user does not exist"))
    }
}

/// `POST /fleet/v2/cluster/users/NAME/sign-in` creates a link to the permanent address of the web UI.
pub(crate) async fn sign_in(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<SignInRequest>,
) -> Result<Json<SignInLink>, ApiError> {
    if let Caller::User {
        name: own, role, ..
    } = caller
        && own != name
        && role < Role::Admin
    {
        return Err(ApiError::denied(&Denied::Role {
            has: role,
            needs: Role::Admin,
        }));
    }
    let SignInRequest { valid_seconds } = body.read().await?;
    if !(1..=MAX_LINK_SECONDS).contains(&valid_seconds) {
        return Err(ApiError::bad_request(
            "a link is valid for at least one second and at most 7 days",
        ));
    }
    let cluster = api.cluster()?;
    let origin = api.web_url.as_ref().ok_or_else(|| {
        ApiError::conflict(
            "the web UI has no permanent address: set web_url in fleet.conf of every machine, or use \
             \"fleetctl ui\"",
        )
    })?;
    let list = cluster.records.read_access_list().await;
    let list = list.map_err(|error| ApiError::registry("reading the users", &error))?;
    let now = clock::unix_time().as_secs();
    if list
        .users
        .get(&name)
        .is_some_and(|user| !list.admits(user, now))
    {
        return Err(ApiError::conflict(
            "the user's certificate has ended; renew it with \"fleetctl cluster user renew\"",
        ));
    }
    let expires = now + valid_seconds;
    let secret = sign_ins::invite(cluster, &name, expires).await?;
    let secret = secret.ok_or_else(|| ApiError::not_found("user does not exist"))?;
    Ok(Json::of(&SignInLink {
        url: format!("{origin}/sign-in/{secret}"),
        expires: millis(expires),
    }))
}
