//! Reports the ports on which units accept public connections without `PublicPort=`.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Problem, ProblemKind, Severity};
use model::address::is_public;
use model::requirements::PortRange;
use model::{Cluster, Machine};

use crate::{listed, machine};

pub(crate) fn problems(cluster: &Cluster) -> Vec<Problem> {
    if !cluster.machines.values().any(may_expose) {
        return Vec::new();
    }
    // the machines, by unit and list of open ports, so that equal findings share one message
    let mut open: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for (id, ports) in cluster.private_ports() {
        let closed = match &cluster.machines[id] {
            host if !may_expose(host) => continue,
            host if host.network_address().is_some() => ports.all_declared(),
            _ => BTreeSet::new(),
        };
        for (unit, listening) in ports.listening {
            let numbers = PortRange::list(&listening - &closed);
            open.entry((unit, numbers)).or_default().push(machine(id));
        }
    }
    open.retain(|(_, numbers), _| !numbers.is_empty());
    let describe = |((unit, numbers), machines): ((String, String), Vec<String>)| {
        let message = format!(
            "{unit} listens in public on port {numbers} of {}: only a firewall keeps strangers out; \
             run \"fleetctl cluster network enable --closed\", or name the port in PublicPort=.",
            listed(machines)
        );
        // the listener may be a container engine, which is not a unit of the cluster
        let affected = cluster.units.contains_key(unit.as_str()).then_some(unit);
        ProblemKind::Cluster
            .with(Severity::Risk, message)
            .affecting(affected)
    };
    open.into_iter().map(describe).collect()
}

/// Whether strangers may reach the ports of a machine: it has a public address or is in the private
/// network, and that network does not close all ports.
fn may_expose(machine: &Machine) -> bool {
    let mut addresses = machine
        .own_addresses
        .iter()
        .copied()
        .chain(machine.address.parse());
    !machine.has_closed_network()
        && (machine.network_address().is_some() || addresses.any(is_public))
}
