//! Requests about the cluster itself: members, join tokens, users, backups.

use std::time::Duration;

use api_types::v2::{
    BackupSummary, ClusterStatus, JoinRequest, JoinResponse, RecoverStatus, ReplaceCaRequest,
    ReplaceCaResponse, SignInLink, SignInRequest, Token, TokenRequest, User, UserRequest,
    UserResponse,
};
use hyper::Method;
use hyper::body::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::percent_encode;
use crate::response::{check_v2_status, decode};
use crate::{Client, ClientError};

/// How much longer than other requests these may take: the members check a new machine's port,
/// agree on a change of the membership, or write a backup.
const EXTRA_TIME: Duration = Duration::from_secs(60);

/// The same for the tests of a diagnosis.
const TEST_TIME: Duration = Duration::from_secs(6);

impl Client {
    /// Returns the members and their health.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, ClientError> {
        self.get("/fleet/v2/cluster").await
    }

    /// Like [`cluster_status`](Self::cluster_status), after the members have tested their disks,
    /// links and clocks. That takes seconds if one of them does not answer.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn diagnose_cluster(&self) -> Result<ClusterStatus, ClientError> {
        let path = "/fleet/v2/cluster?diagnose=now";
        let (status, body) = self
            .http
            .request(Method::GET, path, None, TEST_TIME)
            .await?;
        decode(path, &check_v2_status(status, body)?)
    }

    /// Like [`diagnose_cluster`](Self::diagnose_cluster), with the results of recent tests.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn recent_diagnosis(&self) -> Result<ClusterStatus, ClientError> {
        self.get("/fleet/v2/cluster?diagnose=recent").await
    }

    /// Returns the certificates that count and the addresses of the members, as JSON: for machines only.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn access_list(&self) -> Result<Bytes, ClientError> {
        self.send_slowly(Method::GET, "/fleet/v2/cluster/access-list", None)
            .await
    }

    /// Requests membership for a machine.
    ///
    /// # Errors
    /// If the request fails or is refused.
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, ClientError> {
        self.exchange(Method::POST, "/fleet/v2/cluster/join", request)
            .await
    }

    /// Creates a join token.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn new_token(&self, request: &TokenRequest) -> Result<Token, ClientError> {
        self.exchange(Method::POST, "/fleet/v2/cluster/tokens", request)
            .await
    }

    /// Revokes all join tokens.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn revoke_tokens(&self) -> Result<(), ClientError> {
        self.send_slowly(Method::DELETE, "/fleet/v2/cluster/tokens", None)
            .await?;
        Ok(())
    }

    /// Removes a machine from the cluster and revokes its certificate.
    ///
    /// # Errors
    /// If the request fails, or the machine is not a member.
    pub async fn remove_member(&self, machine_id: &str, force: bool) -> Result<(), ClientError> {
        let id = percent_encode(machine_id);
        let query = if force { "?force=1" } else { "" };
        let path = format!("/fleet/v2/cluster/members/{id}{query}");
        self.send_slowly(Method::DELETE, &path, None).await?;
        Ok(())
    }

    /// Lists the users of the cluster.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn users(&self) -> Result<Vec<User>, ClientError> {
        self.get("/fleet/v2/cluster/users").await
    }

    /// Adds a user, or replaces the certificate and the role of an existing one.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn put_user(
        &self,
        name: &str,
        request: &UserRequest,
    ) -> Result<UserResponse, ClientError> {
        self.exchange(Method::PUT, &user_path(name), request).await
    }

    /// Begins to replace the cluster's CA.
    ///
    /// # Errors
    /// If the request fails or is refused.
    pub async fn replace_ca(
        &self,
        request: &ReplaceCaRequest,
    ) -> Result<ReplaceCaResponse, ClientError> {
        self.exchange(Method::POST, "/fleet/v2/cluster/ca", request)
            .await
    }

    /// Creates a link with which a browser signs in to the web page as a user.
    ///
    /// # Errors
    /// If the request fails, the user does not exist, or the page has no permanent address.
    pub async fn sign_in_link(
        &self,
        name: &str,
        valid_seconds: u64,
    ) -> Result<SignInLink, ClientError> {
        let path = format!("{}/sign-in", user_path(name));
        self.exchange(Method::POST, &path, &SignInRequest { valid_seconds })
            .await
    }

    /// Removes a user and revokes the certificate.
    ///
    /// # Errors
    /// If the request fails, or the user does not exist.
    pub async fn remove_user(&self, name: &str) -> Result<(), ClientError> {
        self.send_slowly(Method::DELETE, &user_path(name), None)
            .await?;
        Ok(())
    }

    /// Returns a backup of all records. It contains the CA's private key.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn backup(&self) -> Result<Bytes, ClientError> {
        self.send_slowly(Method::GET, "/fleet/v2/cluster/backup", None)
            .await
    }

    /// Returns what a backup contains.
    ///
    /// # Errors
    /// If the request fails, or the backup is malformed.
    pub async fn inspect_backup(&self, backup: Vec<u8>) -> Result<BackupSummary, ClientError> {
        let path = "/fleet/v2/cluster/inspect-backup";
        decode(
            path,
            &self.send_slowly(Method::POST, path, Some(backup)).await?,
        )
    }

    /// Replaces all records with those of a backup.
    ///
    /// # Errors
    /// If the request fails, or the backup is malformed.
    pub async fn restore(&self, backup: Vec<u8>) -> Result<(), ClientError> {
        self.send_slowly(Method::POST, "/fleet/v2/cluster/restore", Some(backup))
            .await?;
        Ok(())
    }

    /// Returns what would be lost if the machine continued alone as a new cluster.
    ///
    /// # Errors
    /// If the request fails, or the cluster has a leader.
    pub async fn recover_status(&self) -> Result<RecoverStatus, ClientError> {
        self.get_slowly("/fleet/v2/cluster/recover").await
    }

    /// Makes the machine continue alone as a new cluster.
    ///
    /// # Errors
    /// If the request fails, or the cluster has a leader.
    pub async fn recover(&self) -> Result<(), ClientError> {
        self.send_slowly(Method::POST, "/fleet/v2/cluster/recover", None)
            .await?;
        Ok(())
    }

    /// Requests a JSON object that takes the server longer to collect.
    pub(crate) async fn get_slowly<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<T, ClientError> {
        decode(path, &self.send_slowly(Method::GET, path, None).await?)
    }

    /// Sends a JSON object and decodes the response.
    pub(crate) async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(request).ok();
        decode(path, &self.send_slowly(method, path, body).await?)
    }

    /// Sends a request that takes the server longer to answer.
    async fn send_slowly(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Bytes, ClientError> {
        let (status, response) = self.http.request(method, path, body, EXTRA_TIME).await?;
        check_v2_status(status, response).map_err(|error| self.format_error(error))
    }
}

fn user_path(name: &str) -> String {
    format!("/fleet/v2/cluster/users/{}", percent_encode(name))
}
