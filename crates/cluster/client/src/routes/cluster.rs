//! The cluster itself: members, join tokens, users, backups.

use std::time::Duration;

use api_types::v2;
use hyper::body::Bytes;

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

/// How long the members may take to test their disks, links and clocks.
const TEST_TIME: Duration = Duration::from_secs(8);
/// How long they may take to try all paths.
const CHECK_TIME: Duration = Duration::from_secs(60);

impl Client {
    /// Returns the protocols that the server and its cluster support.
    pub fn capabilities(&self) -> Request<v2::Capabilities> {
        self.get("/capabilities")
    }

    /// Returns the members and their health.
    pub fn cluster_status(&self) -> Request<v2::ClusterStatus> {
        self.get("/cluster")
    }

    /// Returns the members and their health, after they have tested their disks, links and clocks.
    pub fn diagnose_cluster(&self) -> Request<v2::ClusterStatus> {
        self.get("/cluster?diagnose=now").taking(TEST_TIME)
    }

    /// Returns the members and their health, with the results of recent tests.
    pub fn recent_diagnosis(&self) -> Request<v2::ClusterStatus> {
        self.get("/cluster?diagnose=recent").taking(TEST_TIME)
    }

    /// Returns the problems of the machines, and those of the units with these names in this set.
    pub fn problems(
        &self,
        units: &[String],
        set: Option<&str>,
        check: Option<v2::Recheck>,
    ) -> Request<v2::Problems> {
        let request = self.get("/problems").query("unit", units).query("set", set);
        request
            .query("check", check.map(v2::Recheck::as_str))
            .taking(TEST_TIME)
    }

    /// Has the machines try the paths between them.
    pub fn check_paths(&self) -> Request<v2::PathCheck> {
        self.post("/cluster/check").taking(CHECK_TIME)
    }

    /// Sets the network whose addresses the machines give each other.
    pub fn prefer_network(&self, network: v2::PreferredNetwork) -> Request<()> {
        self.put("/cluster/preferred-network").json(&network).slow()
    }

    /// Returns the certificates that members accept, and the addresses of the members: for machines
    /// only.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn access_list(&self) -> Result<Bytes, ClientError> {
        self.get::<()>("/cluster/access-list").slow().bytes().await
    }

    /// Requests membership for a machine.
    pub fn join(&self, request: &v2::JoinRequest) -> Request<v2::JoinResponse> {
        self.post("/cluster/join").json(request).slow()
    }

    /// Creates a join token.
    pub fn new_token(&self, request: &v2::TokenRequest) -> Request<v2::Token> {
        self.post("/cluster/tokens").json(request).slow()
    }

    /// Revokes all join tokens.
    pub fn revoke_tokens(&self) -> Request<()> {
        self.delete("/cluster/tokens").slow()
    }

    /// Removes a machine from the cluster and revokes its certificate.
    pub fn remove_member(&self, id: &str, force: bool) -> Request<()> {
        let path = format!("/cluster/members/{}", percent_encode(id));
        self.delete(&path).flag("force", force).slow()
    }

    /// Returns the state of the cluster's network.
    pub fn network(&self) -> Request<v2::NetworkStatus> {
        self.get("/cluster/network").slow()
    }

    /// Begins the trial of the network.
    pub fn enable_network(&self, request: &v2::NetworkRequest) -> Request<()> {
        self.put("/cluster/network").json(request).slow()
    }

    /// Switches the network off.
    pub fn disable_network(&self) -> Request<()> {
        self.delete("/cluster/network").slow()
    }

    /// Lists the users of the cluster.
    pub fn users(&self) -> Request<Vec<v2::User>> {
        self.get("/cluster/users")
    }

    /// Adds a user, or replaces the certificate and the role of an existing one.
    pub fn put_user(&self, name: &str, request: &v2::UserRequest) -> Request<v2::UserResponse> {
        self.put(&user(name)).json(request).slow()
    }

    /// Gives a user a new certificate. The one in use stays valid.
    pub fn renew_user(
        &self,
        name: &str,
        request: &v2::RenewalRequest,
    ) -> Request<v2::UserResponse> {
        let renewal = self.post(&(user(name) + "/renewal"));
        renewal.json(request).slow()
    }

    /// Creates a link with which a browser signs in to the web UI as a user.
    pub fn sign_in_link(&self, name: &str, valid_seconds: u64) -> Request<v2::SignInLink> {
        let request = self.post(&(user(name) + "/sign-in"));
        request.json(&v2::SignInRequest { valid_seconds }).slow()
    }

    /// Removes a user and revokes the certificate.
    pub fn remove_user(&self, name: &str) -> Request<()> {
        self.delete(&user(name)).slow()
    }

    /// Begins to replace the cluster's CA.
    pub fn replace_ca(&self, request: &v2::ReplaceCaRequest) -> Request<v2::ReplaceCaResponse> {
        let route = self.post("/cluster/ca");
        route.json(request).slow()
    }

    /// Returns a backup of all records. It contains the CA's private key.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn backup(&self) -> Result<Bytes, ClientError> {
        self.get::<()>("/cluster/backup").slow().bytes().await
    }

    /// Returns what a backup contains.
    pub fn inspect_backup(&self, backup: Vec<u8>) -> Request<v2::BackupSummary> {
        self.post("/cluster/inspect-backup").body(backup).slow()
    }

    /// Replaces all records with those of a backup.
    pub fn restore(&self, backup: Vec<u8>) -> Request<()> {
        self.post("/cluster/restore").body(backup).slow()
    }

    /// Returns what would be lost if the machine continued alone as a new cluster.
    pub fn recover_status(&self) -> Request<v2::RecoverStatus> {
        self.get("/cluster/recover").slow()
    }

    /// Makes the machine continue alone as a new cluster.
    pub fn recover(&self) -> Request<()> {
        self.post("/cluster/recover").slow()
    }

    /// Returns where the backups of volumes go, and their key. With a `target`, it sets that first.
    pub fn backup_target(&self, target: Option<&v2::BackupTarget>) -> Request<v2::BackupTarget> {
        let request = match target {
            Some(target) => self.put("/cluster/backup-target").json(target),
            None => self.get("/cluster/backup-target"),
        };
        request.slow()
    }
}

fn user(name: &str) -> String {
    format!("/cluster/users/{}", percent_encode(name))
}
