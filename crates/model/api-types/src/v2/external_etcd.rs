//! Says whether a cluster on an external etcd is writable.

use super::fault_tolerance::consequences;
use super::naming::{Naming, list};
use super::{ClusterStatus, Member};

impl Member {
    /// Whether the URL of a server has this member's address or host name.
    pub fn hosts(&self, url: &str) -> bool {
        let host_of =
            |address: &str| Some(address.rsplit("://").next()?.rsplit_once(':')?.0.to_owned());
        host_of(url)
            .is_some_and(|host| host == self.hostname || Some(host) == host_of(&self.address))
    }
}

/// The member that runs the only server which this machine knows.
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
                status.exceptions(),
                name(&host.machine_id)
            ),
            Some(host) => format!(
                "; {} runs that server and must stay online",
                name(&host.machine_id)
            ),
            None => format!("; any machine may fail{}", status.exceptions()),
        },
        failing => format!(", but not through {}", list(failing, name)),
    };
    format!("The cluster's store is etcd at {servers}. The cluster is writable{verdict}.")
}
