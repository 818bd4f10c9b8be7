//! The query parameters `unit=` and `machine=` of lists.

use model::MachineId;
use model::glob::Pattern;
use unitfile::UnitName;

use crate::error::ApiError;
use crate::request::QueryParameters;

/// Maximum number of `unit=` parameters. Each is compared with every unit.
const MAX_UNITS: usize = 100;

/// The units and the machine that a request selects. By default, all of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    /// Names of units, or of templates for their instances.
    names: Vec<UnitName>,
    patterns: Vec<Pattern>,
    pub(crate) machine: Option<MachineId>,
}

impl Selection {
    pub(crate) fn parse(query: &QueryParameters) -> Result<Self, ApiError> {
        let machine = query.first("machine").map(MachineId::parse).transpose();
        let mut selection = Selection {
            machine: machine.map_err(ApiError::bad_request)?,
            ..Selection::default()
        };
        let units = query.iter().filter(|(parameter, _)| parameter == "unit");
        if units.clone().count() > MAX_UNITS {
            let message = format!("more than {MAX_UNITS} units are selected: use a pattern");
            return Err(ApiError::bad_request(message));
        }
        for (_, text) in units {
            match (UnitName::parse(text), Pattern::parse(text)) {
                (Ok(name), _) => selection.names.push(name),
                (_, Ok(pattern)) if text.contains(['*', '?', '[']) => {
                    selection.patterns.push(pattern)
                }
                _ => {
                    return Err(ApiError::bad_request(format!(
                        "invalid unit {text:?}: expected a name such as web.service, or a pattern"
                    )));
                }
            }
        }
        Ok(selection)
    }

    pub(crate) fn has_unit(&self, unit: &UnitName) -> bool {
        (self.names.is_empty() && self.patterns.is_empty())
            || self.names.contains(unit)
            || unit.template().is_some_and(|it| self.names.contains(&it))
            || self.patterns.iter().any(|it| it.matches(unit.as_str()))
    }

    pub(crate) fn has_machine(&self, machine: &MachineId) -> bool {
        self.machine.as_ref().is_none_or(|it| it == machine)
    }
}
