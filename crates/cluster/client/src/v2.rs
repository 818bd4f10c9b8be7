//! Requests of API v2. They fail with [`ClientError::NoApiV2`] on a server of fleet 1.0.

use std::collections::BTreeMap;
use std::time::Duration;

use api_types::v1::Machine;
use api_types::v2::{
    CheckRequest, CheckResult, Cordon, Explanation, FenceTest, LostMachine, MachineStatus,
    MachineSummary, MoveRequest, Orphan, PoweredOff, Rebalance, Simulation, SimulationRequest,
    UnitStatus, UnitSummary,
};
use hyper::body::Bytes;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::client::percent_encode;
use crate::json_lines::Lines;
use crate::response::{check_v2_status, decode, error_body, error_message};
use crate::{Client, ClientError};

impl Client {
    /// Explains the placement of a unit. `None` if the unit does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn explain(&self, unit: &str) -> Result<Option<Explanation>, ClientError> {
        let path = format!("/fleet/v2/units/{}/why", percent_encode(unit));
        match self.request(Method::GET, &path, None).await? {
            (StatusCode::NOT_FOUND, body) if !error_message(&body).is_empty() => Ok(None),
            (status, body) => decode(&path, &check_v2_status(status, body)?).map(Some),
        }
    }

    /// Simulates changes to the cluster.
    ///
    /// # Errors
    /// If the request fails or is invalid.
    pub async fn simulate(&self, request: &SimulationRequest) -> Result<Simulation, ClientError> {
        let path = "/fleet/v2/simulate";
        let body = serde_json::to_vec(request).unwrap_or_default();
        decode(path, &self.send(Method::POST, path, Some(body)).await?)
    }

    /// Asks the server's systemd about unit files. Nothing is stored.
    ///
    /// # Errors
    /// If the request fails, or the machine cannot check unit files.
    pub async fn check(&self, request: &CheckRequest) -> Result<CheckResult, ClientError> {
        self.exchange(Method::POST, "/fleet/v2/check", request)
            .await
    }

    /// Plans a rebalance with at most `max_moves` moves.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn rebalance(&self, max_moves: Option<u32>) -> Result<Rebalance, ClientError> {
        match max_moves {
            Some(max) => self.get(&format!("/fleet/v2/rebalance?max={max}")).await,
            None => self.get("/fleet/v2/rebalance").await,
        }
    }

    /// Requests that a unit be moved to a machine; with `force`, even the last ready instance.
    ///
    /// # Errors
    /// If the request fails, or the machine may not run the unit.
    pub async fn move_unit(
        &self,
        unit: &str,
        machine_id: &str,
        force: bool,
    ) -> Result<(), ClientError> {
        let path = format!("/fleet/v2/units/{}/machine", percent_encode(unit));
        let request = MoveRequest {
            machine_id: machine_id.to_owned(),
            force,
        };
        let body = serde_json::to_vec(&request).ok();
        self.send(Method::PUT, &path, body).await.map(drop)
    }

    /// Lists all units without their files, by name.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unit_summaries(&self) -> Result<Vec<UnitSummary>, ClientError> {
        self.get("/fleet/v2/units").await
    }

    /// Lists the status of all units, by name.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unit_statuses(&self) -> Result<Vec<UnitStatus>, ClientError> {
        match self.get("/fleet/v2/state").await {
            // a server of 1.0.0 has watches only, and one of fleet 1.0 neither
            Err(ClientError::NoApiV2) => {
                let units = self.units().await?.into_iter().map(|unit| unit.name);
                let units: Vec<String> = units.collect();
                if units.is_empty() {
                    return Ok(Vec::new());
                }
                let (statuses, _) = self.watch_units(units).await?;
                Ok(statuses)
            }
            result => result,
        }
    }

    /// Lists units that machines run although they are not in the cluster's records.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn orphans(&self) -> Result<Vec<Orphan>, ClientError> {
        self.get("/fleet/v2/orphans").await
    }

    /// Lists all machines with their names, also members that are off. A server of fleet 1.0 knows
    /// neither.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn machine_summaries(&self) -> Result<Vec<MachineSummary>, ClientError> {
        match self.get("/fleet/v2/machines").await {
            Err(ClientError::NoApiV2) => {
                let machines = self.machines().await?.into_iter();
                Ok(machines.map(summary).collect())
            }
            result => result,
        }
    }

    /// Returns a machine with its units, and which of them a drain cannot move.
    ///
    /// # Errors
    /// If the request fails, or the machine does not exist.
    pub async fn machine(&self, id: &str) -> Result<MachineStatus, ClientError> {
        self.get(&format!("/fleet/v2/machines/{}", percent_encode(id)))
            .await
    }

    /// Lists machines that cannot join because another machine has the same machine-id.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn duplicate_machines(&self) -> Result<Vec<Machine>, ClientError> {
        self.get("/fleet/v2/duplicates").await
    }

    /// Lists the lost machines.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn lost_machines(&self) -> Result<Vec<LostMachine>, ClientError> {
        self.get("/fleet/v2/lost-machines").await
    }

    /// Forgets a lost machine: its units are rescheduled.
    ///
    /// # Errors
    /// If the request fails, or the machine is not lost.
    pub async fn forget_machine(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/fleet/v2/lost-machines/{}", percent_encode(id));
        self.send(Method::DELETE, &path, None).await.map(drop)
    }

    /// Forgets a lost machine that is off: its fenced units start elsewhere at once.
    ///
    /// # Errors
    /// If the request fails, or the machine is alive.
    pub async fn forget_powered_off(&self, id: &str) -> Result<PoweredOff, ClientError> {
        let path = format!("/fleet/v2/machines/{}/powered-off", percent_encode(id));
        self.exchange(Method::POST, &path, &()).await
    }

    /// Tests whether the other machines could switch a machine off.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn test_fence(&self, id: &str) -> Result<Vec<FenceTest>, ClientError> {
        let path = format!("/fleet/v2/machines/{}/fence-test", percent_encode(id));
        self.exchange(Method::POST, &path, &()).await
    }

    /// Returns all cordons by machine ID.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn cordons(&self) -> Result<BTreeMap<String, Cordon>, ClientError> {
        self.get("/fleet/v2/cordons").await
    }

    /// Cordons or drains a machine.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn cordon(&self, machine_id: &str, cordon: &Cordon) -> Result<(), ClientError> {
        let body = serde_json::to_vec(cordon).ok();
        self.send(Method::PUT, &cordon_path(machine_id), body)
            .await
            .map(drop)
    }

    /// Removes the cordon of a machine, and ends its drain.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn uncordon(&self, machine_id: &str) -> Result<(), ClientError> {
        self.send(Method::DELETE, &cordon_path(machine_id), None)
            .await
            .map(drop)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        decode(path, &self.send(Method::GET, path, None).await?)
    }

    /// Opens a response of API v2 that consists of lines.
    pub(crate) async fn open_lines(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Lines, ClientError> {
        let response = self
            .http
            .open_stream(method, path, body, Duration::ZERO)
            .await?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(Lines::new(response.into_body()));
        }
        check_v2_status(status, error_body(response).await)
            .map_err(|error| self.format_error(error))?;
        Err(ClientError::WatchClosed)
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Bytes, ClientError> {
        let (status, response) = self.request(method, path, body).await?;
        check_v2_status(status, response).map_err(|error| self.format_error(error))
    }
}

fn summary(machine: Machine) -> MachineSummary {
    MachineSummary {
        machine_id: machine.id,
        primary_ip: machine.primary_ip,
        metadata: machine.metadata,
        live: true,
        ..MachineSummary::default()
    }
}

fn cordon_path(machine_id: &str) -> String {
    format!("/fleet/v2/machines/{}/cordon", percent_encode(machine_id))
}
