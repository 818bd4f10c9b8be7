//! Whether the front reaches each instance of a site.
//!
//! A backend is an instance that serves a domain. Its own machine and up to two other machines with
//! a front check its port, and publish the result as a condition.

use std::collections::BTreeMap;

use model::condition::{Cause, Condition, Subject};
use model::domain::Domain;
use model::{Cluster, MachineId};
use unitfile::{Hash, UnitName};

use crate::probes::{EndpointProbe, Probes};
use crate::{listed, machine};

/// What the fronts have found out about an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// The results have not arrived yet.
    Pending,
    /// A request of the front reaches it.
    Reached,
    /// It takes no requests yet, and no health check has tried its port.
    MayBeStarting(String),
    /// The front does not reach it, for this reason.
    Unreached(String),
}

/// The ready instances that the fronts check, by unit and machine.
pub struct Backends(BTreeMap<(UnitName, MachineId), Backend>);

struct Backend {
    version: Hash,
    domains: Vec<Domain>,
    reach: Reach,
}

impl Backends {
    /// Reads the conditions of all machines.
    pub fn new(cluster: &Cluster) -> Backends {
        let probes = Probes::new(cluster);
        let backends = probes.endpoints().into_iter().filter_map(|probe| {
            let copy = probe.copy;
            let backend = Backend {
                version: copy.state.hash,
                domains: copy.requirements.domains.clone(),
                reach: judge(cluster, &probe)?,
            };
            Some(((copy.unit.clone(), copy.machine.id.clone()), backend))
        });
        Backends(backends.collect())
    }

    /// Returns none if the unit is not checked on that machine.
    pub fn reach(&self, unit: &UnitName, machine: &MachineId) -> Option<&Reach> {
        Some(&self.0.get(&(unit.clone(), machine.clone()))?.reach)
    }

    /// The domains for which the front reaches an instance, each with the version of that instance.
    pub fn served(&self) -> impl Iterator<Item = (&Domain, Hash)> {
        let reached = self
            .0
            .values()
            .filter(|backend| backend.reach == Reach::Reached);
        reached.flat_map(|backend| {
            backend
                .domains
                .iter()
                .map(|domain| (domain, backend.version))
        })
    }
}

/// Decides whether the front reaches an instance. Returns `None` if the port is not checked as a
/// site, or if the instance's own machine cannot tell.
///
/// One successful front is enough: if m2 reaches the instance and m3 does not, the instance is not
/// to blame.
fn judge(cluster: &Cluster, probe: &EndpointProbe<'_>) -> Option<Reach> {
    if !matches!(probe.subject, Subject::Site(_)) || probe.would_activate {
        return None;
    }
    let result = |id: &MachineId| cluster.condition(id, &probe.subject);
    let Some(own) = result(&probe.copy.machine.id) else {
        return Some(Reach::Pending);
    };
    let others = || probe.clients.iter().map(|id| result(id));
    let is_reached = match probe.clients[..] {
        [] => own.is_true(),
        _ => others().flatten().any(Condition::is_true),
    };
    let failure =
        |cause: &str| format!("the front does not reach it at {}: {cause}", probe.address);
    // `Unanswered`: the port takes connections, but its own machine sees no program serve them
    if is_reached && own.cause() != Cause::Unanswered {
        return Some(Reach::Reached);
    }
    let is_not_serving = matches!(own.cause(), Cause::Refused | Cause::Unanswered);
    if is_not_serving && probe.may_listen_late() {
        return Some(Reach::MayBeStarting(failure(&own.reason)));
    }
    if own.is_false() {
        return Some(Reach::Unreached(failure(&own.reason)));
    }
    let is_own_unknown = !own.is_true();
    if is_own_unknown {
        return None;
    }
    // so far, only its own machine reaches the instance
    let have_all_failed = others().all(|result| result.is_some_and(Condition::is_false));
    if !have_all_failed {
        return Some(Reach::Pending);
    }
    let fronts = listed(probe.clients.iter().map(|id| machine(id)));
    Some(Reach::Unreached(failure(&format!(
        "{fronts} cannot connect"
    ))))
}
