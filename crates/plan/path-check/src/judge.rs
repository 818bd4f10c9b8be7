//! Turns the outcomes of all attempts into problems and remedies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api_types::v2::{LinkState, OpenPort, PathCheck, PathProblem};
use model::address::is_public;
use model::text::names;

use crate::{Firewall, Host, ip_of, on_loopback};

/// What is wrong with the path from one machine to another.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// These ports do not answer.
    Blocked(Vec<String>),
    /// The machine answers only at this address, which it does not know.
    Translated(IpAddr),
    LargePacketsLost,
}

/// Returns what is blocked, and what is open on a public address.
pub fn judge(hosts: &[Host]) -> PathCheck {
    let mut check = PathCheck::default();
    for target in hosts {
        if let Some(problem) = replaced(target, hosts) {
            check.problems.push(problem);
            continue;
        }
        let sources = Vec::from_iter(
            hosts
                .iter()
                .filter(|it| it.outcomes.members.contains_key(&target.id)),
        );
        check.paths += sources.len();
        let mut faults = BTreeMap::<Fault, Vec<&Host>>::new();
        for source in &sources {
            if let Some(fault) = fault(source, target) {
                faults.entry(fault).or_default().push(source);
            }
        }
        check.problems.extend(absence(target));
        check.problems.extend(
            faults
                .iter()
                .map(|(fault, from)| describe(fault, from, target)),
        );
        check.problems.extend(local_listeners(target));
        check.public_ports.extend(public_ports(&sources, target));
    }
    check.public_ports.sort();
    check.public_ports.dedup();
    check
}

/// Returns what is wrong with the path from `source` to `target`. The port of a unit counts only if
/// `target` reaches it itself.
fn fault(source: &Host, target: &Host) -> Option<Fault> {
    let seen = &source.outcomes;
    let member = (
        format!("the cluster's port at {}", target.member),
        seen.members.get(&target.id),
    );
    let echo = target.echo().map(|address| {
        (
            format!("the ports for units at {}", address.ip()),
            seen.ports.get(&address),
        )
    });
    let units = target
        .units
        .iter()
        .filter(|(endpoint, _)| target.reaches(**endpoint));
    let units =
        units.map(|(endpoint, unit)| (format!("{unit} at {endpoint}"), seen.ports.get(endpoint)));
    let (mut blocked, mut loses_large) = (Vec::new(), false);
    for (port, state) in [member].into_iter().chain(echo).chain(units) {
        match state {
            None | Some(LinkState::Works) => {}
            Some(LinkState::LargePacketsLost) => loses_large = true,
            Some(_) => blocked.push(port),
        }
    }
    if blocked.is_empty() {
        return loses_large.then_some(Fault::LargePacketsLost);
    }
    // Blame NAT instead of a firewall if the target has a private address, but was found at a
    // public one that is not among its own.
    let found = seen.found.get(&target.id).and_then(|it| ip_of(it));
    let is_hidden = target.member_ip().is_some_and(|ip| !is_public(ip));
    let translated =
        found.filter(|ip| is_hidden && is_public(*ip) && !target.addresses.contains(ip));
    Some(translated.map_or(Fault::Blocked(blocked), Fault::Translated))
}

fn describe(fault: &Fault, sources: &[&Host], target: &Host) -> PathProblem {
    let from = names(&Vec::from_iter(
        sources.iter().map(|source| source.name.as_str()),
    ));
    let to = &target.name;
    let (message, remedy) = match fault {
        Fault::Blocked(ports) => {
            let ports = names(&Vec::from_iter(ports.iter().map(String::as_str)));
            let addresses = sources
                .iter()
                .flat_map(|source| [source.address, source.member_ip()]);
            let firewall = target
                .test_port
                .map_or(Firewall::Unknown, |port| port.firewall);
            (
                format!("{from} cannot reach {to}: {ports}"),
                firewall.remedy(to, &BTreeSet::from_iter(addresses.flatten())),
            )
        }
        Fault::Translated(ip) => (
            format!("{from} cannot reach {to} at its own address, but through NAT at {ip}"),
            format!(
                "If that address forwards all ports to {to}, run there: echo public_ip={ip} >>/etc/fleet/fleet.conf && systemctl reload fleet"
            ),
        ),
        Fault::LargePacketsLost => (
            format!("Large packets are lost on the way from {from} to {to}, or back"),
            "Let ICMP pass, or lower the MTU on these machines: ip link set INTERFACE mtu 1360"
                .to_owned(),
        ),
    };
    PathProblem { message, remedy }
}

/// Says so if another member answers at the address of one that is offline. No firewall is to blame then.
fn replaced(host: &Host, hosts: &[Host]) -> Option<PathProblem> {
    let is_successor = |other: &Host| other.error.is_none() && other.member == host.member;
    let (name, address, id) = (&host.name, &host.member, &host.id);
    (host.error.is_some() && host.address.is_none() && hosts.iter().any(is_successor)).then(|| PathProblem {
        message: format!("The member {name} is offline, and another member now has its address {address}"),
        remedy: format!("If you have reinstalled or replaced {name}, remove its old entry: fleetctl cluster remove {id}"),
    })
}

/// Says so if some paths of a machine were not tried.
fn absence(host: &Host) -> Option<PathProblem> {
    let unregistered = host
        .address
        .is_none()
        .then_some("it is not registered, or the store does not answer");
    let cause = host.error.as_deref().or(unregistered)?;
    Some(PathProblem {
        message: format!("{} was not checked completely: {cause}", host.name),
        remedy: "See whether it is online and up to date: fleetctl cluster status".to_owned(),
    })
}

/// The units that pass a health check on localhost, and take no requests.
fn local_listeners(host: &Host) -> impl Iterator<Item = PathProblem> {
    let refusing = host
        .units
        .iter()
        .filter(|(endpoint, _)| host.outcomes.ports.get(endpoint) == Some(&LinkState::Refused));
    refusing
        .filter(|(endpoint, _)| host.reaches(on_loopback(**endpoint)))
        .map(|(endpoint, unit)| PathProblem {
            message: format!(
                "{unit} on {} answers at 127.0.0.1, but its name leads to {endpoint}",
                host.name
            ),
            remedy: "Let its program listen on all addresses, of IPv4 and IPv6".to_owned(),
        })
}

/// The ports of a host's units that answer at a public address. Without other machines as
/// `sources`, the host's own attempts decide.
fn public_ports(sources: &[&Host], host: &Host) -> Vec<OpenPort> {
    let mut open = Vec::new();
    for (endpoint, unit) in &host.units {
        let answering = host.public(*endpoint).filter(|address| match sources {
            [] => host.reaches(*address),
            _ => sources.iter().any(|it| it.reaches(*address)),
        });
        open.extend(answering.map(|address| OpenPort {
            unit: unit.clone(),
            machine: host.name.clone(),
            address,
        }));
    }
    open
}
