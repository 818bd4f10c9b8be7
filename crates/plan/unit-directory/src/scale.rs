//! Changes the number of instances of a template until its next deployment.

use std::collections::BTreeMap;

use api_types::v2::UnitSummary;
use model::DesiredState;
use unitfile::UnitName;

use crate::{instance, instance_number};

/// What brings a template to a number of instances. Each list is ordered by number.
#[derive(Debug, Default)]
pub struct Scaling {
    /// The set of the template; empty if it has none.
    pub set: String,
    /// The instances to launch, each with whether it is new.
    pub start: Vec<(UnitName, bool)>,
    /// The instances to destroy.
    pub remove: Vec<UnitName>,
}

/// Why a template cannot be scaled.
#[derive(Debug, thiserror::Error)]
pub enum ScaleError {
    /// The cluster does not have it.
    #[error("the cluster has no template {0}; submit it with \"fleetctl submit {0}\"")]
    Missing(UnitName),
    /// This instance belongs to this other set.
    #[error("{0} belongs to the set {1:?}, and its template does not")]
    OtherSet(UnitName, String),
    /// An instance would have no valid name.
    #[error("the name of the template is too long")]
    NameTooLong,
}

/// Starts the instances 1 to `count`, and removes those with higher numbers.
///
/// # Errors
/// The template is missing, or does not own all of its numbered instances.
pub fn scale(
    template: &UnitName,
    count: u32,
    units: &[UnitSummary],
) -> Result<Scaling, ScaleError> {
    let stored = units.iter().find(|unit| unit.name == template.as_str());
    let set = &stored
        .ok_or_else(|| ScaleError::Missing(template.clone()))?
        .set;
    let mut numbered = BTreeMap::new();
    for unit in units {
        if let Ok(name) = UnitName::parse(&unit.name)
            && name.template().as_ref() == Some(template)
            && let Some(number) = instance_number(&name)
        {
            if !unit.set.is_empty() && unit.set != *set {
                return Err(ScaleError::OtherSet(name, unit.set.clone()));
            }
            numbered.insert(number, (name, unit.desired_state == DesiredState::Launched));
        }
    }
    let mut start = Vec::new();
    for number in 1..=count {
        match numbered.remove(&number) {
            Some((_, true)) => {}
            Some((name, false)) => start.push((name, false)),
            None => start.push((
                instance(template, number).ok_or(ScaleError::NameTooLong)?,
                true,
            )),
        }
    }
    Ok(Scaling {
        set: set.clone(),
        start,
        remove: numbered.into_values().map(|(name, _)| name).collect(),
    })
}
