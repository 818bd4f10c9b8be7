//! `fleetd end-connections PEER...`, which runs outside of fleetd's sandbox.
//!
//! Each argument is a [`Peer`] as JSON. During an upgrade, an earlier fleetd may run this program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;

use model::superseded::Peer;
use network::Connection;
use nix::sched::{CloneFlags, setns};
use unitfile::UnitName;

/// The command of fleetd that calls [`end_connections`].
pub const COMMAND: &str = "end-connections";

/// Ends the connections to the peers in the network namespaces of all processes, which includes those
/// of containers. Prints a line with the number and the unit for each unit.
///
/// # Errors
/// An argument is malformed, or the connections of a namespace cannot be ended. The other namespaces
/// are still visited.
pub fn end_connections(arguments: &[String]) -> io::Result<()> {
    let peers = arguments.iter().map(|text| serde_json::from_str(text));
    let peers: Vec<Peer> = peers.collect::<Result<_, _>>()?;
    let mut counts = BTreeMap::from_iter(peers.iter().map(|peer| (&peer.unit, 0)));
    let mut result = Ok(());
    for namespace in network_namespaces() {
        let entered = setns(namespace, CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
        result = result.and(entered.and_then(|()| end_here(&peers, &mut counts)));
    }
    for (unit, count) in counts {
        writeln!(io::stdout(), "{count} {unit}")?;
    }
    result
}

/// Opens each namespace once. A process that ends meanwhile is left out.
fn network_namespaces() -> impl Iterator<Item = File> {
    let mut seen = BTreeSet::new();
    os::file::entries("/proc")
        .filter_map(|process| File::open(process.path().join("ns/net")).ok())
        .filter(move |file| file.metadata().is_ok_and(|it| seen.insert(it.ino())))
}

fn end_here<'a>(peers: &'a [Peer], counts: &mut BTreeMap<&'a UnitName, usize>) -> io::Result<()> {
    let connections = Connection::list()?;
    // read the clock after the list, so that no connection seems older than it is
    let now = os::time::unix_time();
    for connection in connections {
        let last_heard = connection.silence.map(|time| now.saturating_sub(time));
        let mut candidates = peers.iter();
        if let Some(peer) = candidates.find(|it| it.is_behind(connection.remote, last_heard)) {
            connection.end()?;
            *counts.entry(&peer.unit).or_default() += 1;
        }
    }
    Ok(())
}
