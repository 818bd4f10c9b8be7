//! The progress of a deployment for people: one line for each service.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::DeploymentUnit;
use model::deployment::Action;
use model::{DesiredState, Progress};
use terminal::format::names;

use crate::unit_argument::{is_template, service_of};

/// A unit that changes, with its progress.
pub(super) type Change<'a> = (&'a DeploymentUnit, Progress);

/// Formats the services in the order in which they change. `machines` has the machine of each unit that
/// is done.
pub(super) fn lines<'a>(
    changes: impl Iterator<Item = Change<'a>>,
    machines: &BTreeMap<&str, String>,
) -> Vec<String> {
    let mut by_service: BTreeMap<String, Vec<Change<'_>>> = BTreeMap::new();
    for change in changes {
        let (unit, _) = change;
        let service = by_service.entry(service_of(&unit.name));
        service.or_default().push(change);
    }
    let width = by_service
        .keys()
        .map(|service| service.chars().count())
        .max();
    let width = width.unwrap_or_default();
    let mut services = Vec::from_iter(by_service);
    services.sort_by_key(|(_, changes)| {
        let kept = changes.iter().filter(|(unit, _)| !is_removal(unit));
        kept.map(|(unit, _)| unit.stage).min().unwrap_or(u64::MAX)
    });
    let line = |(service, changes): (String, Vec<Change<'_>>)| {
        format!("{service:<width$}  {}", describe(changes, machines))
    };
    services.into_iter().map(line).collect()
}

fn describe(mut changes: Vec<Change<'_>>, machines: &BTreeMap<&str, String>) -> String {
    if changes.iter().any(|(unit, _)| !is_template(&unit.name)) {
        changes.retain(|(unit, _)| !is_template(&unit.name));
    }
    let (removed, kept): (Vec<Change<'_>>, _) =
        changes.iter().partition(|(unit, _)| is_removal(unit));
    let parts = [kept, removed].map(|part| describe_units(&part, machines));
    Vec::from_iter(parts.into_iter().flatten()).join("; ")
}

/// Describes the units of a service that stay, or those that are removed.
fn describe_units(changes: &[Change<'_>], machines: &BTreeMap<&str, String>) -> Option<String> {
    // One unit chooses the verbs for all. Prefer one that is not new, so that a service with a new
    // instance beside updated ones is "updating".
    let (typical, _) = changes
        .iter()
        .min_by_key(|(unit, _)| unit.action == Action::Add)?;
    let (ongoing, finished) = verbs(typical);
    let count = |progress| {
        changes
            .iter()
            .filter(|(_, reached)| *reached == progress)
            .count()
    };
    let (done, all) = (
        count(Progress::Done) + count(Progress::Removed),
        changes.len(),
    );
    let is_instance = service_of(&typical.name) != typical.name;
    Some(match () {
        () if count(Progress::RollingBack) > 0 => "failed, rolling back".to_owned(),
        () if count(Progress::RolledBack) > 0 => "rolled back".to_owned(),
        () if count(Progress::Failed) > 0 => "failed".to_owned(),
        () if count(Progress::NotReached) == all => format!("not {finished}"),
        () if count(Progress::Waiting) == all => format!("waiting to be {finished}"),
        () if done < all && is_instance => format!("{ongoing}, {done} of {all} done"),
        () if done < all => ongoing.to_owned(),
        () => {
            let places = changes
                .iter()
                .filter_map(|(unit, _)| machines.get(&*unit.name));
            let places = Vec::from_iter(BTreeSet::from_iter(places.map(String::as_str)));
            let number = if is_instance {
                format!("{all} ")
            } else {
                String::new()
            };
            let on = if places.is_empty() { "" } else { " on " };
            format!("{number}{finished}{on}{}", names(&places))
        }
    })
}

/// What happens to a unit, while it does and afterwards.
fn verbs(unit: &DeploymentUnit) -> (&'static str, &'static str) {
    match (unit.action.known(), unit.desired_state.known()) {
        _ if is_removal(unit) => ("removing", "removed"),
        (Some(Action::Change | Action::Restart), _) => ("updating", "updated"),
        (Some(Action::Reload), _) => ("reloading", "reloaded"),
        (Some(Action::Adopt), _) => ("adopting", "adopted"),
        (_, Some(DesiredState::Inactive)) => ("submitting", "submitted"),
        (_, Some(DesiredState::Loaded)) => ("loading", "loaded"),
        _ => ("starting", "started"),
    }
}

fn is_removal(unit: &DeploymentUnit) -> bool {
    unit.action.known().is_some_and(Action::is_removal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_has_one_line() {
        let units = [
            ("cron.timer", Action::Add, 3, Progress::Waiting),
            ("db.service", Action::Add, 1, Progress::Done),
            ("mail.service", Action::Reload, 2, Progress::RollingBack),
            ("old.service", Action::Remove, 0, Progress::NotReached),
            ("web@.service", Action::Change, 2, Progress::InProgress),
            ("web@1.service", Action::Restart, 2, Progress::Done),
            ("web@2.service", Action::Restart, 2, Progress::InProgress),
            ("web@3.service", Action::RemoveSurplus, 0, Progress::Removed),
        ];
        let units = units.map(|(name, action, stage, progress)| {
            let unit = DeploymentUnit {
                name: name.to_owned(),
                action: action.into(),
                stage,
                ..DeploymentUnit::default()
            };
            (unit, progress)
        });
        let changes = units.iter().map(|(unit, progress)| (unit, *progress));
        let expected = [
            "db.service    started on n1",
            "mail.service  failed, rolling back",
            "web@.service  updating, 1 of 2 done; 1 removed",
            "cron.timer    waiting to be started",
            "old.service   not removed",
        ];
        assert_eq!(
            lines(changes, &[("db.service", "n1".to_owned())].into()),
            expected
        );
    }
}
