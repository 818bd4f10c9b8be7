//! `/fleet/v2/cluster/users`: the people who may use the cluster from elsewhere.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use fleet::v2::{User, UserRequest, UserResponse};
use identity::{Fingerprint, Subject, check_user_name};
use registry::UserRecord;

use super::{read_authority, sign};
use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::request::read_json;

/// `GET /fleet/v2/cluster/users`
pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Response, ApiError> {
    let list = api
        .cluster()?
        .records
        .read_access_list()
        .await
        .map_err(|error| ApiError::registry("reading the users", &error))?;
    let users = list.users.into_iter().map(|(name, user)| User {
        name,
        role: user.role,
    });
    Ok(json::response(&users.collect::<Vec<_>>()))
}

/// `PUT /fleet/v2/cluster/users/NAME` adds a user, or replaces the certificate and the role.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, ApiError> {
    let cluster = api.cluster()?;
    check_user_name(&name).map_err(ApiError::bad_request)?;
    let request: UserRequest = read_json(body).await?;
    let authority = read_authority(cluster).await?;
    let subject = Subject::User(name.clone());
    let certificate = sign(authority, request.certificate_request, subject).await?;
    let fingerprint = Fingerprint::of_pem(&certificate).map_err(ApiError::bad_request)?;
    let user = UserRecord {
        fingerprint: fingerprint.to_string(),
        role: request.role,
    };
    cluster
        .records
        .put_user(&name, &user)
        .await
        .map_err(|error| ApiError::registry("adding a user", &error))?;
    Ok(json::response(&UserResponse {
        ca: cluster.identity.ca.clone(),
        certificate,
        members: cluster.access_list.addresses(),
    }))
}

/// `DELETE /fleet/v2/cluster/users/NAME` removes a user and revokes the certificate.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let removed = api.cluster()?.records.remove_user(&name).await;
    if removed.map_err(|error| ApiError::registry("removing a user", &error))? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::not_found("user does not exist"))
    }
}
