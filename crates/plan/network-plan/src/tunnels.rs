//! WireGuard's peers on one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::{Holders, Mesh, PathState, Paths, Remote};

/// The peers of an interface, by their public keys.
pub type Tunnels = BTreeMap<String, Tunnel>;

/// A peer of WireGuard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tunnel {
    /// Where its packets go. WireGuard follows a peer that sends from elsewhere.
    pub endpoint: Option<SocketAddr>,
    /// Its `AllowedIPs`.
    pub addresses: BTreeSet<IpAddr>,
}

/// A change of the peer with a public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TunnelChange {
    /// Adds or changes it. Without an endpoint, it keeps the one that it has.
    Set(String, Tunnel),
    /// Removes it.
    Remove(String),
}

/// Compares the `present` peers with those that the machine should have. `previous` are those of an
/// interface that has vanished: a machine behind NAT is probably still where it was.
pub fn tunnel_changes(
    mesh: &Mesh,
    holders: &Holders,
    paths: &Paths,
    present: &Tunnels,
    previous: &Tunnels,
) -> Vec<TunnelChange> {
    let mut wanted = Tunnels::new();
    let relay = relay(mesh, paths);
    for (id, remote) in &mesh.others {
        let is_direct = !(mesh.own.behind_nat && remote.peer.behind_nat);
        let Some(next_hop) = is_direct.then_some(remote).or(relay) else {
            continue;
        };
        let key = &next_hop.peer.key;
        let tunnel = wanted.entry(key.clone()).or_default();
        let held = holders
            .iter()
            .filter(|(ip, holder)| *holder == id && is_for_units(mesh, **ip));
        tunnel.addresses.extend(held.map(|(ip, _)| *ip));
        tunnel.addresses.insert(remote.peer.address);
        if is_direct {
            // `None` leaves WireGuard's endpoint as it is. An endpoint to which the peer has roamed
            // is reset only if the path is broken or the address is pinned.
            tunnel.endpoint = match present.get(key).and_then(|it| it.endpoint) {
                None => remote.endpoint.or_else(|| previous.get(key)?.endpoint),
                Some(_) if !remote.pinned && paths.to(id) != PathState::Broken => None,
                Some(endpoint) => remote.endpoint.filter(|recorded| *recorded != endpoint),
            };
        }
    }
    let obsolete = present.keys().filter(|key| !wanted.contains_key(*key));
    let mut changes = Vec::from_iter(obsolete.cloned().map(TunnelChange::Remove));
    wanted.retain(|key, tunnel| {
        tunnel.endpoint.is_some()
            || present
                .get(key)
                .is_none_or(|existing| existing.addresses != tunnel.addresses)
    });
    changes.extend(
        wanted
            .into_iter()
            .map(|(key, tunnel)| TunnelChange::Set(key, tunnel)),
    );
    changes
}

/// Chooses the member that relays between machines behind NAT: the one with the lowest address,
/// preferring those that answer. Both ends must choose the same relay, even without a quorum,
/// because WireGuard drops a packet from another peer than the one that it would answer through.
fn relay<'a>(mesh: &'a Mesh, paths: &Paths) -> Option<&'a Remote> {
    let candidates = mesh
        .others
        .iter()
        .filter(|(_, remote)| !remote.peer.behind_nat);
    let best = candidates
        .min_by_key(|(id, remote)| (paths.to(id) != PathState::Working, remote.peer.address));
    best.map(|(_, remote)| remote)
}

/// Whether an address is in the network's range, and belongs to no machine.
fn is_for_units(mesh: &Mesh, ip: IpAddr) -> bool {
    let mut machines = mesh
        .others
        .values()
        .map(|remote| &remote.peer)
        .chain([&mesh.own]);
    mesh.network.range.contains(ip) && machines.all(|peer| peer.address != ip)
}
