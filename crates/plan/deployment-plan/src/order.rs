//! Which services change in which order, and which are rolled back ("withdrawn") together. A
//! service is a template with its instances, or a single unit.
//!
//! `After=` and `Before=` between two units order their services. These change at the same time, as
//! one group:
//!
//! - a timer, socket or path unit and the unit that it starts,
//! - templates whose instances are tied, so that `web@2` and `web-log@2` restart together,
//! - a service and the jobs that prepare it, such as a pod and its init containers,
//! - services that are ordered both ways, as `db@1`, `setup` and `db@2` may be.
//!
//! Groups with new versions are withdrawn together if their units are tied, have the same `Project=`,
//! or get the same new value of a credential.
//!
//! A unit is *tied* to the units in its `Requires=`, `Requisite=`, `BindsTo=`, `PartOf=` and
//! `MachineOf=`.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::request::Files;
use model::credentials::used_credentials;
use model::deployment::{Action, Content, CredentialAction, DeployedUnit, Group};
use model::graph::{Graph, component_indices};
use model::requirements::{UpdatePolicy, ties};
use model::{Kind, Rollout};

/// Units that wait for each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "After= and Before= form a circle of {}: none of them can be first; remove one of these options",
    self.names()
)]
pub struct Circle {
    /// The units, ordered by name.
    pub units: Vec<UnitName>,
}

impl Circle {
    fn names(&self) -> String {
        let names: Vec<&str> = self.units.iter().map(UnitName::as_str).collect();
        names.join(", ")
    }
}

/// Finds the circles that `After=` and `Before=` form between these units.
pub fn circles<'a>(units: impl Iterator<Item = (&'a UnitName, &'a UnitFile)>) -> Vec<Circle> {
    let units: BTreeMap<&UnitName, &UnitFile> =
        units.filter(|(name, _)| !name.is_template()).collect();
    let names: Vec<&UnitName> = units.keys().copied().collect();
    let mut graph = Graph::new(names.len());
    for (index, (name, file)) in units.into_iter().enumerate() {
        let find = |other: &UnitName| names.binary_search(&other).ok();
        add_order(&mut graph, index, name, file, find);
    }
    let components = graph.components().into_iter();
    let circle = |mut component: Vec<usize>| {
        component.sort_unstable();
        let units = component.into_iter().map(|index| names[index].clone());
        Circle {
            units: units.collect(),
        }
    };
    components
        .filter(|component| component.len() > 1)
        .map(circle)
        .collect()
}

/// Adds the edges from later to earlier nodes that the file of the unit at `node` asks for.
fn add_order(
    graph: &mut Graph,
    node: usize,
    name: &UnitName,
    file: &UnitFile,
    find: impl Fn(&UnitName) -> Option<usize>,
) {
    let named = |option| {
        let words = file.values("Unit", option).flat_map(str::split_whitespace);
        words.filter_map(|word| find(&UnitName::parse(&expand_specifiers(word, name)).ok()?))
    };
    named("After").for_each(|earlier| graph.add(node, earlier));
    named("Before").for_each(|later| graph.add(later, node));
}

/// Forms the groups of a deployment, and gives each changed unit its group. Groups with the same
/// `tie` are rolled back together; with `atomic`, all keep the tie 0.
pub(crate) fn form_groups(content: &mut Content, files: &Files, atomic: bool) {
    let services = Services::new(content);
    let order = services.order(content, files);
    // a component is a single service, or several that the graph orders in a circle
    let components = order.components();
    let component_of = component_indices(&components, order.edges.len());
    let mut is_changed = vec![false; components.len()];
    for (unit, service) in services.of_units(content) {
        is_changed[component_of[service]] |= unit.action.is_change();
    }

    // A component without changes becomes a group only if it follows another group. With the order
    // db, api, web and an unchanged api, the empty group of api makes web wait for db.
    let mut group_of: Vec<Option<usize>> = Vec::new();
    let mut groups: Vec<Group> = Vec::new();
    for (index, component) in components.iter().enumerate() {
        // Components are sorted so that `group_of` already has all that this one waits for. It
        // lacks this component, so `get` skips the edges inside it.
        let earlier = component.iter().flat_map(|service| &order.edges[*service]);
        let after: BTreeSet<usize> = earlier
            .filter_map(|service| *group_of.get(component_of[*service])?)
            .collect();
        let is_needed = is_changed[index] || !after.is_empty();
        group_of.push(is_needed.then_some(groups.len()));
        if is_needed {
            let previous = after.iter().map(|group| groups[*group].stage).max();
            groups.push(Group {
                after: after.into_iter().collect(),
                stage: previous.unwrap_or(0) + u32::from(is_changed[index]),
                tie: 0,
            });
        }
    }
    for unit in content
        .units
        .iter_mut()
        .filter(|unit| unit.action.is_change())
    {
        let service = services.find(&unit.name);
        unit.group = service.and_then(|service| group_of[component_of[service]]);
    }
    content.groups = groups;
    if !atomic {
        // groups that are tied, directly or through others, get the same number
        let tie_numbers = tied_groups(content, files).islands();
        for (group, tie) in content.groups.iter_mut().zip(tie_numbers) {
            group.tie = tie;
        }
    }
}

/// The services of a content, ordered by name. Their indices are the nodes of the order.
struct Services(Vec<UnitName>);

impl Services {
    fn new(content: &Content) -> Self {
        let units = content.units.iter().filter(|unit| unit.exists_afterwards());
        let names: BTreeSet<UnitName> = units.map(|unit| Rollout::service(&unit.name)).collect();
        Services(names.into_iter().collect())
    }

    fn find(&self, unit: &UnitName) -> Option<usize> {
        self.0.binary_search(&Rollout::service(unit)).ok()
    }

    fn of_units<'a>(
        &self,
        content: &'a Content,
    ) -> impl Iterator<Item = (&'a DeployedUnit, usize)> {
        let units = content.units.iter().filter(|unit| unit.exists_afterwards());
        units.filter_map(|unit| Some((unit, self.find(&unit.name)?)))
    }

    /// Builds the graph in which each service points to those that change before it. Services that
    /// change together point to each other, and so become one component.
    fn order(&self, content: &Content, files: &Files) -> Graph {
        let mut graph = Graph::new(self.0.len());
        let is_job = |name: &UnitName| {
            let file = content
                .unit(name.as_str())
                .and_then(|unit| files.get(&unit.hash));
            file.is_some_and(|file| Kind::of(name, file).is_job())
        };
        for (unit, service) in self.of_units(content) {
            let (name, Some(file)) = (&unit.name, files.get(&unit.hash)) else {
                continue;
            };
            add_order(&mut graph, service, name, file, |other| self.find(other));
            let mut companions = Vec::from_iter(Kind::of(name, file).activated_unit().cloned());
            if name.instance().is_some() && !name.is_template() && !is_job(name) {
                let tied = ties(name, file).into_iter();
                let tied = tied.filter_map(|tie| UnitName::parse(&tie.name).ok());
                companions.extend(
                    tied.filter(|other| other.instance() == name.instance() && !is_job(other)),
                );
            }
            companions.extend(prepared_units(content, unit, file));
            for companion in companions.iter().filter_map(|other| self.find(other)) {
                graph.join(service, companion);
            }
        }
        graph
    }
}

/// Returns the restarting units in the `BindsTo=` of a changed job with `RemainAfterExit=`. They
/// join the job's group: the job runs again with each of their starts, so in a later group it would
/// run first in its old version and then in its new one.
fn prepared_units(content: &Content, job: &DeployedUnit, file: &UnitFile) -> Vec<UnitName> {
    if !job.action.is_change() || Kind::of(&job.name, file) != (Kind::Job { remains: true }) {
        return Vec::new();
    }
    let names = file
        .values("Unit", "BindsTo")
        .flat_map(str::split_whitespace);
    let units = names.filter_map(|name| content.unit(name));
    let restarted = units.filter(|unit| unit.action == Action::Restart);
    restarted.map(|unit| unit.name.clone()).collect()
}

/// Joins the groups that are withdrawn together.
fn tied_groups(content: &Content, files: &Files) -> Graph {
    let units = content.units.iter().filter(|unit| unit.has_new_version());
    let updated: BTreeMap<&str, (&DeployedUnit, usize)> = units
        .filter_map(|unit| Some((unit.name.as_str(), (unit, unit.group?))))
        .collect();
    // the ties of the previous version count as well as those of the new version
    let versions = updated.values().flat_map(|&(unit, group)| {
        let hashes = unit
            .before
            .iter()
            .map(|before| before.hash)
            .chain([unit.hash]);
        hashes.filter_map(move |hash| Some((group, &unit.name, &**files.get(&hash)?)))
    });
    let group_of = |unit: &str| updated.get(unit).map(|&(_, group)| group);
    let mut graph = Graph::of_ties(content.groups.len(), &Vec::from_iter(versions), group_of);

    let new_values: BTreeSet<&str> = content
        .credentials
        .iter()
        .filter(|credential| credential.action == CredentialAction::Set)
        .map(|credential| credential.name.as_str())
        .collect();
    // each user of a new value joins the group of its first user
    let mut first_users: BTreeMap<String, usize> = BTreeMap::new();
    let mut first_processes: BTreeMap<&str, usize> = BTreeMap::new();
    for &(unit, group) in updated.values() {
        let Some(file) = files.get(&unit.hash) else {
            continue;
        };
        if let Some(project) = model::files::project(file) {
            graph.join(group, *first_processes.entry(project).or_insert(group));
        }
        for credential in used_credentials(file) {
            if !new_values.contains(credential.name.as_str()) {
                continue;
            }
            let first_user = *first_users.entry(credential.name).or_insert(group);
            graph.join(group, first_user);
            // With `LogsInTo=db.service`, `web.env` and `db.env` may contain the same new password.
            // A rollback of only one unit would lock web out.
            for server in UpdatePolicy::servers(&unit.name, file) {
                if let Some(server_group) = group_of(&server) {
                    graph.join(group, server_group);
                }
            }
        }
    }
    graph
}
