//! Sets and their deployments.
//!
//! A server of an earlier release fails these requests with status 501, as does one whose cluster
//! still has such a machine; see [`ClientError::lacks_deployments`].

use api_types::v2::{ApplyRequest, Deployment, Plan, PromoteRequest, Set, SetDiff, UndoRequest};
use hyper::{Method, StatusCode};

use crate::client::percent_encode;
use crate::{Client, ClientError, Watch};

impl Client {
    /// Lists the sets.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn sets(&self) -> Result<Vec<Set>, ClientError> {
        self.get("/fleet/v2/sets").await.map_err(too_old)
    }

    /// Lists the sets that have deployments, without counting their units.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn brief_sets(&self) -> Result<Vec<Set>, ClientError> {
        self.get("/fleet/v2/sets?brief=1").await.map_err(too_old)
    }

    /// Returns what a directory would change.
    ///
    /// # Errors
    /// If the request fails. With status 409, each line of the message is a reason to refuse the
    /// directory.
    pub async fn plan_set(&self, set: &str, request: &ApplyRequest) -> Result<Plan, ClientError> {
        self.send_directory(&path(set, "plan"), request).await
    }

    /// Records a directory as the next deployment of a set, or joins the same one in progress.
    ///
    /// # Errors
    /// As for [`plan_set`](Self::plan_set).
    pub async fn apply_set(&self, set: &str, request: &ApplyRequest) -> Result<Plan, ClientError> {
        self.send_directory(&path(set, "deployments"), request)
            .await
    }

    async fn send_directory(
        &self,
        path: &str,
        request: &ApplyRequest,
    ) -> Result<Plan, ClientError> {
        let response = match self.exchange(Method::POST, path, request).await {
            // 1.2.0 remembers neither the directory nor the variables
            Err(error) if lacks_field(&error, "directory") || lacks_field(&error, "variables") => {
                let mut request = request.clone();
                request.directory.clear();
                request.variables = model::deployment::VariableNames::default();
                self.exchange(Method::POST, path, &request).await
            }
            response => response,
        };
        response.map_err(too_old)
    }

    /// Records the return of a set to an earlier deployment.
    ///
    /// # Errors
    /// If the request fails, or there is no such deployment.
    pub async fn undo_set(&self, set: &str, request: &UndoRequest) -> Result<Plan, ClientError> {
        let path = path(set, "undo");
        let response = self.exchange(Method::POST, &path, request).await;
        response.map_err(too_old)
    }

    /// Lets a deployment continue beyond its canaries; by default the latest one.
    ///
    /// # Errors
    /// If the request fails, or the deployment has ended without success.
    pub async fn promote(
        &self,
        set: &str,
        deployment: Option<u64>,
    ) -> Result<Deployment, ClientError> {
        let (path, request) = (path(set, "promote"), PromoteRequest { deployment });
        match self.exchange(Method::POST, &path, &request).await {
            Err(ClientError::NoApiV2) => Err(ClientError::Api {
                code: StatusCode::NOT_IMPLEMENTED.as_u16(),
                message: "the server has no canaries: they need fleetd 1.3.0".to_owned(),
            }),
            response => response,
        }
    }

    /// Notes that a directory was not sent because it is invalid. An undo without a number then
    /// changes nothing.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn note_refusal(&self, set: &str) -> Result<(), ClientError> {
        let response = self.send(Method::POST, &path(set, "refusal"), None).await;
        response.map(drop).map_err(too_old)
    }

    /// Deletes a set with its deployments.
    ///
    /// # Errors
    /// If the request fails, or the set has units.
    pub async fn delete_set(&self, set: &str) -> Result<(), ClientError> {
        let path = path(set, "");
        let response = self
            .send(Method::DELETE, path.trim_end_matches('/'), None)
            .await;
        response.map(drop).map_err(too_old)
    }

    /// Lists the kept deployments of a set without their units, latest first.
    ///
    /// # Errors
    /// If the request fails, or the set has no deployments.
    pub async fn deployments(&self, set: &str) -> Result<Vec<Deployment>, ClientError> {
        self.get(&path(set, "deployments")).await.map_err(too_old)
    }

    /// Returns a deployment with all its units.
    ///
    /// # Errors
    /// If the request fails, or the deployment is not kept.
    pub async fn deployment(&self, set: &str, number: u64) -> Result<Deployment, ClientError> {
        let path = path(set, &format!("deployments/{number}"));
        self.get(&path).await.map_err(too_old)
    }

    /// Compares two deployments. By default, `to` is the latest one, and `from` the one before `to`.
    ///
    /// # Errors
    /// If the request fails, or a deployment is not kept.
    pub async fn diff_deployments(
        &self,
        set: &str,
        from: Option<u64>,
        to: Option<u64>,
    ) -> Result<SetDiff, ClientError> {
        let [from, to] = [from, to].map(|it| it.map_or_else(String::new, |it| it.to_string()));
        let path = path(set, &format!("diff?from={from}&to={to}"));
        self.get(&path).await.map_err(too_old)
    }

    /// Follows a deployment. Each change has only the units whose progress has changed.
    ///
    /// # Errors
    /// If the server cannot be reached for a while, or the deployment is not kept.
    pub async fn watch_deployment(
        &self,
        set: &str,
        number: u64,
    ) -> Result<Watch<Deployment>, ClientError> {
        self.watch(path(set, &format!("deployments/{number}?follow=1")))
            .await
    }
}

impl ClientError {
    /// Whether a request has failed because the server, or another machine, runs a release without
    /// deployments.
    pub fn lacks_deployments(&self) -> bool {
        matches!(self, ClientError::Api { code: 501, .. })
    }
}

/// A server that does not know a path answers as one without API v2 does.
fn too_old(error: ClientError) -> ClientError {
    match error {
        ClientError::NoApiV2 => ClientError::Api {
            code: StatusCode::NOT_IMPLEMENTED.as_u16(),
            message: "the server takes no deployments: they need fleetd 1.2.0".to_owned(),
        },
        // not 501, after which fleetctl would apply the directory without a deployment
        error if lacks_field(&error, "keepCredentials") => ClientError::Api {
            code: StatusCode::BAD_REQUEST.as_u16(),
            message:
                "--keep-credentials needs fleetd 1.3.0: upgrade the server, or leave the option out"
                    .to_owned(),
        },
        error => error,
    }
}

/// Whether the server has refused a request because it does not know a field.
fn lacks_field(error: &ClientError, field: &str) -> bool {
    matches!(error, ClientError::Api { code: 400, message }
        if message.contains(&format!("unknown field `{field}`")))
}

/// A set may have any name, including `..`.
fn path(set: &str, rest: &str) -> String {
    let set = percent_encode(set).replace('.', "%2E");
    format!("/fleet/v2/sets/{set}/{rest}")
}
