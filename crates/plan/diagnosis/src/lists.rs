//! Which machine checks what.
//!
//! A subject is one thing to check: a port, or a need of a unit, such as a program or a user.

use std::collections::BTreeMap;

use model::condition::{Checks, Subject};
use model::{Cluster, MachineId};
use unitfile::UnitName;

use crate::probes::Probes;

/// The maximum length of one list. Further subjects are not checked.
const MAX_SUBJECTS: usize = 1000;

/// What every machine checks: the needs of all units.
pub fn shared_checks(cluster: &Cluster) -> Checks {
    let needs = cluster.needs.keys().rev();
    Checks {
        subjects: needs.take(MAX_SUBJECTS).cloned().collect(),
    }
}

/// The needs of the selected units.
pub fn needs_of(cluster: &Cluster, is_selected: &dyn Fn(&UnitName) -> bool) -> Checks {
    let units = cluster
        .units
        .values()
        .filter(|unit| !unit.name.is_template() && is_selected(&unit.name));
    let mut checks = Checks::default();
    for need in units
        .flat_map(|unit| &unit.requirements)
        .flat_map(|requirements| &requirements.needs)
    {
        add(&mut checks, need.subject.clone());
    }
    checks
}

/// Returns the list of each machine for the selected units: the ports that the machine tries, and
/// the needs of the units that are down on it.
pub fn machine_checks(
    cluster: &Cluster,
    is_selected: &dyn Fn(&UnitName) -> bool,
) -> BTreeMap<MachineId, Checks> {
    let (probes, mut lists) = (Probes::around(cluster, is_selected), BTreeMap::new());
    let mut assign =
        |machine: &MachineId, subject| add(lists.entry(machine.clone()).or_default(), subject);
    for probe in probes.endpoints() {
        if is_selected(probe.copy.unit) && !probe.would_activate {
            for source in probe.clients.into_iter().chain([&probe.copy.machine.id]) {
                assign(source, probe.subject.clone());
            }
        }
    }
    for probe in probes.front_ports() {
        for source in probe.clients {
            assign(source, Subject::Endpoint(probe.address));
        }
    }
    for probe in probes.paths() {
        if probe.units.iter().any(|unit| is_selected(unit)) {
            for source in probe.clients {
                assign(source, Subject::Path(probe.address));
            }
        }
    }
    for copy in probes
        .copies
        .iter()
        .filter(|copy| copy.state.is_down() && is_selected(copy.unit))
    {
        for need in &copy.requirements.needs {
            assign(&copy.machine.id, need.subject.clone());
        }
    }
    lists
}

fn add(checks: &mut Checks, subject: Subject) {
    if checks.subjects.len() < MAX_SUBJECTS {
        checks.subjects.insert(subject);
    }
}
