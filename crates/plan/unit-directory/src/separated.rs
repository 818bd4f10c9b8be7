//! Units that name one another but may run on different machines. systemd starts a unit together
//! with another one only if both are on its own machine.

use std::collections::BTreeMap;

use api_types::warning::{Warning, WarningKind};
use unitfile::{UnitName, expand_specifiers};

use crate::DesiredUnit;
use crate::activation::needs_tie;

/// The options whose units systemd starts.
const STARTING_OPTIONS: [&str; 6] = [
    "Wants",
    "Requires",
    "BindsTo",
    "Upholds",
    "OnFailure",
    "OnSuccess",
];

/// A warning for each unit that another one names without being tied to it.
pub(crate) fn separated_units(units: &BTreeMap<UnitName, DesiredUnit>) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for unit in units.values().filter(|unit| !unit.name.is_template()) {
        for option in STARTING_OPTIONS {
            let values = unit.file.values("Unit", option);
            let separated = values.flat_map(str::split_whitespace).filter_map(|name| {
                let other = units.get(expand_specifiers(name, &unit.name).as_str())?;
                (!other.name.is_template() && needs_tie(unit, other)).then_some(&other.name)
            });
            warnings.extend(separated.map(|other| {
                WarningKind::SeparatedUnits.says(format!(
                    "{} has {option}={other}, but may run on another machine: add \
                     MachineOf={other} to its [X-Fleet] section",
                    unit.name
                ))
            }));
        }
    }
    warnings
}
