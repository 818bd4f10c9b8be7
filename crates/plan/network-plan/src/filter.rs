//! The table of nftables that keeps the network and the ports of units private.
//!
//! An `accept` ends only this table's chain, so the table opens nothing that another one closes.

use std::collections::BTreeSet;

use model::network::{INTERFACE, SSH_PORT};
use model::requirements::Exposure;

use crate::Mesh;

/// The family and the name of the table.
pub const TABLE: &str = "inet fleet";

/// The bridges of podman's networks.
const BRIDGES: [&str; 2] = ["podman*", "cni-podman*"];

/// Returns the table in the syntax of nft(8). Without `owns_range`, the machine has another use for the
/// range, and only the addresses of members are protected.
pub fn filter(
    mesh: &Mesh,
    ports: &Exposure,
    ssh_ports: &BTreeSet<u16>,
    owns_range: bool,
) -> String {
    let range = mesh.network.range;
    let inside = ["lo", INTERFACE, "docker0"].into_iter().chain(BRIDGES);
    let inside = Vec::from_iter(inside.map(|it| format!("iifname \"{it}\" accept")));
    let (mut arriving, mut forwarded, mut leaving) = (inside.clone(), inside, Vec::new());
    if owns_range {
        // the answers of a container on a bridge with another name
        arriving.push("ct status dnat ct direction reply accept".to_owned());
        arriving.push(format!("ip daddr {range} drop"));
        arriving.push(format!("ip saddr {range} drop"));
        // a relay would tell both ends to talk directly
        leaving.push(format!("oifname \"{INTERFACE}\" icmp type redirect drop"));
        leaving.push(format!(
            "ip daddr {range} oifname != {{ \"lo\", \"{INTERFACE}\" }} drop"
        ));
    } else if mesh.network.active
        && let Some(members) = set(mesh.others.values().map(|it| it.peer.address))
    {
        leaving.push(format!(
            "ip daddr {members} oifname != \"{INTERFACE}\" ct direction original drop"
        ));
    }
    if mesh.network.active {
        let is_vital =
            |port: &u16| [SSH_PORT, mesh.port].contains(port) || ssh_ports.contains(port);
        if let Some(closed) = set(ports.private().filter(|it| !is_vital(it))) {
            arriving.push("ct direction reply accept".to_owned());
            arriving.extend(admit_members(mesh));
            // the ports of the hosts behind a machine that is a router stay open; 132 is SCTP
            arriving.push(format!(
                "meta l4proto {{ tcp, udp, 132 }} th dport {closed} fib daddr type != unicast drop"
            ));
        }
        // a neighbor could send packets straight to the address of a container
        forwarded.push("ct status dnat accept".to_owned());
        forwarded.extend(BRIDGES.map(|it| format!("oifname \"{it}\" ct state new drop")));
    }
    let chains = [
        ("prerouting", arriving),
        ("forward", forwarded),
        ("postrouting", leaving),
    ];
    format!(
        "table {TABLE} {{\n{}}}\n",
        chains.map(|(hook, rules)| chain(hook, &rules)).concat()
    )
}

/// Members keep their connections when the network becomes active, and reach an `Address=` outside of
/// it. That holds only for TCP: the sender of a datagram is easy to forge.
fn admit_members(mesh: &Mesh) -> impl Iterator<Item = String> {
    [("ip", true), ("ip6", false)]
        .into_iter()
        .filter_map(|(family, is_ipv4)| {
            let all = mesh
                .others
                .values()
                .filter_map(|it| Some(it.endpoint?.ip()));
            let members = set(all.filter(|it| it.is_ipv4() == is_ipv4))?;
            Some(format!("{family} saddr {members} meta l4proto tcp accept"))
        })
}

/// The priority is after connection tracking, and before podman translates its published ports.
fn chain(hook: &str, rules: &[String]) -> String {
    let rules = String::from_iter(rules.iter().map(|rule| format!("    {rule}\n")));
    format!("  chain {hook} {{\n    type filter hook {hook} priority -150\n{rules}  }}\n")
}

/// nft refuses an empty set.
fn set(items: impl Iterator<Item: Ord + ToString>) -> Option<String> {
    let items = Vec::from_iter(BTreeSet::from_iter(items).iter().map(ToString::to_string));
    (!items.is_empty()).then(|| format!("{{ {} }}", items.join(", ")))
}
