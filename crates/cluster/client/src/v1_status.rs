//! The status of units, assembled from API v1 for servers without API v2.

use std::collections::HashMap;

use api_types::v1;
use api_types::v2::{Extensible, MachineUnitState, UnitStatus};

use crate::{Client, ClientError, is_global, unit_file};

/// Up to this number of units are requested one by one; for more, the complete lists are cheaper.
const MAX_SINGLE_REQUESTS: usize = 8;

/// Requests the status of each unit in `names`.
///
/// # Errors
/// If a request fails.
pub(crate) async fn unit_statuses(
    client: &Client,
    names: &[String],
) -> Result<Vec<UnitStatus>, ClientError> {
    let lists = Lists::fetch(client, names).await?;
    Ok(names.iter().map(|name| lists.status(name)).collect())
}

/// Units, unit states and machines, as API v1 lists them.
struct Lists {
    units: HashMap<String, v1::Unit>,
    states: HashMap<String, Vec<v1::UnitState>>,
    machines: Vec<v1::Machine>,
}

impl Lists {
    async fn fetch(client: &Client, names: &[String]) -> Result<Lists, ClientError> {
        let (units, states) = if names.len() <= MAX_SINGLE_REQUESTS {
            fetch_one_by_one(client, names).await?
        } else {
            (client.units().await?, client.unit_states(None).await?)
        };
        let machines = client.machines().await?;
        let mut states_by_unit: HashMap<String, Vec<v1::UnitState>> = HashMap::new();
        for state in states {
            let of_unit = states_by_unit.entry(state.name.clone()).or_default();
            of_unit.push(state);
        }
        Ok(Lists {
            units: units
                .into_iter()
                .map(|unit| (unit.name.clone(), unit))
                .collect(),
            states: states_by_unit,
            machines,
        })
    }

    fn status(&self, name: &str) -> UnitStatus {
        let Some(unit) = self.units.get(name) else {
            return UnitStatus {
                name: name.to_owned(),
                ..UnitStatus::default()
            };
        };
        let file = unit_file(unit).ok();
        let machine = self
            .machines
            .iter()
            .find(|machine| machine.id == unit.machine_id);
        UnitStatus {
            job: false,
            name: name.to_owned(),
            exists: true,
            hash: file
                .as_ref()
                .map(|file| file.hash().to_string())
                .unwrap_or_default(),
            next_hash: String::new(),
            global: file.is_some_and(|file| is_global(name, &file)),
            desired_state: Extensible::from_name(&unit.desired_state),
            current_state: Extensible::from_name(&unit.current_state),
            machine_id: unit.machine_id.clone(),
            primary_ip: machine
                .map(|machine| machine.primary_ip.clone())
                .unwrap_or_default(),
            scheduled_machines: usize::from(!unit.machine_id.is_empty()),
            states: self
                .states
                .get(name)
                .into_iter()
                .flatten()
                .map(|state| machine_unit_state(state, unit))
                .collect(),
            pending_reason: self.pending_reason(unit),
            skipped: false,
            addresses: Vec::new(),
            ..UnitStatus::default()
        }
    }

    /// The one pending reason that API v1 reveals.
    fn pending_reason(&self, unit: &v1::Unit) -> String {
        let needs_machine = !matches!(unit.desired_state.as_str(), "" | "inactive");
        if needs_machine && unit.machine_id.is_empty() && self.machines.is_empty() {
            "there are no machines".to_owned()
        } else {
            String::new()
        }
    }
}

async fn fetch_one_by_one(
    client: &Client,
    names: &[String],
) -> Result<(Vec<v1::Unit>, Vec<v1::UnitState>), ClientError> {
    let mut units = Vec::new();
    let mut states = Vec::new();
    for name in names {
        if let Some(unit) = client.unit(name).await? {
            units.push(unit);
            states.extend(client.unit_states(Some(name)).await?);
        }
    }
    Ok((units, states))
}

fn machine_unit_state(state: &v1::UnitState, unit: &v1::Unit) -> MachineUnitState {
    MachineUnitState {
        machine_id: state.machine_id.clone(),
        hash: state.hash.clone(),
        load: state.systemd_load_state.clone(),
        active: state.systemd_active_state.clone(),
        sub: state.systemd_sub_state.clone(),
        current_state: Extensible::from_name(&unit.current_state),
        // API v1 does not report the other fields
        ..MachineUnitState::default()
    }
}
