//! The query parameters `unit=`, `namespace=` and `machine=` of lists.

use model::glob::Pattern;
use model::{MachineId, Namespace};
use unitfile::UnitName;

use crate::error::ApiError;
use crate::query::{Parameters, Query, param};

/// Maximum number of `unit=` parameters. Each is compared with every unit.
const MAX_UNITS: usize = 100;

/// The units and the machine that a request selects. By default, all of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    /// Names of units, or of templates for their instances.
    names: Vec<UnitName>,
    patterns: Vec<Pattern>,
    namespace: Option<Namespace>,
    pub(crate) machine: Option<MachineId>,
}

impl Selection {
    pub(crate) fn parse(query: &Query<impl Parameters>) -> Result<Self, ApiError> {
        let machine = query
            .first(param::Machine)
            .map(MachineId::parse)
            .transpose();
        let mut selection = Selection {
            machine: machine.map_err(ApiError::bad_request)?,
            namespace: query.namespace()?,
            ..Selection::default()
        };
        let units = query.all(param::Unit);
        if units.clone().count() > MAX_UNITS {
            let message = format!("more than {MAX_UNITS} units are selected: use a pattern");
            return Err(ApiError::bad_request(message));
        }
        for text in units {
            let qualified = selection
                .namespace
                .as_ref()
                .map(|namespace| namespace.qualify(text));
            let text = qualified.as_deref().unwrap_or(text);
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

    /// Whether the request names no unit, namespace or machine.
    pub(crate) fn is_everything(&self) -> bool {
        self.has_all_units() && self.namespace.is_none() && self.machine.is_none()
    }

    /// Whether the request names no unit. It may still be limited to a namespace.
    pub(crate) fn has_all_units(&self) -> bool {
        self.names.is_empty() && self.patterns.is_empty()
    }

    pub(crate) fn has_unit(&self, unit: &UnitName) -> bool {
        // `parse` has added the namespace to names and patterns, so they need no check of it
        (self.has_all_units() && is_in(self.namespace.as_ref(), unit.as_str()))
            || self.names.contains(unit)
            || unit
                .template()
                .is_some_and(|template| self.names.contains(&template))
            || self
                .patterns
                .iter()
                .any(|pattern| pattern.matches(unit.as_str()))
    }

    pub(crate) fn has_machine(&self, machine: &MachineId) -> bool {
        self.machine
            .as_ref()
            .is_none_or(|selected| selected == machine)
    }
}

impl<P: Parameters> Query<P> {
    /// The parameter `namespace=`.
    pub(crate) fn namespace(&self) -> Result<Option<Namespace>, ApiError> {
        let text = self.first(param::Namespace).unwrap_or_default();
        Namespace::parse_optional(text).map_err(ApiError::bad_request)
    }
}

/// Whether a list of this namespace has a name. Without a namespace, it has all names.
pub(crate) fn is_in(namespace: Option<&Namespace>, name: &str) -> bool {
    namespace.is_none_or(|namespace| namespace.contains(name))
}
