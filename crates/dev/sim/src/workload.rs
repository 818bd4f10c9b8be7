//! The API requests that clients send while faults are injected.

use model::{DesiredState, UnitRecord};
use records::{Precondition, Registry, UnitWrite, WriteOutcome};
use testkit::Rng;
use unitfile::{Hash, UnitFile, UnitName};

use crate::units::{self, Catalog, Role};

/// An API request for one unit.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) unit: UnitName,
    pub(crate) action: Action,
}

/// What a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Submits a version of the unit file and sets the desired state.
    Submit(u64, DesiredState),
    /// Sets the desired state.
    SetState(DesiredState),
    /// Launches the unit, and asks to start it again where it is down.
    Start,
    /// Destroys the unit.
    Destroy,
}

/// The answer to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Response {
    /// 2xx: committed.
    Success,
    /// 4xx: nothing was changed.
    Refused,
    /// 5xx: indeterminate, the change may have been committed.
    Failed,
}

/// The unit file's hash and the desired state of a unit; `None` if the unit does not exist.
pub(crate) type UnitValue = Option<(Hash, DesiredState)>;

/// Chooses a request.
pub(crate) fn random_request(rng: &mut Rng, catalog: &Catalog) -> Request {
    let unit = catalog.random_name(rng);
    let is_started_by_others = matches!(units::role(unit.as_str()), Role::Activated | Role::Job);
    let action = match rng.range(0..=9) {
        0..=8 if unit.is_template() => Action::Submit(rng.range(1..=2), DesiredState::Inactive),
        0..=2 if is_started_by_others => Action::Submit(rng.range(1..=2), DesiredState::Loaded),
        0..=4 => Action::Submit(rng.range(1..=2), DesiredState::Launched),
        5 => Action::Submit(rng.range(1..=2), random_state(rng)),
        6 | 7 => Action::SetState(random_state(rng)),
        8 => Action::Start,
        _ => Action::Destroy,
    };
    Request { unit, action }
}

fn random_state(rng: &mut Rng) -> DesiredState {
    match rng.range(0..=2) {
        0 => DesiredState::Inactive,
        1 => DesiredState::Loaded,
        _ => DesiredState::Launched,
    }
}

impl Request {
    /// Sends the request in the way the API does. Returns the response and the value that it
    /// writes; without a value, nothing was sent.
    pub(crate) async fn send(&self, registry: &Registry) -> (Response, Option<UnitValue>) {
        let unit = &self.unit;
        let Ok(snapshot) = registry.unit_snapshot(std::slice::from_ref(unit)).await else {
            return (Response::Failed, None);
        };
        let current_hash = snapshot.cluster.units.get(unit).map(|unit| unit.hash);
        let Some((new_value, file)) = self.action.new_value(unit, current_hash) else {
            return (Response::Refused, None);
        };
        let revision = snapshot.revisions.get(unit).copied();
        let start_request = match self.action {
            Action::Start => snapshot.cluster.revision.unsigned_abs(),
            _ => 0,
        };
        let record = new_value.map(|(hash, desired)| UnitRecord {
            start_request,
            ..UnitRecord::new(hash, desired)
        });
        let response = write(registry, unit, record, file.as_ref(), revision).await;
        (response, Some(new_value))
    }
}

impl Action {
    /// The value to write, with the unit file if it is new. `None` if the unit would have to exist.
    fn new_value(
        self,
        unit: &UnitName,
        current_hash: Option<Hash>,
    ) -> Option<(UnitValue, Option<UnitFile>)> {
        match self {
            Action::Submit(version, desired) => {
                let file = units::unit_file(unit, version);
                Some((Some((file.hash(), desired)), Some(file)))
            }
            Action::SetState(desired) => Some((Some((current_hash?, desired)), None)),
            Action::Start => Some((Some((current_hash?, DesiredState::Launched)), None)),
            Action::Destroy => current_hash.map(|_| (None, None)),
        }
    }
}

async fn write(
    registry: &Registry,
    unit: &UnitName,
    record: Option<UnitRecord>,
    file: Option<&UnitFile>,
    revision: Option<i64>,
) -> Response {
    let Some(record) = record else {
        return match registry.destroy_unit(unit).await {
            Ok(_) => Response::Success,
            Err(_) => Response::Failed,
        };
    };
    let unit_write = UnitWrite {
        name: unit.clone(),
        record,
        file,
        precondition: revision.map_or(Precondition::Absent, Precondition::Revision),
        machine: None,
    };
    let is_done = |outcome: &WriteOutcome| matches!(outcome, WriteOutcome::Written(_));
    match registry.put_units(&[unit_write]).await {
        Ok(outcomes) if outcomes.iter().all(is_done) => Response::Success,
        Ok(_) => Response::Refused,
        Err(_) => Response::Failed,
    }
}
