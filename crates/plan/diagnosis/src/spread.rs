//! Whether the instances of a template, or of a domain, would all fail with one machine.

use std::collections::BTreeMap;
use std::fmt::Display;

use api_types::v2::{Problem, ProblemKind, Severity};
use model::{Cluster, DesiredState, Requirements, Rollout, Unit};

use crate::machine;
use crate::probes::Probes;

/// Reports the templates whose instances are all on one machine. It leaves out instances whose
/// options name their machine, and those that are reported with their domain.
pub(crate) fn of_templates(cluster: &Cluster, probes: &Probes<'_>) -> Vec<Problem> {
    let is_exempt = |options: &Requirements| {
        options.machine_id.is_some()
            || !options.peers.is_empty()
            || (probes.has_front() && !options.domains.is_empty())
    };
    if !probes.has_several_machines() {
        return Vec::new();
    }
    let mut templates = BTreeMap::<_, Vec<_>>::new();
    for unit in cluster.units.values() {
        if unit.name.instance().is_some()
            && unit.desired == DesiredState::Launched
            && !unit.requirements.as_deref().is_some_and(is_exempt)
        {
            let template = Rollout::service(&unit.name);
            templates.entry(template).or_default().push(unit);
        }
    }
    // With the kind `Failover`, the status would say that these units may not recover.
    let report = |(template, instances): (_, Vec<_>)| {
        on_one_machine(cluster, ProblemKind::Cluster, &template, &instances)
    };
    templates.into_iter().filter_map(report).collect()
}

/// Reports that `service` has several instances, and that all are on the same machine.
pub(crate) fn on_one_machine(
    cluster: &Cluster,
    kind: ProblemKind,
    service: &dyn Display,
    launched: &[&Unit],
) -> Option<Problem> {
    let shares_volume = |unit: &Unit| {
        unit.requirements
            .iter()
            .any(|options| options.shares_volume)
    };
    let instances = launched
        .iter()
        .filter(|unit| !unit.is_stand_in() && !shares_volume(unit));
    let machines = Vec::from_iter(instances.filter_map(|unit| cluster.targets.get(&unit.name)));
    let [first, others @ ..] = &machines[..] else {
        return None;
    };
    if others.is_empty() || others.iter().any(|other| other != first) {
        return None;
    }
    let message = format!(
        "All instances of {service} run on {}, and would fail with it; \"fleetctl move\" moves one.",
        machine(first)
    );
    let names = launched.iter().map(|unit| &unit.name);
    Some(kind.with(Severity::Limit, message).affecting(names))
}
