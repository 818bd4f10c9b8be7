//! Says whether a cluster on an external etcd is writable.

use super::exceptions::exceptions;
use super::outage::consequences;
use api_types::v2::naming::{Naming, list};
use api_types::v2::{ClusterStatus, Member};

/// If this machine knows only one etcd server, returns the member on which that server runs.
fn host_of_only_server(status: &ClusterStatus) -> Option<&Member> {
    let [server] = &status.etcd_servers[..] else {
        return None;
    };
    let host = status.members.iter().filter(|member| member.hosts(server));
    match Vec::from_iter(host)[..] {
        [host] => Some(host),
        _ => None,
    }
}

pub(super) fn describe(status: &ClusterStatus, name: Naming<'_>) -> String {
    let servers = status.etcd_servers.join(", ");
    if !status.writable {
        return match &status.etcd_error {
            Some(error) if status.without_leader_seconds == 0 => format!(
                "The cluster is not writable: etcd at {servers} does not work for this machine: {error}."
            ),
            error => format!(
                "The cluster is not writable: etcd at {servers} does not respond. {}{}",
                consequences(None),
                error
                    .as_ref()
                    .map(|error| format!(" Last error: {error}."))
                    .unwrap_or_default()
            ),
        };
    }
    let failing = status
        .reports
        .iter()
        .filter(|report| report.store.as_ref().is_some_and(|store| store.is_false()));
    let verdict = match &Vec::from_iter(failing.map(|report| report.machine_id.as_str()))[..] {
        [] => match host_of_only_server(status) {
            // each machine may be configured with only its own server
            Some(host) if host.machine_id == status.machine_id => format!(
                "; any machine may fail{}. That holds for {} only if etcd keeps its majority without it",
                exceptions(status),
                name(&host.machine_id)
            ),
            Some(host) => format!(
                "; {} runs that server and must stay online",
                name(&host.machine_id)
            ),
            None => format!("; any machine may fail{}", exceptions(status)),
        },
        failing => format!(", but not through {}", list(failing, name)),
    };
    format!("The cluster's store is etcd at {servers}. The cluster is writable{verdict}.")
}
