//! Validates requests to create or change a unit, and decides what to write.
//!
//! API v1 and v2 share these rules. They follow fleet 1.0, in its order, but refuse some requests
//! that fleet 1.0 accepted and could not read or carry out afterwards.

use std::sync::Arc;

use admission::Edit;
use api_types::v1;
use model::requirements::RequirementsError;
use model::{DesiredState, MachineId, requirements};
use unitfile::{Hash, UnitFile, UnitName, UnitOption};

use super::RequestError;

/// A request to create or change one unit, with a valid unit name.
#[derive(Debug, Clone)]
pub(crate) struct UnitRequest {
    pub(crate) name: UnitName,
    options: Vec<UnitOption>,
    desired_state: String,
    /// The machine on which a new unit starts.
    pub(crate) machine: Option<MachineId>,
    /// The set that the unit is to belong to; `None` to leave that as it is.
    pub(crate) set: Option<Arc<str>>,
}

/// The change that a valid request makes to the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UnitChange {
    /// Creates the unit, or replaces its file.
    PutFile(Hash, UnitFile, DesiredState),
    /// Changes the desired state only.
    SetState(Hash, DesiredState),
}

impl UnitChange {
    /// The new unit file.
    pub(crate) fn file(&self) -> Option<&UnitFile> {
        match self {
            UnitChange::PutFile(_, file, _) => Some(file),
            UnitChange::SetState(..) => None,
        }
    }

    pub(crate) fn desired_state(&self) -> DesiredState {
        match self {
            UnitChange::PutFile(_, _, desired) | UnitChange::SetState(_, desired) => *desired,
        }
    }
}

impl UnitRequest {
    /// Reads a unit of API v1. `name_in_url` must match the name in the body, which may be empty.
    pub(crate) fn new(name_in_url: &str, unit: v1::Unit) -> Result<UnitRequest, RequestError> {
        if !unit.name.is_empty() && unit.name != name_in_url {
            return Err(RequestError::invalid(format!(
                "name in URL {name_in_url:?} differs from unit name in request body {:?}",
                unit.name
            )));
        }
        // the body's machine is ignored: clients of API v1 send it back as they have read it
        Ok(UnitRequest {
            name: UnitName::parse(name_in_url).map_err(RequestError::invalid)?,
            options: unit.options.into_iter().map(unit_option).collect(),
            desired_state: unit.desired_state,
            machine: None,
            set: None,
        })
    }

    /// Whether the request asks only for the state `inactive`, as `fleetctl unload` does.
    pub(crate) fn is_unload(&self) -> bool {
        let is_inactive = self.desired_state == DesiredState::Inactive.as_str();
        is_inactive && self.options.is_empty() && self.set.is_none()
    }

    /// Reads a unit of API v2, whose machine decides where a new unit starts. `set` is the set that
    /// it is to belong to.
    pub(crate) fn new_v2(
        unit: v1::Unit,
        set: Option<Arc<str>>,
    ) -> Result<UnitRequest, RequestError> {
        let machine = match unit.machine_id.as_str() {
            "" => None,
            id => Some(MachineId::parse(id).map_err(RequestError::invalid)?),
        };
        let name = unit.name.clone();
        Ok(UnitRequest {
            machine,
            set,
            ..UnitRequest::new(&name, unit)?
        })
    }

    /// Decides what to write. `stored_file` is the hash of the unit's current file if the unit
    /// exists.
    pub(crate) fn to_change(&self, stored_file: Option<Hash>) -> Result<UnitChange, RequestError> {
        match stored_file {
            None if self.options.is_empty() => Err(RequestError::conflict(
                "unit does not exist and options field empty",
            )),
            Some(hash) if self.keeps_file(hash) => self.set_state(hash),
            _ => self.put_file(),
        }
    }

    /// Converts the request to the edits that the admission checks judge, and leaves out what is
    /// invalid. The stored unit is not known yet, so any valid file counts as one to store.
    pub(crate) fn edits(&self) -> Vec<Edit> {
        let name = || self.name.clone();
        let edit = match self.to_change(None) {
            Ok(UnitChange::PutFile(_, file, desired)) => {
                Some(Edit::Store(name(), file.into(), desired))
            }
            _ => self
                .parse_desired_state()
                .ok()
                .map(|desired| Edit::SetState(name(), desired)),
        };
        let place = self
            .machine
            .clone()
            .map(|machine| Edit::Place(name(), machine));
        place.into_iter().chain(edit).collect()
    }

    /// Whether the request has a unit file.
    pub(crate) fn has_file(&self) -> bool {
        !self.options.is_empty()
    }

    fn keeps_file(&self, stored: Hash) -> bool {
        self.options.is_empty()
            || UnitFile::from_options(self.options.clone()).is_ok_and(|file| file.hash() == stored)
    }

    fn put_file(&self) -> Result<UnitChange, RequestError> {
        let file = UnitFile::from_options(self.options.clone()).map_err(RequestError::invalid)?;
        requirements::validate(&self.name, &file).map_err(|error| match error {
            RequirementsError::TooLarge(exceeded) => RequestError::too_large(exceeded),
            error => RequestError::invalid(error),
        })?;
        let desired_state = match self.desired_state.as_str() {
            "" => DesiredState::Inactive,
            _ => self.parse_desired_state()?,
        };
        Ok(UnitChange::PutFile(file.hash(), file, desired_state))
    }

    fn set_state(&self, stored: Hash) -> Result<UnitChange, RequestError> {
        if self.desired_state.is_empty() {
            let message = "must provide DesiredState to update existing unit";
            return Err(RequestError::conflict(message));
        }
        Ok(UnitChange::SetState(stored, self.parse_desired_state()?))
    }

    fn parse_desired_state(&self) -> Result<DesiredState, RequestError> {
        let desired_state = self.desired_state.parse().map_err(RequestError::invalid)?;
        if self.name.is_template() && desired_state != DesiredState::Inactive {
            let message = format!("cannot activate template {:?}", self.name.as_str());
            return Err(RequestError::invalid(message));
        }
        Ok(desired_state)
    }
}

fn unit_option(option: v1::UnitOption) -> UnitOption {
    UnitOption {
        section: option.section,
        name: option.name,
        value: option.value,
    }
}
