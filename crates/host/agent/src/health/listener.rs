//! Finds out from `/proc` whether another unit has answered a check.
//!
//! A check is rejected only on proof: a process of a [rival](agent_plan::Machine::rivals) has the
//! listening socket, and no process of the checked unit has one. A listener of systemd or of a
//! container engine, and a port that the firewall forwards, prove nothing.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use agent_plan::Version;
use model::spec::UnitNames;
use unitfile::UnitName;

use super::Verdict;
use crate::blocking::run_blocking;

/// The state of a listening socket in the kernel's tables.
const LISTEN: &str = "0A";

/// Fails if one of `rivals` listens at `peer` in place of the unit.
pub(super) async fn confirm(version: &Version, rivals: &[UnitNames], peer: SocketAddr) -> Verdict {
    if rivals.is_empty() {
        return Ok(());
    }
    let (unit, rivals) = (version.spec.names.systemd.clone(), rivals.to_vec());
    let found = run_blocking(move || {
        // only an address of this machine can be bound
        UdpSocket::bind((peer.ip(), 0)).ok()?;
        answering_rival(Path::new("/proc"), &unit, &rivals, peer)
    });
    match found.await {
        Ok(Some(rival)) => Err(format!(
            "{rival} listens on port {}, not this unit; give them different ports or machines",
            peer.port()
        )),
        Ok(None) | Err(_) => Ok(()),
    }
}

fn answering_rival(
    proc: &Path,
    unit: &UnitName,
    rivals: &[UnitNames],
    peer: SocketAddr,
) -> Option<UnitName> {
    let sockets = listening_sockets(proc, peer);
    let processes = Vec::from_iter(entries(proc).filter_map(|process| {
        let cgroups = fs::read_to_string(process.join("cgroup")).ok()?;
        Some((process, cgroups))
    }));
    let listens = |unit: &UnitName| {
        processes
            .iter()
            .filter(|(_, cgroups)| cgroups.split(['/', '\n']).any(|it| it == unit.as_str()))
            .flat_map(|(process, _)| entries(&process.join("fd")))
            .any(|fd| fs::read_link(fd).is_ok_and(|target| sockets.contains(&target)))
    };
    let rival = rivals.iter().find(|rival| listens(&rival.systemd))?;
    (!listens(unit)).then(|| rival.record.clone())
}

/// Returns the sockets that may accept a connection to `peer`, as the links in `/proc/PID/fd` name them.
fn listening_sockets(proc: &Path, peer: SocketAddr) -> BTreeSet<PathBuf> {
    let read = |table| fs::read_to_string(proc.join(table)).unwrap_or_default();
    let tables = read("net/tcp") + &read("net/tcp6");
    let socket = |line: &str| {
        let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] =
            *Vec::from_iter(line.split_whitespace())
        else {
            return None;
        };
        let local = parse_address(local)?;
        let accepts = local.ip().is_unspecified() || local.ip().to_canonical() == peer.ip();
        (accepts && local.port() == peer.port()).then(|| format!("socket:[{inode}]").into())
    };
    tables.lines().filter_map(socket).collect()
}

/// The kernel prints an address as hexadecimal words of 32 bits in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        let word = u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = <[u8; 4]>::try_from(&*bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    let port = u16::from_str_radix(port, 16).ok()?;
    Some(SocketAddr::new(ip.ok()?, port))
}

/// A process may end at any time, so a directory that cannot be read counts as empty.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Returns the rival that answers, if processes in these cgroups have the sockets of this test.
    fn answering(cgroups: &[&str], peer: SocketAddr) -> Option<String> {
        let proc = tempfile::tempdir().unwrap();
        symlink("/proc/net", proc.path().join("net")).unwrap();
        for (pid, cgroup) in cgroups.iter().enumerate() {
            let process = proc.path().join(pid.to_string());
            fs::create_dir(&process).unwrap();
            fs::write(process.join("cgroup"), format!("0::/{cgroup}\n")).unwrap();
            symlink("/proc/self/fd", process.join("fd")).unwrap();
        }
        let [shop, wiki] = ["shop.service", "wiki.service"].map(|it| UnitName::parse(it).unwrap());
        answering_rival(proc.path(), &shop, &[UnitNames::of(&wiki)], peer).map(|it| it.to_string())
    }

    #[test]
    fn only_the_listener_of_a_rival_rejects_a_check() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let wiki = "system.slice/wiki.service";
        for cgroup in [wiki, "system.slice/wiki.service/runtime"] {
            assert_eq!(answering(&[cgroup], peer).as_deref(), Some("wiki.service"));
        }
        assert_eq!(answering(&[wiki, "system.slice/shop.service"], peer), None);
        for cgroup in ["init.scope", "docker.service", "old-wiki.service"] {
            assert_eq!(answering(&[cgroup], peer), None, "{cgroup}");
        }
        let other_address = SocketAddr::from(([127, 0, 0, 2], peer.port()));
        assert_eq!(answering(&[wiki], other_address), None);
    }
}
