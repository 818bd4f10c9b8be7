//! What `init` and `join` say about addresses that are public or translated.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use api_types::v2::{ClusterStatus, JoinResponse};
use client::Endpoint;
use model::address::is_public;

use super::FleetConf;

/// The note for a new cluster without a network of its own, if its machine has a public address.
pub(crate) fn after_init(status: &ClusterStatus) -> Option<String> {
    let ip = ip_of(&status.members.first()?.address).filter(|ip| is_public(*ip))?;
    Some(format!(
        "{ip} is a public address: units will talk in clear text, and their ports are open to all.\n  \
         To encrypt the traffic and close the ports: fleetctl cluster network enable --closed\n  \
         To use a private network of the machines:   fleetctl cluster prefer NETWORK/PREFIX"
    ))
}

/// The note for a machine that the member has seen at another address.
pub(super) fn about_this_machine(response: &JoinResponse, conf: &FleetConf) -> Option<String> {
    let seen: IpAddr = response.address.parse().ok()?;
    if response.behind_nat {
        return Some(format!(
            "This machine is behind NAT ({seen}); the members reach it through the network"
        ));
    }
    // only an address of this machine can be bound
    (!conf.has_public_ip && UdpSocket::bind((seen, 0)).is_err())
        .then(|| behind_nat("This machine", "here", seen))
}

/// The note about the member through which this machine has joined. Either no member advertises the
/// `given` address, which indicates NAT, or that address is private while others advertise public
/// ones.
pub(super) fn about_member(given: &[Endpoint], response: &JoinResponse) -> Option<String> {
    let [given] = given else { return None };
    let given = ip_of(&given.host_and_port())?;
    let mut addresses = response.members.iter().filter_map(|member| ip_of(member));
    let reached = addresses.next()?;
    if reached != given {
        addresses
            .all(|address| address != given)
            .then(|| behind_nat("The member", "there", given))
    } else {
        (!is_public(given) && addresses.any(is_public)).then(|| format!(
            "The machines give each other public addresses. To use the network of {given} instead:\n  \
             fleetctl cluster prefer NETWORK/PREFIX"
        ))
    }
}

fn behind_nat(machine: &str, place: &str, ip: IpAddr) -> String {
    format!(
        "{machine} is behind NAT. Unless all machines share its private network, run {place}:\n  \
         echo public_ip={ip} >>/etc/fleet/fleet.conf && systemctl reload fleet"
    )
}

fn ip_of(host_and_port: &str) -> Option<IpAddr> {
    let address: SocketAddr = host_and_port.parse().ok()?;
    Some(address.ip().to_canonical())
}
