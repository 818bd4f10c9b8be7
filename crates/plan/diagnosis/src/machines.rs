//! Whether the store and Flotilla's own services work on each machine.

use api_types::v2::{Problem, ProblemKind, Severity};
use model::Cluster;
use model::condition::Subject;

use crate::machine;

pub(crate) fn problems(cluster: &Cluster) -> Vec<Problem> {
    let mut problems = Vec::new();
    if cluster.leader.is_none() && !cluster.units.is_empty() {
        let message = "No machine schedules units: the cluster has no leader; see \"journalctl -u fleet\", and disable_engine in fleet.conf.";
        problems.push(ProblemKind::Store.fault(message.to_owned()));
    }
    for id in cluster
        .machines
        .values()
        .filter(|machine| machine.restarting)
        .map(|machine| &machine.id)
    {
        problems.push(ProblemKind::Helper.fault(format!(
            "fleetd is down on {}: the states of its units may be out of date, and the units move if it is not back within two minutes; see \"journalctl -u fleet\" there.",
            machine(id)
        )));
    }
    for id in cluster
        .machines
        .values()
        .filter(|machine| !machine.leaving)
        .map(|machine| &machine.id)
    {
        if let Some(found) = cluster.condition(id, &Subject::Connections) {
            let message = format!(
                "Clients on {} may hang for many minutes after the failover of their server: {}.",
                machine(id),
                found.reason
            );
            problems.push(ProblemKind::Cluster.with(Severity::Limit, message));
        }
        let conditions = cluster.conditions.get(id).into_iter().flatten();
        for (subject, condition) in conditions.filter(|(_, condition)| condition.is_false()) {
            let (place, reason) = (machine(id), &condition.reason);
            problems.extend(match subject {
                Subject::Store => Some(Problem::of_store(id.as_str(), reason)),
                Subject::StoreDisk | Subject::StoreFile => {
                    Some(ProblemKind::Store.fault(format!("On {place}, {reason}.")))
                }
                Subject::Configuration => Some(ProblemKind::Helper.fault(format!(
                    "fleetd cannot start with the fleet.conf of {place}: {reason}."
                ))),
                Subject::Helper(name) => Some(ProblemKind::Helper.fault(format!(
                    "{name} does not work on {place}: {reason}; see \"journalctl -u {name}\" there."
                ))),
                Subject::Listeners => Some(ProblemKind::Cluster.with(
                    Severity::Unknown,
                    format!("Open ports are not checked on {place}, and the clients of its units may hang after a failover: {reason}."),
                )),
                Subject::Other(name) => Some(
                    ProblemKind::Cluster
                        .fault(format!("The check {name} fails on {place}: {reason}.")),
                ),
                // these matter only to the units that depend on them
                _ => None,
            });
        }
    }
    problems
}
