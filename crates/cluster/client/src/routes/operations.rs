//! Work that the cluster carries out: moves, `scale`, `rebalance`, reboots, and volumes.

use api_types::v2;
use api_types::warning::Warning;

use super::units;
use crate::client::percent_encode;
use crate::{Client, ClientError, Request, Watch};

impl Client {
    /// Requests that a unit be moved to a machine; with `force`, even the last ready instance.
    pub fn move_unit(&self, unit: &str, request: &v2::MoveRequest) -> Request<v2::Operation> {
        self.put(&units::path(unit, "machine"))
            .flag("operation", true)
            .json(request)
            .slow()
    }

    /// Returns the warnings that changes would get.
    pub fn warnings(&self, changes: &v2::Proposal) -> Request<Vec<Warning>> {
        self.post("/warnings").json(changes).slow()
    }

    /// Sets the number of instances of a template.
    pub fn scale(&self, template: &str, request: &v2::ScaleRequest) -> Request<v2::Scaled> {
        self.post(&units::path(template, "scale"))
            .json(request)
            .slow()
    }

    /// Plans a rebalance with at most `max_moves` moves.
    pub fn rebalance(&self, max_moves: Option<u32>) -> Request<v2::Rebalance> {
        self.get("/rebalance").query("max", max_moves)
    }

    /// Begins a rebalance, or joins the one in progress.
    pub fn begin_rebalance(&self, max_moves: Option<u32>) -> Request<v2::Rebalancing> {
        self.post("/rebalance").query("max", max_moves).slow()
    }

    /// Lists the operations in progress and the recent ones, the oldest first.
    pub fn operations(&self) -> Request<Vec<v2::Operation>> {
        self.get("/operations").flag("all", true)
    }

    /// Reads an operation.
    pub fn operation(&self, name: &str) -> Request<v2::Operation> {
        self.get(&path(name))
    }

    /// Cancels an operation.
    pub fn cancel_operation(&self, name: &str) -> Request<v2::Operation> {
        self.delete(&path(name)).slow()
    }

    /// Follows an operation.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn watch_operation(&self, name: &str) -> Result<Watch<v2::Operation>, ClientError> {
        self.get(&path(name)).follow().await
    }

    /// Begins a reboot, or returns the same one that is in progress.
    pub fn begin_reboot(&self, request: &v2::RebootRequest) -> Request<v2::Reboot> {
        self.post("/reboot").json(request)
    }

    /// Returns the latest reboot.
    pub fn reboot(&self) -> Request<v2::Reboot> {
        self.get("/reboot")
    }

    /// Asks the leader to end the reboot that is in progress.
    pub fn cancel_reboot(&self) -> Request<v2::Reboot> {
        self.delete("/reboot")
    }

    /// Lists the volumes without their sizes.
    pub fn volumes(&self) -> Request<v2::Volumes> {
        self.get("/volumes").slow()
    }

    /// Lists the volumes, and asks their machines for the sizes.
    pub fn volumes_with_sizes(&self) -> Request<v2::Volumes> {
        self.volumes().flag("sizes", true)
    }

    /// Lists the states with which the volumes of a unit could continue.
    pub fn volume_candidates(&self, unit: &str) -> Request<v2::VolumeCandidates> {
        self.get("/volumes/candidates").query("unit", [unit]).slow()
    }

    /// Begins to back up, restore, adopt or remove volumes. The replies end with the connection.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn request_volumes(
        &self,
        request: &v2::VolumeRequest,
    ) -> Result<Watch<v2::VolumeReply>, ClientError> {
        let route = self.post("/volumes");
        route.json(request).slow().stream().await
    }
}

fn path(name: &str) -> String {
    format!("/operations/{}", percent_encode(name))
}
