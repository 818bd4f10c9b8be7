//! How the store reaches the stores of the other members: over TLS, on the cluster's port.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use fleet::MachineId;
use members::ThisMember;
use store::{ClusterOptions, Connect, Connection, KnownMembers};

/// Describes the cluster for the store. `patience` is the time for the others to answer before this
/// member votes.
pub fn cluster_options(
    member: &ThisMember,
    machine: &MachineId,
    max_voters: usize,
    patience: Duration,
) -> ClusterOptions {
    let address = member.own_address.borrow().clone();
    let known = member.access_list.other_members();
    let join = if known.is_empty() {
        member.identity.get().members.clone()
    } else {
        known.into_iter().map(|(_, address)| address).collect()
    };
    let published = member.access_list.host(machine);
    let reachable = published.or_else(|| join.iter().find_map(|other| address_towards(other)));
    ClusterOptions {
        address: address.host_and_port(&reachable.unwrap_or_default()),
        join,
        connect: connect(member),
        max_voters,
        others: others(member),
        patience,
    }
}

/// The other members in the access list: after a recovery, the store does not know those that were
/// given up.
fn others(member: &ThisMember) -> KnownMembers {
    let list = member.access_list.clone();
    Arc::new(move || {
        list.other_members()
            .into_iter()
            .map(|(id, address)| (id.to_string(), address))
            .collect()
    })
}

/// The address with which this machine connects to another one.
fn address_towards(other: &str) -> Option<String> {
    let socket = UdpSocket::bind("[::]:0")
        .or_else(|_| UdpSocket::bind("0.0.0.0:0"))
        .ok()?;
    // this only chooses a route: nothing is sent
    socket.connect(other).ok()?;
    let address = socket.local_addr().ok()?;
    Some(address.ip().to_canonical().to_string())
}

fn connect(member: &ThisMember) -> Connect {
    let connector = member.connector.clone();
    Arc::new(move |name, address| {
        let connector = connector.clone();
        Box::pin(async move {
            // a name that is no machine-id is empty: then any member may answer
            let machine = MachineId::parse(&name).ok();
            let connection = connector.connect(machine.as_ref(), &address).await?;
            Ok(Box::new(connection) as Box<dyn Connection>)
        })
    })
}
