//! Notices a dead machine before its lease expires.
//!
//! The store's leader suspects a member that has fallen silent. It [probes](super::probe) the
//! machine, and asks other members to do the same. It ends the machine's lease if its own probe
//! and at least one other have failed, and none has succeeded. Otherwise the lease lasts its full
//! time.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use model::{Cluster, MachineId};
use records::{RecordKind, Registry};
use tokio::time::sleep;

use super::ClusterHandle;
use super::probe::Reachability;

/// The number of other members that are asked.
const WITNESSES: usize = 2;

/// The time until a silent machine that has answered is probed again.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Ends the leases of dead machines while this machine leads the store. Never returns.
#[boxed::future]
pub async fn detect_failures(handle: ClusterHandle, registry: Registry) -> Infallible {
    let Some(mut silent) = handle.store.as_ref().map(|store| store.silent_members()) else {
        return std::future::pending().await;
    };
    loop {
        let names = silent.borrow_and_update().clone();
        tokio::select! {
            biased;
            // a member has answered, another one is silent too, or this machine does not lead any more
            Ok(()) = silent.changed() => continue,
            () = watch_suspect(&handle, &registry, &names) => {}
        }
        if silent.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Probes the silent machine until it is no longer a suspect. One probe is not enough: a machine
/// whose fleetd restarts answers and may keep its lease for minutes, and it may die in that time.
async fn watch_suspect(handle: &ClusterHandle, registry: &Registry, silent: &[String]) {
    while let Some((suspect, cluster)) = find_suspect(registry, silent).await {
        if is_unreachable(handle, &suspect, &cluster).await {
            return end_lease(registry, &suspect, &cluster).await;
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Returns the machine to probe, and the records from before the probes.
async fn find_suspect(registry: &Registry, silent: &[String]) -> Option<(MachineId, Cluster)> {
    if silent.is_empty() {
        return None;
    }
    let kinds = [RecordKind::Machines, RecordKind::Claims];
    let cluster = registry.snapshot(&kinds).await.ok()?;
    Some((suspect(&cluster, silent)?.clone(), cluster))
}

async fn is_unreachable(handle: &ClusterHandle, suspect: &MachineId, cluster: &Cluster) -> bool {
    // the list begins with this machine
    let witnesses = handle.witnesses(suspect, cluster);
    let mut probes = Vec::new();
    for witness in witnesses.iter().take(1 + WITNESSES) {
        probes.push(handle.probe_from(witness, suspect, cluster));
    }
    let answers = join_all(probes).await;
    answers.split_first().is_some_and(|(&own, witnesses)| {
        tracing::debug!(machine = %suspect, ?own, ?witnesses, "probed a silent member");
        is_dead(own, witnesses)
    })
}

/// The machine to probe. If several are silent, the network may have failed: their leases must end
/// together, so that the mass-failure protection counts all of them.
fn suspect<'a>(cluster: &'a Cluster, silent: &[String]) -> Option<&'a MachineId> {
    let mut suspects = cluster
        .machines
        .keys()
        .filter(|id| silent.iter().any(|name| name == id.as_str()));
    match (suspects.next(), suspects.next()) {
        (Some(only), None) if cluster.may_expire_early(only) => Some(only),
        _ => None,
    }
}

fn is_dead(own: Reachability, witnesses: &[Reachability]) -> bool {
    own == Reachability::Unreachable
        && witnesses.contains(&Reachability::Unreachable)
        && !witnesses.contains(&Reachability::Reachable)
}

async fn end_lease(registry: &Registry, machine: &MachineId, cluster: &Cluster) {
    match registry.expire_early(machine, cluster).await {
        Ok(true) => tracing::warn!(%machine, "ended the lease of a machine that no member reaches"),
        Ok(false) => {}
        Err(error) => tracing::warn!(%machine, %error, "cannot end a lease early"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use model::Machine;

    use super::Reachability::{Reachable, Unknown, Unreachable};
    use super::*;

    #[test]
    fn a_machine_is_dead_if_two_members_fail_to_reach_it_and_none_succeeds() {
        assert!(is_dead(Unreachable, &[Unknown, Unreachable]));
        assert!(!is_dead(Unreachable, &[]));
        assert!(!is_dead(Unreachable, &[Unknown]));
        assert!(!is_dead(Unreachable, &[Unreachable, Reachable]));
        assert!(!is_dead(Unknown, &[Unreachable]));
    }

    #[test]
    fn only_a_single_silent_machine_is_suspected() {
        let mut cluster = Cluster::default();
        for (name, early_expiry) in [("a", true), ("b", true), ("patient", false)] {
            let id = MachineId::parse(name).unwrap();
            let machine = Machine {
                early_expiry,
                ..Machine::new(id.clone())
            };
            cluster.machines.insert(id, machine);
        }
        let among =
            |names: [&str; 2]| suspect(&cluster, &names.map(str::to_owned)).map(MachineId::as_str);
        assert_eq!(among(["a", "lost"]), Some("a"));
        assert_eq!(among(["a", "b"]), None);
        assert_eq!(among(["a", "patient"]), None);
        assert_eq!(among(["patient", "lost"]), None);
    }
}
