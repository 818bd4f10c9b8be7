//! How the store reaches the stores of the other members: over TLS, on the cluster's port.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use members::{OwnAddress, ThisMember};
use model::MachineId;
use store::{ClusterOptions, Connect, Connection, KnownMembers, Place};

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
        place: place(&address, &reachable.unwrap_or_default()),
        join,
        connect: connect(member),
        max_voters,
        others: others(member),
        patience,
    }
}

/// Where this machine is. `published` is the address that other members use so far.
pub(super) fn place(address: &OwnAddress, published: &str) -> Place {
    Place {
        address: address.host_and_port(published),
        zone: address.zone.clone(),
    }
}

/// The other members in the access list: the store knows neither clients, nor the members that a
/// recovery has given up.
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
