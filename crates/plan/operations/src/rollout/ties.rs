//! Finds the services that must be released together.

use std::collections::{BTreeMap, BTreeSet};

use model::requirements::{Peer, ties};
use model::rollout::TargetId;
use model::{Cluster, MachineId, Rollout, glob};
use unitfile::UnitName;

/// What targets of tied services have in common, so that they are changed at the same time: `web@2` and
/// `web-log@2`, or two global units on the same machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    instance: Option<String>,
    machine: Option<MachineId>,
}

impl Slot {
    pub(super) fn of(id: &TargetId) -> Slot {
        Slot {
            instance: id.unit.instance().map(str::to_owned),
            machine: id.machine.clone(),
        }
    }
}

/// Services, each with others.
type Links<'a> = BTreeMap<&'a UnitName, BTreeSet<&'a UnitName>>;

/// The services with an unfinished rollout, in groups of those that are tied, directly or through
/// others. Each service comes after those that its units name, as far as possible.
pub(super) fn tied_services(cluster: &Cluster) -> Vec<Vec<&UnitName>> {
    let rollouts = cluster.rollouts.iter();
    let active: BTreeMap<&UnitName, &Rollout> = rollouts
        .filter(|(_, rollout)| rollout.is_active_update())
        .collect();
    // the usual case
    if active.len() < 2 {
        return active.into_keys().map(|service| vec![service]).collect();
    }
    let mut namer = Namer {
        cluster,
        active: &active,
        patterns: BTreeMap::new(),
    };
    let named: Links<'_> = active
        .iter()
        .map(|(service, rollout)| (*service, namer.named_by(rollout)))
        .collect();
    let mut linked = named.clone();
    for (service, others) in &named {
        for other in others {
            linked.entry(other).or_default().insert(service);
        }
    }
    let mut groups = Vec::new();
    let (mut grouped, mut ordered) = (BTreeSet::new(), BTreeSet::new());
    for service in active.keys() {
        let mut members = Vec::new();
        visit(service, &linked, &mut grouped, &mut members);
        let mut group = Vec::new();
        for member in members {
            visit(member, &named, &mut ordered, &mut group);
        }
        if !group.is_empty() {
            groups.push(group);
        }
    }
    groups
}

/// Appends a service to `order`, after all others that can be reached from it.
fn visit<'a>(
    service: &'a UnitName,
    links: &Links<'a>,
    visited: &mut BTreeSet<&'a UnitName>,
    order: &mut Vec<&'a UnitName>,
) {
    if !visited.insert(service) {
        return;
    }
    for other in links.get(service).into_iter().flatten() {
        visit(other, links, visited, order);
    }
    order.push(service);
}

/// Finds the services that unit files name.
struct Namer<'a, 'c> {
    cluster: &'a Cluster,
    active: &'c BTreeMap<&'a UnitName, &'a Rollout>,
    /// The services of the patterns that were looked up.
    patterns: BTreeMap<String, Vec<&'a UnitName>>,
}

impl<'a> Namer<'a, '_> {
    /// The services that the units of a rollout name, in their previous or new files.
    fn named_by(&mut self, rollout: &Rollout) -> BTreeSet<&'a UnitName> {
        let mut services = BTreeSet::new();
        for (id, target) in &rollout.targets {
            for version in BTreeSet::from([target.from, target.to]) {
                let Some(record) = self.cluster.files.get(&version) else {
                    continue;
                };
                for tie in ties(&id.unit, &record.file) {
                    services.extend(self.tie(&tie));
                }
            }
        }
        services
    }

    fn tie(&mut self, tie: &Peer) -> Vec<&'a UnitName> {
        if !tie.is_pattern() {
            let service = UnitName::parse(&tie.name).map(|unit| Rollout::service(&unit));
            let found = service.ok().and_then(|it| self.active.get_key_value(&it));
            return found.map(|(service, _)| *service).into_iter().collect();
        }
        if let Some(services) = self.patterns.get(&tie.name) {
            return services.clone();
        }
        let matches = |rollout: &Rollout| {
            let mut units = rollout.targets.keys().map(|id| id.unit.as_str());
            units.any(|unit| glob::matches(&tie.name, unit))
        };
        let found = self.active.iter().filter(|(_, rollout)| matches(rollout));
        let services: Vec<&UnitName> = found.map(|(service, _)| *service).collect();
        self.patterns.insert(tie.name.clone(), services.clone());
        services
    }
}
