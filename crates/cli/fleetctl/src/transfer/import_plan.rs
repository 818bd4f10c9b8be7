//! Decides what an import does with each unit.

use std::collections::BTreeMap;

use api_types::v1;
use client::unit_options;
use model::{DesiredState, requirements};

use super::{ImportCandidate, TransferredUnit};

/// A unit with what the import does with it.
pub(crate) struct PlannedImport {
    pub(crate) name: String,
    pub(crate) effect: Effect,
    /// The effect in words.
    pub(crate) action: String,
}

#[derive(PartialEq)]
pub(crate) enum Effect {
    /// This request changes the cluster.
    Change(v1::Unit),
    /// The cluster has the unit file.
    None,
    /// The unit file of the source is not imported.
    Skip,
}

/// Plans an import, ordered by unit name. Importing the same units again changes nothing.
///
/// `existing`: the units of this cluster. `replace`: whether to change them. `new_state`: the
/// desired state of new units, if it is not that of the source.
pub(crate) fn plan(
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
        let current = existing.get(candidate.name.as_str()).copied();
        let decided = candidate
            .unit
            .as_ref()
            .map_err(String::clone)
            .and_then(|unit| decide(unit, current, replace, new_state));
        let (effect, action) =
            decided.unwrap_or_else(|reason| (Effect::Skip, format!("skip: {reason}")));
        plan.push(PlannedImport {
            name: candidate.name.clone(),
            effect,
            action,
        });
    }
    plan.sort_by(|a, b| a.name.cmp(&b.name));
    plan
}

/// Returns the effect on a unit with its description, or the reason to skip the unit.
fn decide(
    unit: &TransferredUnit,
    current: Option<&v1::Unit>,
    replace: bool,
    new_state: Option<DesiredState>,
) -> Result<(Effect, String), String> {
    let state = match (current, new_state) {
        // fleet 1.0 accepts other desired states for templates
        _ if unit.name.is_template() => DesiredState::Inactive,
        (None, Some(state)) => state,
        _ => unit.desired_state,
    };
    let change = |options| {
        Effect::Change(v1::Unit {
            name: unit.name.to_string(),
            desired_state: state.to_string(),
            machine_id: unit.machine_id.clone().unwrap_or_default(),
            options,
            ..v1::Unit::default()
        })
    };
    let stored = current.and_then(|current| ImportCandidate::new(current).unit.ok());
    if let Some(stored) = stored.filter(|stored| stored.file.hash() == unit.file.hash()) {
        return Ok(match stored.desired_state {
            present if present == state => (Effect::None, "no change".to_owned()),
            _ if replace => (change(Vec::new()), format!("set desired state to {state}")),
            present => (
                Effect::None,
                format!("stays {present}; {state} at the source (use --replace to apply)"),
            ),
        });
    }
    if current.is_some() && !replace {
        return Err("the unit file differs (use --replace to apply)".to_owned());
    }
    // the server's rules, so that a dry run reports the same errors
    if unit.file.options().is_empty() {
        return Err("its unit file is empty".to_owned());
    }
    requirements::validate(&unit.name, &unit.file).map_err(|error| error.to_string())?;
    let verb = current.map_or("create", |_| "replace unit file");
    Ok((
        change(unit_options(&unit.file)),
        format!("{verb} ({state})"),
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use unitfile::UnitName;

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
                .clone()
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
        let actions: Vec<String> = planned.iter().map(|unit| unit.action.clone()).collect();
        assert_eq!(actions, ["create (inactive)", "no change"]);
    }
}
