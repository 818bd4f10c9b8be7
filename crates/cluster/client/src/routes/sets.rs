//! Sets, their deployments, and rollouts.

use api_types::v2::{self, Deployment, Plan};
use hyper::Method;

use crate::client::percent_encode;
use crate::{Client, ClientError, Request, Watch};

impl Client {
    /// Lists the sets.
    pub fn sets(&self) -> Request<Vec<v2::Set>> {
        self.get("/sets")
    }

    /// Lists the sets that have deployments, without counting their units.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn brief_sets(&self) -> Result<Vec<v2::Set>, ClientError> {
        let sets = self.get("/sets?brief=1").if_supported().await?;
        Ok(sets.unwrap_or_default())
    }

    /// Returns what a directory would change. With status 409, each line of the message is a reason
    /// to refuse the directory.
    pub fn plan_set(&self, set: &str, request: &v2::ApplyRequest) -> Request<Plan> {
        self.set(Method::POST, set, "/plan").json(request).slow()
    }

    /// Records a directory as the next deployment of a set, or joins the same one in progress.
    pub fn apply_set(&self, set: &str, request: &v2::ApplyRequest) -> Request<Plan> {
        self.set(Method::POST, set, "/deployments")
            .json(request)
            .slow()
    }

    /// Records the return of a set to an earlier deployment.
    pub fn undo_set(&self, set: &str, request: &v2::UndoRequest) -> Request<Plan> {
        self.set(Method::POST, set, "/undo").json(request).slow()
    }

    /// Lists the variables in the credentials that the units of a set read, without their values.
    pub fn variables(&self, set: &str) -> Request<Vec<v2::Variable>> {
        self.set(Method::GET, set, "/variables")
    }

    /// Records a deployment that sets and removes variables of a set. The status is 409 while
    /// another deployment of the set is in progress.
    pub fn change_variables(&self, set: &str, request: &v2::VariablesRequest) -> Request<Plan> {
        let post = self.set(Method::POST, set, "/variables");
        post.json(request).slow()
    }

    /// Lets a deployment continue beyond its canaries; by default the latest one.
    pub fn promote(&self, set: &str, deployment: Option<u64>) -> Request<Deployment> {
        let request = self.set(Method::POST, set, "/promote");
        request.json(&v2::PromoteRequest { deployment }).slow()
    }

    /// Notes that a directory was not sent because it is invalid. An undo without a number then
    /// changes nothing.
    pub fn note_refusal(&self, set: &str) -> Request<()> {
        self.set(Method::POST, set, "/refusal")
    }

    /// Deletes a set that has no units, with its deployments.
    pub fn delete_set(&self, set: &str) -> Request<()> {
        self.set(Method::DELETE, set, "")
    }

    /// Lists the kept deployments of a set without their units, latest first.
    pub fn deployments(&self, set: &str) -> Request<Vec<Deployment>> {
        self.set(Method::GET, set, "/deployments")
    }

    /// Returns a deployment with all its units.
    pub fn deployment(&self, set: &str, number: u64) -> Request<Deployment> {
        self.set(Method::GET, set, &format!("/deployments/{number}"))
    }

    /// Compares two deployments. By default, `to` is the latest one, and `from` the one before
    /// `to`.
    pub fn diff_deployments(
        &self,
        set: &str,
        from: Option<u64>,
        to: Option<u64>,
    ) -> Request<v2::SetDiff> {
        let request = self.set(Method::GET, set, "/diff");
        request.query("from", from).query("to", to)
    }

    /// Follows a deployment. Each change has only the units whose progress has changed.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn watch_deployment(
        &self,
        set: &str,
        number: u64,
    ) -> Result<Watch<Deployment>, ClientError> {
        self.deployment(set, number).follow().await
    }

    /// Lists the latest rollout of one service, or of each.
    pub fn rollouts(&self, service: Option<&str>) -> Request<Vec<v2::Rollout>> {
        self.get("/rollouts").query("service", service)
    }

    /// Follows the rollouts of these services.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn watch_rollouts(
        &self,
        services: &[String],
    ) -> Result<Watch<v2::Rollout>, ClientError> {
        self.get("/rollouts")
            .query("service", services)
            .follow()
            .await
    }

    /// A request for a path below a set. Dots are encoded, because a set may even be named `..`.
    fn set<T>(&self, method: Method, set: &str, rest: &str) -> Request<T> {
        let path = format!("/sets/{}{rest}", percent_encode(set).replace('.', "%2E"));
        self.v2(method, &path)
    }
}
