//! Finds out whether another unit has answered a check.
//!
//! A check is rejected only on proof: a [rival](agent_plan::Machine::rivals) has created the listening
//! socket, and the checked unit has none. A listener of systemd or of a container engine, and a port
//! that the firewall forwards, prove nothing.

use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use agent_plan::Version;
use model::spec::UnitNames;
use unitfile::UnitName;

use super::Verdict;
use super::sock_diag::listening_cgroups;
use crate::blocking::run_blocking;

/// Fails if one of `rivals` listens at `peer` in place of the unit.
pub(super) async fn confirm(version: &Version, rivals: &[UnitNames], peer: SocketAddr) -> Verdict {
    if rivals.is_empty() {
        return Ok(());
    }
    let (unit, rivals) = (version.spec.names.systemd.clone(), rivals.to_vec());
    let found = run_blocking(move || answering_rival(&unit, &rivals, &owners(peer)?));
    match found.await {
        Ok(Some(rival)) => Err(format!(
            "{rival} listens on port {}, not this unit; give them different ports or machines",
            peer.port()
        )),
        Ok(None) | Err(_) => Ok(()),
    }
}

fn answering_rival(unit: &UnitName, rivals: &[UnitNames], owners: &[PathBuf]) -> Option<UnitName> {
    let listens = |unit: &UnitName| owners.iter().flatten().any(|part| part == unit.as_str());
    let rival = rivals.iter().find(|rival| listens(&rival.systemd))?;
    (!listens(unit)).then(|| rival.record.clone())
}

/// Returns the directories of the cgroups that listen at `peer`; none if that cannot be known.
fn owners(peer: SocketAddr) -> Option<Vec<PathBuf>> {
    // test whether the peer is local: only an address of this machine can be bound
    UdpSocket::bind((peer.ip(), 0)).ok()?;
    let ids = listening_cgroups(peer).ok()?;
    let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
    let root = roots
        .iter()
        .find(|root| root.join("cgroup.procs").exists())?;
    let (mut owners, mut unvisited) = (Vec::new(), vec![root.to_path_buf()]);
    while let Some(cgroup) = unvisited.pop() {
        // ignore errors: a cgroup may be removed at any time
        let entries = os::file::entries(&cgroup);
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        unvisited.extend(children.map(|entry| entry.path()));
        // the ID of a cgroup is the inode of its directory
        if cgroup
            .metadata()
            .is_ok_and(|metadata| ids.contains(&metadata.ino()))
        {
            owners.push(cgroup);
        }
    }
    Some(owners)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_the_listener_of_a_rival_rejects_a_check() {
        let [shop, wiki] =
            ["shop.service", "wiki.service"].map(|name| UnitName::parse(name).unwrap());
        let answering = |owners: &[&str]| {
            let owners =
                Vec::from_iter(owners.iter().map(|owner| Path::new("/a.slice").join(owner)));
            answering_rival(&shop, &[UnitNames::of(&wiki)], &owners)
        };
        assert_eq!(answering(&["wiki.service"]), Some(wiki.clone()));
        assert_eq!(answering(&["wiki.service/runtime"]), Some(wiki.clone()));
        assert_eq!(answering(&["wiki.service", "shop.service"]), None);
        assert_eq!(answering(&["docker.service", "old-wiki.service"]), None);
        assert_eq!(answering(&[]), None);
    }

    #[test]
    fn the_kernel_names_the_cgroup_of_a_listener() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let found = owners(peer).unwrap();
        assert_eq!(found.len(), 1, "{found:?}");
        let processes = std::fs::read_to_string(found[0].join("cgroup.procs")).unwrap();
        let pid = std::process::id().to_string();
        assert!(processes.lines().any(|line| line == pid));
        let other_address = SocketAddr::from(([127, 0, 0, 2], peer.port()));
        assert_eq!(owners(other_address), Some(Vec::new()));
    }
}
