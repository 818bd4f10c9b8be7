//! Decides what an import does with each unit.

use std::collections::BTreeMap;

use api_types::v1;
use client::unit_options;
use model::{DesiredState, requirements};
use unitfile::{UnitFile, UnitName};

use super::{ImportCandidate, TransferredUnit};

/// A unit with what the import does with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedImport {
    /// The unit.
    pub name: String,
    /// What the import does.
    pub action: ImportAction,
    /// The machine that a new unit is to be placed on.
    machine_id: Option<String>,
}

impl PlannedImport {
    /// The unit file that the cluster gets.
    pub fn new_file(&self) -> Option<&UnitFile> {
        match &self.action {
            ImportAction::Create(file, _) | ImportAction::Replace(file, _) => Some(file),
            _ => None,
        }
    }

    /// The request that carries out the action. `None` if nothing changes.
    pub fn request(&self) -> Option<v1::Unit> {
        let (options, desired_state) = match &self.action {
            ImportAction::Create(file, desired_state)
            | ImportAction::Replace(file, desired_state) => (unit_options(file), desired_state),
            ImportAction::SetState(desired_state) => (Vec::new(), desired_state),
            _ => return None,
        };
        Some(v1::Unit {
            name: self.name.clone(),
            desired_state: desired_state.to_string(),
            machine_id: self.machine_id.clone().unwrap_or_default(),
            options,
            ..v1::Unit::default()
        })
    }
}

/// What an import does with a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportAction {
    /// Create the unit.
    Create(UnitFile, DesiredState),
    /// Replace the unit file and set the desired state.
    Replace(UnitFile, DesiredState),
    /// Set the desired state.
    SetState(DesiredState),
    /// Nothing: the cluster has the same unit.
    None,
    /// Keep the cluster's desired state, which differs from that of the source.
    KeepState {
        /// The desired state at the source.
        source: DesiredState,
        /// The desired state in this cluster.
        current: String,
    },
    /// Keep the cluster's unit file, which differs from that of the source.
    KeepFile,
    /// The unit is invalid, for this reason.
    Refuse(String),
}

impl ImportAction {
    /// Whether the action changes the cluster.
    pub fn is_change(&self) -> bool {
        matches!(
            self,
            ImportAction::Create(..) | ImportAction::Replace(..) | ImportAction::SetState(_)
        )
    }

    /// Whether the unit file of the source is not imported.
    pub fn is_skipped(&self) -> bool {
        matches!(self, ImportAction::KeepFile | ImportAction::Refuse(_))
    }

    /// Describes the action.
    pub fn describe(&self) -> String {
        match self {
            ImportAction::Create(_, state) => format!("create ({state})"),
            ImportAction::Replace(_, state) => format!("replace unit file ({state})"),
            ImportAction::SetState(state) => format!("set desired state to {state}"),
            ImportAction::None => "no change".to_owned(),
            ImportAction::KeepState { source, current } => {
                format!("stays {current}; {source} at the source (use --replace to apply)")
            }
            ImportAction::KeepFile => {
                "skip: the unit file differs (use --replace to apply)".to_owned()
            }
            ImportAction::Refuse(reason) => format!("skip: {reason}"),
        }
    }
}

/// Plans an import, ordered by unit name. Importing the same units again changes nothing.
///
/// `existing`: the units of this cluster. `replace`: whether to change them. `new_state`: the
/// desired state of new units, if it is not that of the source.
pub fn plan(
    candidates: &[ImportCandidate],
    existing: &[v1::Unit],
    replace: bool,
    new_state: Option<DesiredState>,
) -> Vec<PlannedImport> {
    let existing: BTreeMap<&str, &v1::Unit> = existing
        .iter()
        .map(|unit| (unit.name.as_str(), unit))
        .collect();
    let mut plan = Vec::with_capacity(candidates.len());
    for candidate in candidates {
        let (action, machine_id) = match &candidate.unit {
            Ok(unit) => {
                let action = match existing.get(unit.name.as_str()) {
                    Some(current) => action_for_existing(unit, current, replace),
                    None => action_for_new(unit, new_state),
                };
                (action, unit.machine_id.clone())
            }
            Err(reason) => (ImportAction::Refuse(reason.clone()), None),
        };
        plan.push(PlannedImport {
            name: candidate.name.clone(),
            action,
            machine_id,
        });
    }
    plan.sort_by(|a, b| a.name.cmp(&b.name));
    plan
}

fn action_for_new(unit: &TransferredUnit, new_state: Option<DesiredState>) -> ImportAction {
    match validate(unit) {
        Ok(()) => {
            let state = possible_state(&unit.name, new_state.unwrap_or(unit.desired_state));
            ImportAction::Create(unit.file.clone(), state)
        }
        Err(reason) => ImportAction::Refuse(reason),
    }
}

fn action_for_existing(unit: &TransferredUnit, current: &v1::Unit, replace: bool) -> ImportAction {
    let state = possible_state(&unit.name, unit.desired_state);
    let has_same_file = ImportCandidate::new(current)
        .unit
        .is_ok_and(|current| current.file.hash() == unit.file.hash());
    let has_same_state = current.desired_state == state.as_str();
    match (has_same_file, has_same_state, replace) {
        (true, true, _) => ImportAction::None,
        (true, false, true) => ImportAction::SetState(state),
        (true, false, false) => ImportAction::KeepState {
            source: state,
            current: current.desired_state.clone(),
        },
        (false, _, false) => ImportAction::KeepFile,
        (false, _, true) => match validate(unit) {
            Ok(()) => ImportAction::Replace(unit.file.clone(), state),
            Err(reason) => ImportAction::Refuse(reason),
        },
    }
}

/// Applies the server's rules, so that a dry run reports the same errors.
fn validate(unit: &TransferredUnit) -> Result<(), String> {
    if unit.file.options().is_empty() {
        return Err("its unit file is empty".to_owned());
    }
    requirements::validate(&unit.name, &unit.file).map_err(|error| error.to_string())
}

/// Templates are always inactive; fleet 1.0 accepts other desired states for them.
fn possible_state(name: &UnitName, desired_state: DesiredState) -> DesiredState {
    if name.is_template() {
        DesiredState::Inactive
    } else {
        desired_state
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn unit(name: &str, section: &str, value: &str, desired: &str) -> v1::Unit {
        v1::Unit {
            name: name.to_owned(),
            desired_state: desired.to_owned(),
            options: vec![v1::UnitOption {
                section: section.to_owned(),
                name: value.split('=').next().unwrap_or_default().to_owned(),
                value: value
                    .split_once('=')
                    .map(|(_, v)| v.to_owned())
                    .unwrap_or_default(),
            }],
            ..v1::Unit::default()
        }
    }

    fn service(name: &str, desired: &str) -> v1::Unit {
        unit(name, "Service", "ExecStart=/bin/true", desired)
    }

    /// The actions for a unit of the source without and with `--replace`.
    fn actions(source: &v1::Unit, current: Option<v1::Unit>) -> [String; 2] {
        let existing: Vec<v1::Unit> = current.into_iter().collect();
        [false, true].map(|replace| {
            plan(&[ImportCandidate::new(source)], &existing, replace, None)[0]
                .action
                .describe()
        })
    }

    #[test]
    fn existing_units_change_only_with_replace() {
        let launched = || service("a.service", "launched");
        let always = |text: &str| [text.to_owned(), text.to_owned()];
        assert_eq!(actions(&launched(), None), always("create (launched)"));
        assert_eq!(actions(&launched(), Some(launched())), always("no change"));
        assert_eq!(
            actions(&launched(), Some(service("a.service", "inactive"))),
            [
                "stays inactive; launched at the source (use --replace to apply)",
                "set desired state to launched"
            ]
        );
        let other = unit("a.service", "Service", "ExecStart=/bin/false", "launched");
        assert_eq!(
            actions(&launched(), Some(other)),
            [
                "skip: the unit file differs (use --replace to apply)",
                "replace unit file (launched)"
            ]
        );
    }

    #[test]
    fn invalid_units_are_skipped() {
        let refused = |unit: v1::Unit| actions(&unit, None)[0].clone();
        assert_eq!(
            refused(service(".service", "launched")),
            format!("skip: {}", UnitName::parse(".service").unwrap_err())
        );
        assert_eq!(
            refused(unit("a.service", "X-Fleet", "Bogus=1", "launched")),
            "skip: unrecognized requirement in [X-Fleet] section: \"Bogus\""
        );
        assert_eq!(
            refused(service("a.service", "bogus")),
            "skip: invalid value \"bogus\" for JobState"
        );
        let empty = v1::Unit {
            name: "a.service".to_owned(),
            ..v1::Unit::default()
        };
        assert_eq!(
            refused(empty),
            "skip: the cluster's store does not have its unit file"
        );
        let newline = unit(
            "a.service",
            "Service",
            "ExecStart=/bin/true\n[X-Fleet]\nGlobal=true",
            "launched",
        );
        assert!(refused(newline).starts_with("skip: "));
    }

    #[test]
    fn launched_templates_become_inactive() {
        assert_eq!(
            actions(&service("a@.service", "launched"), None)[0],
            "create (inactive)"
        );
        let current = service("a@.service", "inactive");
        assert_eq!(
            actions(&service("a@.service", "launched"), Some(current))[0],
            "no change"
        );
    }

    #[test]
    fn the_state_option_applies_to_new_units_only() {
        let candidates = [
            ImportCandidate::new(&service("a.service", "launched")),
            ImportCandidate::new(&service("b.service", "launched")),
        ];
        let existing = [service("b.service", "launched")];
        let planned = plan(&candidates, &existing, false, Some(DesiredState::Inactive));
        let actions: Vec<String> = planned.iter().map(|unit| unit.action.describe()).collect();
        assert_eq!(actions, ["create (inactive)", "no change"]);
    }
}
