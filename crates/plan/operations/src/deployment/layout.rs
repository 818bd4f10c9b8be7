//! The content of a deployment, indexed for planning.
//!
//! A unit is *tied* to the units in its `Requires=`, `Requisite=`, `BindsTo=`, `PartOf=` and
//! `MachineOf=`.
//!
//! A *group* is the services that change at the same time. Its *stage* is its position in the
//! sequence of the deployment, from 1.
//!
//! A *canary* is the one instance of a service, or copy of a global unit, that gets the new version
//! first. A deployment with canaries then *pauses* until the operator lets it continue.

use std::collections::{BTreeMap, BTreeSet};

use model::deployment::{Content, CredentialAction, DeployedUnit, Deployment};
use model::requirements::ties;
use model::{Cluster, DesiredState, Rollout, glob};
use unitfile::UnitName;

/// The changed units of each service in a group, as indices of the content's units.
type Services = BTreeMap<UnitName, Vec<usize>>;

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) content: Content,
    groups: Vec<Services>,
    /// The group of each of these units and services.
    group_by_name: BTreeMap<UnitName, usize>,
    /// Whether the deployment gives a credential a new value.
    pub(super) sets_credential: bool,
    removals: Vec<usize>,
    prepared: BTreeSet<usize>,
    /// For each group, whether it has a canary, or a group with a canary waits for it.
    precedes_pause: Vec<bool>,
}

impl Layout {
    /// Indexes the content of a deployment. Returns `None` if the records have lost a part of the
    /// content.
    pub(super) fn new(cluster: &Cluster, deployment: &Deployment) -> Option<Layout> {
        let content = cluster.deployment_content(deployment)?;
        let mut groups = vec![Services::new(); content.groups.len()];
        let (mut removals, mut group_by_name) = (Vec::new(), BTreeMap::new());
        for (index, unit) in content.units.iter().enumerate() {
            if unit.action.is_removal() {
                removals.push(index);
            } else if let Some(group) = unit.group {
                let service = Rollout::service(&unit.name);
                group_by_name.extend([(unit.name.clone(), group), (service.clone(), group)]);
                groups[group].entry(service).or_default().push(index);
            }
        }
        let mut credentials = content.credentials.iter();
        Some(Layout {
            sets_credential: credentials.any(|it| it.action == CredentialAction::Set),
            group_by_name,
            prepared: prepared_units(cluster, &content),
            precedes_pause: groups_before_pause(cluster, &content),
            content,
            groups,
            removals,
        })
    }

    /// The services of a group, with their changed units.
    pub(super) fn services(
        &self,
        group: usize,
    ) -> impl Iterator<Item = (&UnitName, impl Iterator<Item = &DeployedUnit>)> {
        let services = self.groups[group].iter();
        services.map(|(service, units)| (service, self.select(units)))
    }

    /// The group of a changed unit, or of its service.
    pub(super) fn group_of(&self, name: &UnitName) -> Option<usize> {
        self.group_by_name.get(name).copied()
    }

    /// The changed units of a group.
    pub(super) fn units(&self, group: usize) -> impl Iterator<Item = &DeployedUnit> {
        self.select(self.groups[group].values().flatten())
    }

    /// The units that the deployment destroys if it succeeds.
    pub(super) fn removals(&self) -> impl Iterator<Item = &DeployedUnit> {
        self.select(&self.removals)
    }

    /// The new units that are loaded before any group begins.
    pub(super) fn prepared(&self) -> impl Iterator<Item = &DeployedUnit> {
        self.select(&self.prepared)
    }

    /// Whether a group changes before the pause of a deployment with canaries.
    pub(super) fn precedes_pause(&self, group: usize) -> bool {
        self.precedes_pause[group]
    }

    fn select<'a>(
        &'a self,
        indices: impl IntoIterator<Item = &'a usize>,
    ) -> impl Iterator<Item = &'a DeployedUnit> {
        indices.into_iter().map(|index| &self.content.units[*index])
    }
}

/// The groups in which a running instance or a global unit gets another version, and all groups before
/// them.
fn groups_before_pause(cluster: &Cluster, content: &Content) -> Vec<bool> {
    let has_canary = |unit: &&DeployedUnit| {
        let stored = cluster
            .units
            .get(&unit.name)
            .and_then(|record| record.requirements.as_ref());
        let has_copies = stored.is_some_and(|requirements| {
            !requirements.is_job && (requirements.global || unit.name.instance().is_some())
        });
        let was_in_service = unit
            .before
            .iter()
            .any(|before| before.state != DesiredState::Inactive);
        has_copies && was_in_service && unit.has_new_version()
    };
    let mut precedes = vec![false; content.groups.len()];
    for group in content
        .units
        .iter()
        .filter(has_canary)
        .filter_map(|unit| unit.group)
    {
        precedes[group] = true;
    }
    // a group waits only for groups with lower indices, so one backward pass finds them all
    for (index, group) in content.groups.iter().enumerate().rev() {
        for &earlier in &group.after {
            precedes[earlier] |= precedes[index];
        }
    }
    precedes
}

/// The new units that others may need on their machines before their turn: those that systemd starts,
/// such as the service of a timer, and those that an earlier unit is tied to. A migration with
/// `MachineOf=web.service` has no machine until `web.service` has one.
fn prepared_units(cluster: &Cluster, content: &Content) -> BTreeSet<usize> {
    let units = || content.units.iter().enumerate();
    let changed = || units().filter(|(_, unit)| unit.action.is_change());
    let new = changed().filter(|(_, unit)| unit.before.is_none());
    let (launched, others): (Vec<_>, Vec<_>) =
        new.partition(|(_, unit)| unit.state == DesiredState::Launched);
    let mut prepared: BTreeSet<usize> = others.into_iter().map(|(index, _)| index).collect();
    let launched: BTreeMap<&str, usize> = launched
        .into_iter()
        .map(|(index, unit)| (unit.name.as_str(), index))
        .collect();
    // A removed unit has a group only if that group replaces it, as in a rename. The group then
    // waits for the unit to stop.
    let removed = content
        .units
        .iter()
        .filter(|unit| !unit.exists_afterwards());
    let replacing_groups: BTreeSet<usize> = removed.filter_map(|unit| unit.group).collect();
    // A follower is tied to its anchor: in the example, the migration follows `web.service`. The
    // anchor may come too late if it waits for an earlier stage or for a removed unit to stop.
    let may_be_later = |anchor: &DeployedUnit, follower: &DeployedUnit| {
        let stage = content.stage_of(anchor);
        let waits = stage > 1
            || anchor
                .group
                .is_some_and(|group| replacing_groups.contains(&group));
        waits && anchor.group != follower.group && stage >= content.stage_of(follower)
    };

    // Follow the ties transitively: an anchor that is loaded early needs its own anchors too.
    // `matches` caches the new launched units that each name or pattern stands for.
    let mut matches: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut followers: Vec<usize> = changed().map(|(index, _)| index).collect();
    while let Some(index) = followers.pop() {
        let follower = &content.units[index];
        let file = cluster.files.get(&follower.hash);
        let file = file.filter(|_| !follower.name.is_template());
        for tie in file
            .into_iter()
            .flat_map(|record| ties(&follower.name, &record.file))
        {
            let anchors = matches.entry(tie.name.clone()).or_insert_with(|| {
                if !tie.is_pattern() {
                    return Vec::from_iter(launched.get(tie.name.as_str()).copied());
                }
                let matching = launched
                    .iter()
                    .filter(|(name, _)| glob::matches(&tie.name, name));
                matching.map(|(_, anchor)| *anchor).collect()
            });
            for &anchor in anchors.iter() {
                let is_needed =
                    prepared.contains(&index) || may_be_later(&content.units[anchor], follower);
                if is_needed && prepared.insert(anchor) {
                    followers.push(anchor);
                }
            }
        }
    }
    prepared
}
