//! The plan as the operator sees it.

use std::collections::{BTreeMap, BTreeSet};

use directory::{Change, Plan, PlannedUnit, PutChange};
use fleet::DesiredState;
use fleet::credentials::{UsedCredential, used_credentials, without_credential_versions};
use unitfile::UnitFile;

use crate::format::{MachineAddresses, or_dash};
use crate::table;

const ADD: &str = "add";
const CHANGE: &str = "change";
const RESTART: &str = "restart";
const START: &str = "start";
const LOAD: &str = "load";
const ADOPT: &str = "adopt";
const REMOVE: &str = "remove";
const KEEP: &str = "keep";

/// Formats a plan: a line per unit that does not stay as it is. `stored_files` are unit files of the
/// cluster by hash; the reason for a change is taken from them.
pub(crate) fn format_plan(
    plan: &Plan,
    machines: &MachineAddresses,
    stored_files: &BTreeMap<String, UnitFile>,
) -> String {
    let rows = plan.units.iter().map(|unit| {
        [
            unit.name.to_string(),
            action(unit).to_owned(),
            machine(unit, machines),
            or_dash(&reason(unit, stored_files)),
        ]
    });
    table::with_header(["UNIT", "ACTION", "MACHINE", "REASON"], rows)
}

/// Counts the units by action, such as `2 to add, 1 to remove, 12 unchanged`.
pub(crate) fn summarize(plan: &Plan) -> String {
    let actions: Vec<&str> = plan.units.iter().map(action).collect();
    let count = |name: &str| actions.iter().filter(|action| **action == name).count();
    let mut parts = Vec::new();
    for name in [ADD, CHANGE, RESTART, START, LOAD, ADOPT, REMOVE] {
        if count(name) > 0 {
            parts.push(format!("{} to {name}", count(name)));
        }
    }
    parts.push(format!("{} unchanged", plan.unchanged + count(KEEP)));
    parts.join(", ")
}

fn action(unit: &PlannedUnit) -> &'static str {
    let change = match &unit.change {
        Change::Put(change) => change,
        Change::RemoveSurplus(_) | Change::Prune => return REMOVE,
        Change::Keep => return KEEP,
    };
    let Some(current) = &unit.current else {
        return ADD;
    };
    let is_launched = current.desired_state == DesiredState::Launched;
    match (&change.file, current.desired_state == change.state) {
        _ if change.is_retry => RESTART,
        (Some(_), _) if is_launched => RESTART,
        (Some(_), true) => CHANGE,
        (None, true) => ADOPT,
        (_, false) if change.state == DesiredState::Launched => START,
        (_, false) => LOAD,
    }
}

fn machine(unit: &PlannedUnit, machines: &MachineAddresses) -> String {
    match &unit.current {
        Some(current) if current.global => "all".to_owned(),
        Some(current) => machines.machine(&current.machine_id, false),
        None => "-".to_owned(),
    }
}

fn reason(unit: &PlannedUnit, stored_files: &BTreeMap<String, UnitFile>) -> String {
    let change = match &unit.change {
        Change::Put(change) => change,
        Change::RemoveSurplus(count) => return format!("Instances={count}"),
        Change::Prune => return "not in the directory".to_owned(),
        Change::Keep => return "not in the directory; --prune removes it".to_owned(),
    };
    let Some(current) = &unit.current else {
        let started_by = change.started_by.as_ref();
        return started_by.map_or_else(String::new, |unit| format!("started by {unit}"));
    };
    let PutChange { file, state, .. } = change;
    if let Some(file) = file {
        let stored = stored_files.get(&current.hash);
        return stored.map_or_else(String::new, |stored| difference(stored, file));
    }
    if change.is_retry && current.failed {
        "has failed".to_owned()
    } else if change.is_retry && current.is_pending() {
        "is pending".to_owned()
    } else if change.is_retry {
        "is down".to_owned()
    } else if current.desired_state != *state {
        format!("is {}", current.desired_state)
    } else if current.set.is_empty() {
        "belongs to no set".to_owned()
    } else {
        format!("belongs to the set {}", current.set)
    }
}

/// Names what differs: `ExecStart= Restart=, credential web.conf`.
fn difference(old: &UnitFile, new: &UnitFile) -> String {
    let options = changed_options(
        &without_credential_versions(old),
        &without_credential_versions(new),
    );
    let old_credentials = used_credentials(old);
    let credentials = used_credentials(new).into_iter().filter(|credential| {
        let has_other_version =
            |old: &UsedCredential| old.name == credential.name && old.version != credential.version;
        old_credentials.iter().any(has_other_version)
    });
    let credentials = credentials.map(|credential| format!("credential {}", credential.name));
    let parts: Vec<String> = options.into_iter().chain(credentials).collect();
    if parts.is_empty() {
        "order of options".to_owned()
    } else {
        parts.join(", ")
    }
}

/// The names of the options whose values differ; none if all are equal.
fn changed_options(old: &UnitFile, new: &UnitFile) -> Option<String> {
    let all_options = old.options().iter().chain(new.options());
    let names: BTreeSet<(&str, &str)> = all_options
        .map(|option| (option.section.as_str(), option.name.as_str()))
        .collect();
    let changed = names
        .into_iter()
        .filter(|(section, name)| !old.values(section, name).eq(new.values(section, name)));
    let changed: Vec<String> = changed.map(|(_, name)| format!("{name}=")).collect();
    (!changed.is_empty()).then(|| changed.join(" "))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn changed_options_and_credentials_are_named() {
        let file = |text: &str| UnitFile::parse(text.replace("; ", "\n").as_bytes()).unwrap();
        let old = file("[Service]; A=1; B=1; B=2; C=1");
        assert_eq!(
            difference(&old, &file("[Service]; A=2; B=2; B=1; C=1")),
            "A= B="
        );
        assert_eq!(
            difference(&old, &file("[Service]; A=1; B=1; B=2; [Unit]; C=1")),
            "C= C="
        );
        assert_eq!(
            difference(&old, &file("[Service]; C=1; B=1; B=2; A=1")),
            "order of options"
        );

        let unit =
            "[Service]; LoadCredential=a; LoadCredential=b; [X-Fleet]; CredentialVersion=a:1";
        let old = file(&format!("{unit}; CredentialVersion=b:1"));
        let new = file(&format!("{unit}; CredentialVersion=b:2"));
        assert_eq!(difference(&old, &new), "credential b");
        let new = file(&format!("{unit}; CredentialVersion=b:2; Instances=2"));
        assert_eq!(difference(&old, &new), "Instances=, credential b");
    }
}
