//! Units: what they do, and checks of their files.
//!
//! `units` are names, templates or patterns; none select all units.

use api_types::v2;
use model::{Namespace, Verb};

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

impl Client {
    /// Lists all units without their files, by name.
    pub fn unit_summaries(&self) -> Request<Vec<v2::UnitSummary>> {
        self.get("/units")
    }

    /// Lists the status of all units, by name.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unit_statuses(&self) -> Result<Vec<v2::UnitStatus>, ClientError> {
        match self.get("/state").if_supported().await? {
            Some(statuses) => Ok(statuses),
            None => self.unit_statuses_by_name().await,
        }
    }

    /// Explains the placement of a unit. `None` if the unit does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn explain(&self, unit: &str) -> Result<Option<v2::Explanation>, ClientError> {
        self.get(&path(unit, "why")).if_found().await
    }

    /// Returns what `systemctl status` prints about a unit on a machine, without colors.
    pub fn unit_report(&self, unit: &str, machine_id: &str) -> Request<v2::UnitReport> {
        let request = self.get(&path(unit, "status")).slow();
        request.query("machine", [machine_id])
    }

    /// Returns the present version of a unit and the earlier ones, latest first.
    pub fn unit_versions(&self, unit: &str) -> Request<Vec<v2::UnitVersion>> {
        self.get(&path(unit, "versions"))
    }

    /// Returns a unit, or a template with its instances, to an earlier version.
    pub fn undo_unit(&self, unit: &str, request: &v2::UnitUndoRequest) -> Request<v2::UnitUndo> {
        let route = self.post(&path(unit, "undo"));
        route.json(request).slow()
    }

    /// Asks the cluster to restart, reload or stop units. It does so even if the client ends.
    pub fn order(&self, verb: Verb, units: Vec<String>) -> Request<v2::OrderResponse> {
        let verb = verb.to_string();
        self.post("/orders").json(&v2::OrderRequest { verb, units })
    }

    /// Lists units that machines run although they are not in the cluster's records.
    pub fn orphans(&self) -> Request<Vec<v2::Orphan>> {
        self.get("/orphans")
    }

    /// Returns the last `limit` runs of each job, latest first. A timer stands for its service.
    pub fn runs(&self, units: &[String], limit: usize) -> Request<Vec<v2::UnitRun>> {
        self.get("/runs")
            .query("unit", units)
            .query("limit", [limit])
    }

    /// Returns the memory and processor time of units, on all machines or on the one with this ID.
    pub fn usage(&self, units: &[String], id: Option<&str>) -> Request<v2::Usage> {
        self.get("/usage").query("unit", units).query("machine", id)
    }

    /// Returns the machines' own drop-ins that override the files of units.
    pub fn overrides(&self, units: &[String]) -> Request<v2::Overrides> {
        self.get("/overrides").query("unit", units)
    }

    /// Returns when timers elapse next.
    pub fn timers(&self, units: &[String]) -> Request<v2::Timers> {
        self.get("/timers").query("unit", units)
    }

    /// Returns where running units listen: on all ports, or on those with this name or number.
    pub fn unit_endpoints(
        &self,
        units: &[String],
        port: Option<&str>,
    ) -> Request<Vec<v2::Endpoint>> {
        self.get("/endpoints")
            .query("unit", units)
            .query("port", port)
    }

    /// Returns the answer for a DNS name of the cluster or for the name of a unit, with its reason.
    pub fn resolve(&self, name: &str, namespace: Option<&Namespace>) -> Request<v2::Resolution> {
        self.get(&format!("/names/{}", percent_encode(name)))
            .query("namespace", namespace)
    }

    /// Asks the server's systemd about unit files. Nothing is stored.
    pub fn check(&self, request: &v2::CheckRequest) -> Request<v2::CheckResult> {
        self.post("/check").json(request).slow()
    }

    /// Returns what podman's generator rejects; status 409 if no machine has podman.
    pub fn check_quadlets(&self, request: &v2::QuadletCheckRequest) -> Request<v2::CheckResult> {
        self.podman("check").json(request)
    }

    /// Starts or follows the pull of a Quadlet's image. Returns within about a second.
    pub fn pull_image(&self, request: &v2::ImageRequest) -> Request<v2::ImageStatus> {
        self.podman("image").json(request)
    }

    /// Returns the paths that the image of a Quadlet declares as volumes.
    pub fn image_volumes(&self, request: &v2::ImageRequest) -> Request<Vec<String>> {
        self.podman("image-volumes").json(request)
    }

    fn podman<T>(&self, path: &str) -> Request<T> {
        self.post(&format!("/quadlets/{path}")).slow()
    }
}

pub(super) fn path(unit: &str, rest: &str) -> String {
    format!("/units/{}/{rest}", percent_encode(unit))
}
