//! Plays the scenarios in `scenarios/supersede`, which have a few lines of their own.

use model::address::address_service;
use model::fence::Claim;
use model::superseded::{Measure, Servers};
use model::{Health, HealthStatus, Machine, RecordChange};
use scheduler::supersede;
use test_cluster::{TestCluster, machine_id, unit};
use testkit::scenario::play;

#[test]
fn superseded_copies_match_scenarios() {
    play("tests/scenarios/supersede", || {
        let mut cluster = TestCluster::default();
        move |text: &str| line(&mut cluster, text)
    });
}

fn line(test: &mut TestCluster, text: &str) -> String {
    match Vec::from_iter(text.split_whitespace())[..] {
        ["boots", id, ref addresses @ ..] => boots(test, id, addresses),
        ["listens", id, name, socket, ref names @ ..] => {
            let server = servers_of(test, id).units.entry(unit(name)).or_default();
            server.sockets.insert(socket.parse().unwrap());
            server.names.extend(names.iter().map(ToString::to_string));
        }
        ["holds", id, ip] => {
            let ip = ip.parse().unwrap();
            servers_of(test, id).floating.insert(ip);
            let claim = Claim::new(&test.cluster.machines[id], std::time::Duration::ZERO);
            test.apply(RecordChange::Claim(
                address_service(ip).unwrap(),
                Some(claim),
            ));
        }
        ["passes", id, name, ref names @ ..] => {
            test.line(&format!("runs {id} {name}"));
            let mut state = test.cluster.unit_states[name]
                .get(&machine_id(id))
                .unwrap()
                .clone();
            state.health = Some(Health {
                status: HealthStatus::Ready,
                names: names.iter().map(ToString::to_string).collect(),
                ..Health::default()
            });
            test.apply(RecordChange::UnitState(
                unit(name),
                machine_id(id),
                Some(state),
            ));
        }
        ["sets-ttl", id] => servers_of(test, id).sets_ttl = true,
        ["schedule"] => drop(test.line("plan")),
        ["supersede"] => return listed(test),
        _ => return test.line(text),
    }
    String::new()
}

/// A machine registers with a boot that begins now. Without addresses, it returns in its first boot.
fn boots(test: &mut TestCluster, id: &str, addresses: &[&str]) {
    test.line(&format!("rejoin {id}"));
    let now = test.context.now;
    let boot = if addresses.is_empty() {
        0
    } else {
        now.as_secs()
    };
    let machine = Machine {
        boot_id: format!("boot-{boot}"),
        rejoined: addresses.is_empty(),
        own_addresses: addresses.iter().map(|ip| ip.parse().unwrap()).collect(),
        ..test.cluster.machines[id].clone()
    };
    let servers = Servers {
        addresses: machine.own_addresses.clone(),
        ..Servers::default()
    };
    let key = (machine_id(id), machine.boot_id.clone());
    if !test.cluster.servers.contains_key(&key) {
        test.cluster.servers.insert(key, servers);
    }
    test.apply(RecordChange::Machine(machine_id(id), Some(machine)));
}

fn servers_of<'a>(test: &'a mut TestCluster, id: &str) -> &'a mut Servers {
    let boot = (machine_id(id), test.cluster.machines[id].boot_id.clone());
    test.cluster.servers.get_mut(&boot).unwrap()
}

/// Writes the plan, and prints the measures that are listed then.
fn listed(test: &mut TestCluster) -> String {
    let plan = supersede(&test.cluster, test.context.now);
    let mut lines = Vec::new();
    for boot in plan.obsolete {
        lines.push(format!("delete the servers of {} in {}", boot.0, boot.1));
        test.apply(RecordChange::Servers(boot, None));
    }
    for (name, entry) in plan.entries {
        test.apply(RecordChange::Superseded(name, entry));
    }
    let again = supersede(&test.cluster, test.context.now);
    assert!(again.entries.is_empty() && again.obsolete.is_empty());
    for absence in test.cluster.superseded.values() {
        lines.extend(absence.measures.iter().map(describe));
    }
    if test.cluster.superseded.is_empty() {
        lines.push("machines do not record their servers".to_owned());
    } else if lines.is_empty() {
        lines.push("no connection ends".to_owned());
    }
    lines.extend(plan.replan_at.map(|time| format!("replan at {time:?}")));
    lines.join("\n") + "\n"
}

fn describe(measure: &Measure) -> String {
    match measure {
        Measure::End(socket, unit) => format!("end {socket} of {unit}"),
        Measure::EndIfUnreachable(socket, unit) => {
            format!("end {socket} of {unit}, unless it answers")
        }
        Measure::Probe(ip) => format!("probe {ip}"),
        Measure::ProbeAll => unreachable!(),
    }
}
