//! What API v2 has, assembled from API v1 for a server of fleet 1.0.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use api_types::v1;
use api_types::v2::{Extensible, MachineSummary, MachineUnitState, PutResult, UnitStatus};
use hyper::Method;

use crate::request::error_message;
use crate::{Client, ClientError, is_global, unit_file};

/// Up to this number of units are requested one by one; for more, the complete lists are cheaper.
const MAX_SINGLE_REQUESTS: usize = 8;

impl Client {
    /// Awaits a request of API v2. `None` if the server is fleet 1.0, which the client then remembers.
    pub(crate) async fn unless_fleet_1_0<T>(
        &self,
        request: impl IntoFuture<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, ClientError> {
        if self.is_fleet_1_0.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match request.await {
            Err(ClientError::Unsupported(_)) => {
                self.is_fleet_1_0.store(true, Ordering::Relaxed);
                Ok(None)
            }
            response => response.map(Some),
        }
    }

    /// Sends a unit as the client of fleet 1.0 does: one request creates the unit, a second one sets
    /// its desired state.
    pub(crate) async fn put_with_v1(&self, unit: &v1::Unit) -> Result<PutResult, ClientError> {
        let (mut file, mut state) = (unit.clone(), unit.clone());
        file.desired_state.clear();
        state.options.clear();
        let mut result = PutResult {
            name: unit.name.clone(),
            code: 204,
            ..PutResult::default()
        };
        for part in [file, state] {
            let has_succeeded_so_far = result.code < 300;
            let is_empty = || part.options.is_empty() && part.desired_state.is_empty();
            if has_succeeded_so_far && !is_empty() {
                let request = self.unit_request::<()>(Method::PUT, &unit.name).json(&part);
                let response = self.http.exchange(&request.message).await?;
                result.code = response.status().as_u16();
                result.message = error_message(response.body());
            }
        }
        Ok(result)
    }

    pub(crate) async fn machine_summaries_with_v1(
        &self,
    ) -> Result<Vec<MachineSummary>, ClientError> {
        let summary = |machine: v1::Machine| MachineSummary {
            machine_id: machine.id,
            primary_ip: machine.primary_ip,
            metadata: machine.metadata,
            live: true,
            ..MachineSummary::default()
        };
        Ok(self.machines().await?.into_iter().map(summary).collect())
    }

    /// Lists the units, and requests their statuses by name, because fleet 1.0 has no list of statuses.
    pub(crate) async fn unit_statuses_by_name(&self) -> Result<Vec<UnitStatus>, ClientError> {
        let names = Vec::from_iter(self.units().await?.into_iter().map(|unit| unit.name));
        self.statuses_of(&names).await
    }

    pub(crate) async fn statuses_with_v1(
        &self,
        names: &[String],
    ) -> Result<Vec<UnitStatus>, ClientError> {
        let (mut units, mut states) = (Vec::new(), Vec::new());
        if names.len() > MAX_SINGLE_REQUESTS {
            (units, states) = (self.units().await?, self.unit_states(None).await?);
        } else {
            for name in names {
                if let Some(unit) = self.unit(name).await? {
                    units.push(unit);
                    states.extend(self.unit_states(Some(name)).await?);
                }
            }
        }
        let machines = self.machines().await?;
        let mut known: HashMap<&str, _> = units
            .iter()
            .map(|unit| (&*unit.name, status(unit, &machines)))
            .collect();
        for state in states {
            if let Some(status) = known.get_mut(&*state.name) {
                status.states.push(MachineUnitState {
                    machine_id: state.machine_id,
                    hash: state.hash,
                    load: state.systemd_load_state,
                    active: state.systemd_active_state,
                    sub: state.systemd_sub_state,
                    current_state: status.current_state.clone(),
                    ..MachineUnitState::default()
                });
            }
        }
        let named = |name: &String| UnitStatus {
            name: name.clone(),
            ..known.get(&**name).cloned().unwrap_or_default()
        };
        Ok(names.iter().map(named).collect())
    }
}

fn status(unit: &v1::Unit, machines: &[v1::Machine]) -> UnitStatus {
    let machine = machines
        .iter()
        .find(|machine| machine.id == unit.machine_id);
    let mut status = UnitStatus {
        exists: true,
        desired_state: Extensible::from_name(&unit.desired_state),
        current_state: Extensible::from_name(&unit.current_state),
        machine_id: unit.machine_id.clone(),
        primary_ip: machine
            .map(|machine| machine.primary_ip.clone())
            .unwrap_or_default(),
        scheduled_machines: usize::from(!unit.machine_id.is_empty()),
        ..UnitStatus::default()
    };
    if let Ok(file) = unit_file(unit) {
        (status.hash, status.global) = (file.hash().to_string(), is_global(&unit.name, &file));
    }
    // the one pending reason that API v1 reveals
    let needs_machine = !matches!(unit.desired_state.as_str(), "" | "inactive");
    if needs_machine && unit.machine_id.is_empty() && machines.is_empty() {
        status.pending_reason = "there are no machines".to_owned();
    }
    status
}
