//! Machines: their states, cordons and load.

use std::collections::BTreeMap;

use api_types::{v1, v2};

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

impl Client {
    /// Lists all machines with their names, including members that are off.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn machine_summaries(&self) -> Result<Vec<v2::MachineSummary>, ClientError> {
        let request = self.get("/machines").worded(self.wording);
        match self.unless_fleet_1_0(request).await? {
            Some(machines) => Ok(machines),
            None => self.machine_summaries_with_v1().await,
        }
    }

    /// Returns a machine with its units, and which of them a drain cannot move.
    pub fn machine(&self, id: &str) -> Request<v2::MachineStatus> {
        self.get(&path(id, ""))
    }

    /// Lists machines that cannot join because another machine has the same machine-id.
    pub fn duplicate_machines(&self) -> Request<Vec<v1::Machine>> {
        self.get("/duplicates")
    }

    /// Lists the lost machines.
    pub fn lost_machines(&self) -> Request<Vec<v2::LostMachine>> {
        self.get("/lost-machines")
    }

    /// Forgets a lost machine: its units are rescheduled.
    pub fn forget_machine(&self, id: &str) -> Request<()> {
        self.delete(&format!("/lost-machines/{}", percent_encode(id)))
    }

    /// Forgets a lost machine that is off: its fenced units start elsewhere at once.
    pub fn forget_powered_off(&self, id: &str) -> Request<v2::PoweredOff> {
        self.post(&path(id, "/powered-off")).slow()
    }

    /// Tests whether the other machines could switch a machine off.
    pub fn test_fence(&self, id: &str) -> Request<Vec<v2::FenceTest>> {
        self.post(&path(id, "/fence-test")).slow()
    }

    /// Returns all cordons by machine ID.
    pub fn cordons(&self) -> Request<BTreeMap<String, v2::Cordon>> {
        self.get("/cordons")
    }

    /// Cordons a machine.
    pub fn cordon(&self, id: &str, cordon: &v2::Cordon) -> Request<()> {
        self.put(&path(id, "/cordon")).json(cordon)
    }

    /// Drains a machine; `cordon` must have the field `drain`.
    pub fn drain(&self, id: &str, cordon: &v2::Cordon) -> Request<v2::Operation> {
        self.put(&path(id, "/cordon"))
            .flag("operation", true)
            .json(cordon)
    }

    /// Removes the cordon of a machine, and ends its drain.
    pub fn uncordon(&self, id: &str) -> Request<()> {
        self.delete(&path(id, "/cordon"))
    }

    /// Simulates changes to the cluster.
    pub fn simulate(&self, request: &v2::SimulationRequest) -> Request<v2::Simulation> {
        self.post("/simulate").json(request)
    }

    /// Returns the load of units and their machines since the previous request, on all machines or
    /// on the one with this ID.
    pub fn load(&self, units: &[String], machine: Option<&str>) -> Request<v2::Load> {
        let request = self.get("/load");
        request.query("unit", units).query("machine", machine)
    }

    /// As [`load`](Self::load), with the history of the units. Without `units`, with that of the
    /// machine.
    pub fn load_history(&self, units: &[String], machine: Option<&str>) -> Request<v2::Load> {
        self.load(units, machine).query("view", ["history"])
    }

    /// Returns the recent load of all machines, with the units that are at their memory limit.
    pub fn load_summary(&self) -> Request<v2::Load> {
        self.get("/load?view=summary")
    }
}

fn path(id: &str, rest: &str) -> String {
    format!("/machines/{}{rest}", percent_encode(id))
}
