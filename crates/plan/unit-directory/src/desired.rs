//! The units that a directory describes, with their files and desired states.

use std::collections::{BTreeMap, BTreeSet};

use model::limits::{DIRECTORY, LimitExceeded};
use model::{DesiredState, Kind, requirements};
use unitfile::{ParseError, UnitFile, UnitName};

use crate::activation::{load_activated_units, load_dependencies, load_outcome_jobs, manual_jobs};
use crate::instances::instance;
use crate::{DesiredUnit, DirectoryError, UnitDirectory};

/// A unit that the cluster would refuse.
#[derive(Debug, thiserror::Error)]
pub enum DesiredUnitError {
    /// Its file and drop-ins cannot be merged.
    #[error(transparent)]
    File(#[from] DirectoryError),
    /// Its `[X-Fleet]` section is invalid.
    #[error("{name}")]
    Requirements {
        /// The unit.
        name: UnitName,
        /// What is wrong with the section.
        source: requirements::RequirementsError,
    },
    /// `MachineOf=` or `Global=` cannot be added to its file.
    #[error("{name}")]
    Tie {
        /// The unit.
        name: UnitName,
        /// What is wrong with the file.
        source: ParseError,
    },
    /// With this unit, the directory exceeds a limit.
    #[error("{name}")]
    TooLarge {
        /// The unit.
        name: UnitName,
        /// The limit.
        source: LimitExceeded,
    },
}

/// The units that a directory describes: those with a unit file, the templates, and the instances
/// that `Instances=` asks for.
///
/// # Errors
/// All units that the cluster would refuse.
pub fn desired_units(
    directory: &UnitDirectory,
) -> Result<BTreeMap<UnitName, DesiredUnit>, Vec<DesiredUnitError>> {
    let mut units = BTreeMap::new();
    let mut errors = Vec::new();
    let mut size = 0;
    let mut seen = BTreeSet::new();
    let mut names: BTreeSet<UnitName> = directory.units().cloned().collect();
    while let Some(name) = names.pop_first() {
        if !seen.insert(name.clone()) {
            continue;
        }
        match desired_unit(directory, &name) {
            Ok(Some(unit)) => {
                count_size(&mut size, &name, &unit.file).map_err(|error| vec![error])?;
                names.extend(implied_units(&unit));
                units.insert(name, unit);
            }
            Ok(None) => {}
            Err(error) => errors.push(error),
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    load_dependencies(&mut units);
    let loaded = load_activated_units(&mut units).and_then(|()| load_outcome_jobs(&mut units));
    loaded.map_err(|(name, source)| vec![DesiredUnitError::Tie { name, source }])?;
    for job in manual_jobs(&units) {
        units
            .entry(job)
            .and_modify(|unit| unit.state = DesiredState::Loaded);
    }
    Ok(units)
}

/// The bytes that each option adds to the size of a directory, in addition to its text.
pub(crate) const PER_OPTION: usize = 32;

/// Adds the size of a unit file to the total in `size`, and checks the limit of a directory. A
/// small request can exceed it, because each instance repeats its template and drop-ins.
pub(crate) fn count_size(
    size: &mut usize,
    name: &UnitName,
    file: &UnitFile,
) -> Result<(), DesiredUnitError> {
    let options = file.options().iter();
    let sizes = options
        .map(|option| PER_OPTION + option.section.len() + option.name.len() + option.value.len());
    *size += sizes.sum::<usize>();
    let name = name.clone();
    let checked = DIRECTORY.check(*size);
    checked.map_err(|source| DesiredUnitError::TooLarge { name, source })
}

fn desired_unit(
    directory: &UnitDirectory,
    name: &UnitName,
) -> Result<Option<DesiredUnit>, DesiredUnitError> {
    let Some(file) = directory.unit_file(name)? else {
        return Ok(None);
    };
    if let Err(source) = requirements::validate(name, &file) {
        let name = name.clone();
        return Err(DesiredUnitError::Requirements { name, source });
    }
    Ok(Some(DesiredUnit {
        name: name.clone(),
        file,
        state: if name.is_template() {
            DesiredState::Inactive
        } else {
            DesiredState::Launched
        },
        started_by: None,
    }))
}

/// The instances of a template with `Instances=`, and the unit that a timer, socket or path unit
/// starts. The directory need not have them.
fn implied_units(unit: &DesiredUnit) -> Vec<UnitName> {
    let count = if unit.name.is_template() {
        requirements::instances(&unit.file).unwrap_or(0)
    } else {
        0
    };
    let instances = (1..=count).filter_map(|number| instance(&unit.name, number));
    let activated = Kind::of(&unit.name, &unit.file).activated_unit().cloned();
    instances.chain(activated).collect()
}
