#![allow(clippy::unwrap_used)]

use LinkState::{LargePacketsLost, Refused, Unreachable, Works};

use super::*;

/// Machines `n1` and so on in a network, after their attempts. `n1` runs a database.
fn tried(network: &str, count: usize, state: impl Fn(&str, &str) -> LinkState) -> Vec<Host> {
    let mut hosts = Vec::from_iter((1..=count).map(|n| Host {
        id: format!("n{n}"),
        name: format!("n{n}"),
        member: format!("{network}.{n}:7443"),
        address: format!("{network}.{n}").parse().ok(),
        test_port: Some(TestPort {
            number: 29_999,
            firewall: Firewall::Ufw,
        }),
        ..Host::default()
    }));
    hosts[0]
        .units
        .insert(format!("{network}.1:5432").parse().unwrap(), "db".into());
    for index in 0..count {
        let (all, host) = (attempts(&hosts, index), &mut hosts[index]);
        for member in all.members {
            host.outcomes
                .members
                .insert(member.clone(), state(&host.id, &member));
        }
        for port in all.echoes.union(&all.ports) {
            host.outcomes
                .ports
                .insert(*port, state(&host.id, &port.to_string()));
        }
    }
    hosts
}

#[test]
fn each_fault_is_named_once() {
    for (from, to, fault, expected) in [
        (
            "n2 n3",
            "10.0.0.1:5432",
            Refused,
            "n2 and n3 cannot reach n1: db at 10.0.0.1:5432",
        ),
        (
            "n1",
            "n2",
            Unreachable,
            "n1 cannot reach n2: the cluster's port at 10.0.0.2:7443",
        ),
        (
            "n1",
            ".3:29999",
            Unreachable,
            "n1 cannot reach n3: the ports for units at 10.0.0.3",
        ),
        (
            "n1",
            ".3:29999",
            LargePacketsLost,
            "Large packets are lost on the way from n1 to n3, or back",
        ),
        (
            "n1 n2 n3",
            "10.0.0.1:5432",
            Refused,
            "db on n1 answers at 127.0.0.1, but its name leads to 10.0.0.1:5432",
        ),
        // a UDP port
        ("n1 n2 n3", ":5432", Refused, ""),
    ] {
        let hosts = tried("10.0.0", 3, |source, port| {
            if from.contains(source) && port.ends_with(to) {
                fault.clone()
            } else {
                Works
            }
        });
        let messages = judge(&hosts).problems.into_iter().map(|it| it.message);
        assert_eq!(String::from_iter(messages), expected);
    }
}

#[test]
fn only_ports_on_public_addresses_are_listed() {
    for (network, count) in [("203.0.113", 1), ("10.0.0", 0), ("100.100.0", 0)] {
        assert_eq!(
            judge(&tried(network, 2, |_, _| Works)).public_ports.len(),
            count,
            "{network}"
        );
    }
}

#[test]
fn the_cost_for_a_machine_is_limited() {
    assert_eq!(
        judge(&tried("10.0.0", 100, |_, _| Works)).paths,
        100 * MAX_PEERS
    );
}

#[test]
fn the_old_entry_of_a_reinstalled_machine_is_not_blamed_on_the_firewall() {
    let mut hosts = tried(
        "10.0.0",
        3,
        |_, to| if to == "n3" { Unreachable } else { Works },
    );
    hosts[2].member = hosts[1].member.clone();
    (hosts[2].address, hosts[2].error) = (None, Some("invalid peer certificate".into()));
    let problems = judge(&hosts).problems;
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(problems[0].remedy.ends_with("fleetctl cluster remove n3"));
}
