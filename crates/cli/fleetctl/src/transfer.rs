//! Transfers units between clusters, and between a cluster and a directory.

pub(crate) mod export_dir;
pub(crate) mod export_files;
mod import_plan;

use api_types::v1;
use client::unit_file;
use model::credentials::without_credential_versions;
use model::{DesiredState, Requirements};
use unitfile::{UnitFile, UnitName};

pub(crate) use import_plan::{Effect, PlannedImport, plan};

/// A unit from another cluster or an export, which may be invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImportCandidate {
    /// The unit name at the source.
    pub(crate) name: String,
    /// The unit, or why it is invalid.
    pub(crate) unit: Result<TransferredUnit, String>,
}

/// A valid unit from another cluster or an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransferredUnit {
    /// The unit name.
    pub(crate) name: UnitName,
    /// The unit file.
    pub(crate) file: UnitFile,
    /// The desired state.
    pub(crate) desired_state: DesiredState,
    /// The machine of a unit with `Sticky=yes`, which has the unit's data.
    pub(crate) machine_id: Option<String>,
}

impl ImportCandidate {
    /// A unit as the API returned it.
    pub(crate) fn new(unit: &v1::Unit) -> Self {
        ImportCandidate {
            name: unit.name.clone(),
            unit: validate(unit),
        }
    }

    /// A unit that a machine has. It keeps the versions of its credentials: with another unit file,
    /// the machine would stop it.
    pub(crate) fn from_machine(unit: &v1::Unit) -> Self {
        let mut candidate = ImportCandidate::new(unit);
        if let (Ok(transferred), Ok(file)) = (&mut candidate.unit, unit_file(unit)) {
            transferred.file = file;
        }
        candidate
    }

    /// A unit of a cluster with other machines.
    pub(crate) fn from_other_cluster(unit: &v1::Unit) -> Self {
        ImportCandidate::new(&v1::Unit {
            machine_id: String::new(),
            ..unit.clone()
        })
    }
}

fn validate(unit: &v1::Unit) -> Result<TransferredUnit, String> {
    // servers accept no unit without options
    if unit.options.is_empty() {
        return Err("the cluster's store does not have its unit file".to_owned());
    }
    let name = UnitName::parse(&unit.name).map_err(|error| error.to_string())?;
    let file = unit_file(unit).map_err(|error| error.to_string())?;
    // another cluster has other versions
    let file = without_credential_versions(&file);
    let is_sticky = Requirements::from_unit_file(&name, &file).sticky;
    let machine_id = Some(&unit.machine_id).filter(|id| is_sticky && !id.is_empty());
    let desired_state = match unit.desired_state.as_str() {
        // fleet 1.0 leaves out empty fields
        "" => DesiredState::Inactive,
        state => state
            .parse()
            .map_err(|error: model::unit::DesiredStateError| error.to_string())?,
    };
    Ok(TransferredUnit {
        machine_id: machine_id.cloned(),
        name,
        file,
        desired_state,
    })
}
