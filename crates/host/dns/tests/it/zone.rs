//! Which names a cluster has.

use model::names::{Zone, are_mentioned_in, explain};
use model::{Cluster, Health, HealthStatus};

use crate::cluster::{id, run, state, three_machines};

/// Returns the addresses and ports of a name, or `unknown`.
fn records(cluster: &Cluster, name: &str) -> String {
    let zone = Zone::of(cluster);
    let Some(records) = zone.records(name) else {
        return "unknown".to_owned();
    };
    let addresses = records.addresses.iter().map(ToString::to_string);
    let targets = records
        .targets
        .iter()
        .map(|it| format!("{}:{}", it.host, it.port));
    Vec::from_iter(addresses.chain(targets)).join(" ")
}

#[test]
fn services_instances_ports_and_machines_have_names() {
    let mut cluster = three_machines();
    run(
        &mut cluster,
        "web@1.service",
        "m1",
        "Port=http:808%i Port=metrics:9100",
    );
    run(&mut cluster, "web@2.service", "m3", "Port=http:808%i");
    run(&mut cluster, "web@3.service", "m2", "Port=http:808%i");
    state(&mut cluster, "web@3.service").active = "failed".to_owned();
    run(
        &mut cluster,
        "db.service",
        "m1",
        "Address=10.0.0.50/24 Address=fd00::50/64 Port=5432",
    );
    run(
        &mut cluster,
        "logs.service",
        "m1",
        "Global=yes Port=syslog:514",
    );
    run(
        &mut cluster,
        "logs.service",
        "m2",
        "Global=yes Port=syslog:514",
    );
    run(&mut cluster, "backup.timer", "m1", "");
    for (name, expected) in [
        ("web", "10.0.0.1 fd00::3 1.web:8081 1.web:9100 2.web:8082"),
        ("_http._tcp.web", "1.web:8081 2.web:8082"),
        ("_metrics._tcp.1.web", "1.web:9100"),
        ("_ftp._tcp.web", ""),
        ("_tcp.web", ""),
        ("2.web", "fd00::3 2.web:8082"),
        ("3.web", ""),
        ("4.web", "unknown"),
        ("db", "10.0.0.50 fd00::50 db:5432"),
        ("_syslog._udp.logs", "m1.member:514 m2.member:514"),
        ("backup", "unknown"),
        ("n1.member", "10.0.0.1"),
        ("m2.member", "10.0.0.2"),
        ("member", "10.0.0.1 10.0.0.2 fd00::3"),
    ] {
        assert_eq!(records(&cluster, name), expected, "{name}");
    }
}

#[test]
fn an_instance_that_stops_soon_is_listed_only_while_no_other_is_ready() {
    let mut cluster = three_machines();
    run(&mut cluster, "web@1.service", "m1", "Port=80");
    run(&mut cluster, "web@2.service", "m2", "Port=80");
    let endpoints = |cluster: &Cluster| {
        cluster
            .copies()
            .iter()
            .flat_map(|it| it.endpoints())
            .count()
    };
    state(&mut cluster, "web@1.service").withdrawn = true;
    assert_eq!(records(&cluster, "web"), "10.0.0.2 2.web:80");
    assert_eq!(endpoints(&cluster), 1);
    assert_eq!(explain(&cluster, "web").units[0].reason, "about to stop");

    cluster.machines.get_mut(&id("m2")).unwrap().leaving = true;
    assert_eq!(endpoints(&cluster), 2);
    state(&mut cluster, "web@1.service").withdrawn = false;
    assert_eq!(records(&cluster, "web"), "10.0.0.1 1.web:80");
}

#[test]
fn units_with_the_same_label_never_share_a_name() {
    let mut cluster = three_machines();
    run(&mut cluster, "My_App@eu.west.service", "m1", "");
    assert_eq!(records(&cluster, "eu-west.my-app"), "10.0.0.1");
    run(&mut cluster, "my-app.service", "m2", "");
    assert_eq!(records(&cluster, "my-app"), "10.0.0.2");
    let long = format!("{}.service", "x".repeat(64));
    run(&mut cluster, &long, "m1", "");
    run(&mut cluster, "member.service", "m1", "Address=10.0.0.9/24");
    assert_eq!(records(&cluster, "member"), "10.0.0.1 10.0.0.2 fd00::3");
    for (unit, reason) in [
        ("My_App@eu.west", "my-app has the same label"),
        (&long, "at most 63 characters"),
        ("member.service", "reserved for machines"),
    ] {
        let resolution = explain(&cluster, unit);
        assert!(resolution.reason.contains(reason), "{resolution:?}");
    }
}

#[test]
fn only_names_that_need_resolving_count_as_mentioned() {
    for (text, expected) in [
        ("HOST=db.Fleet.Internal", true),
        ("curl http://${NAME}.fleet.internal:80/", true),
        ("ZONE=fleet.internal", true),
        ("ssh n1.member.fleet.internal.", true),
        ("server_name: member.fleet.internal", false),
        ("db.myfleet.internal, fleet.internals", false),
    ] {
        assert_eq!(are_mentioned_in(text.as_bytes()), expected, "{text}");
    }
}

#[test]
fn replicas_find_each_other_before_they_are_ready() {
    let mut cluster = three_machines();
    for (unit, machine) in [("kv@1.service", "m1"), ("kv@2.service", "m2")] {
        run(&mut cluster, unit, machine, "Port=2380");
    }
    state(&mut cluster, "kv@1.service").active = "activating".to_owned();
    state(&mut cluster, "kv@2.service").active = "failed".to_owned();
    assert_eq!(records(&cluster, "kv"), "");
    assert_eq!(records(&cluster, "any.kv"), "10.0.0.1 any.1.kv:2380");
    assert_eq!(records(&cluster, "any.1.kv"), "10.0.0.1 any.1.kv:2380");
    assert_eq!(records(&cluster, "any.2.kv"), "");
    let listed = explain(&cluster, "any.kv")
        .units
        .into_iter()
        .map(|it| it.listed);
    assert_eq!(Vec::from_iter(listed), [true, false]);

    run(&mut cluster, "kv@any.service", "m3", "");
    assert_eq!(records(&cluster, "any.kv"), "fd00::3");
}

#[test]
fn a_socket_leaves_its_name_while_its_service_is_unhealthy() {
    let mut cluster = three_machines();
    run(&mut cluster, "db.socket", "m1", "");
    run(&mut cluster, "db.service", "m1", "HealthCheck=true");
    for (status, addresses) in [
        (HealthStatus::Starting, "10.0.0.1"),
        (HealthStatus::Unhealthy, ""),
    ] {
        state(&mut cluster, "db.service").health = Some(Health {
            status,
            ..Health::default()
        });
        assert_eq!(records(&cluster, "db"), addresses);
    }
}

#[test]
fn a_blue_green_update_switches_while_all_doubles_are_ready() {
    let mut cluster = three_machines();
    let new = "UpdateOrder=blue-green\nHealthCheck=true";
    for instance in ["1", "2"] {
        run(&mut cluster, &format!("web@{instance}.service"), "m1", "");
        run(
            &mut cluster,
            &format!("web@stand-in-{instance}.service"),
            "m2",
            new,
        );
    }
    for (status, addresses) in [
        (HealthStatus::Starting, "10.0.0.1"),
        (HealthStatus::Ready, "10.0.0.2"),
        (HealthStatus::Unhealthy, "10.0.0.1"),
    ] {
        state(&mut cluster, "web@stand-in-2.service").health = Some(Health {
            status,
            ..Health::default()
        });
        assert_eq!(records(&cluster, "web"), addresses);
    }
}

#[test]
fn a_further_name_follows_its_check_and_stays_in_its_namespace() {
    let mut cluster = three_machines();
    let options = "HealthCheck=true\nNameCheck=db\ttrue";
    run(&mut cluster, "db.service", "m1", "");
    run(&mut cluster, "pg@1.service", "m1", options);
    run(&mut cluster, "pg@2.service", "m2", options);
    run(
        &mut cluster,
        "staging--pg.service",
        "m3",
        &format!("{options}\nNamespace=staging"),
    );
    assert_eq!(records(&cluster, "db"), "");
    for primary in ["pg@2.service", "staging--pg.service"] {
        state(&mut cluster, primary).health = Some(Health {
            names: ["db".to_owned()].into(),
            ..Health::default()
        });
    }
    assert_eq!(records(&cluster, "db"), "10.0.0.2");
    assert_eq!(records(&cluster, "any.db"), "10.0.0.1");
    assert_eq!(records(&cluster, "staging--db"), "fd00::3");
}

#[test]
fn a_namespace_has_the_short_names_to_itself() {
    let mut cluster = three_machines();
    run(&mut cluster, "db.service", "m1", "");
    run(&mut cluster, "mail@1.service", "m1", "Port=smtp:25");
    run(&mut cluster, "staging--db.service", "m2", "");
    run(
        &mut cluster,
        "staging--web@1.service",
        "m2",
        "Port=http:auto",
    );
    let ports = &mut state(&mut cluster, "staging--web@1.service").ports;
    ports.insert("http".to_owned(), 20001);
    let seen = |cluster: &Cluster, name: &str| {
        let (zone, staging) = (Zone::of(cluster), "staging".parse().ok());
        let records = zone.records(&model::names::cluster_name(staging.as_ref(), name))?;
        let addresses = records.addresses.iter().map(ToString::to_string);
        let targets = records.targets.iter().map(|it| {
            format!(
                "{}:{}",
                model::names::name_in(staging.as_ref(), &it.host),
                it.port
            )
        });
        Some(Vec::from_iter(addresses.chain(targets)).join(" "))
    };
    for (name, inside, outside) in [
        ("db", Some("10.0.0.2"), "10.0.0.1"),
        ("staging--db", Some("10.0.0.2"), "10.0.0.2"),
        ("default--db", Some("10.0.0.1"), "10.0.0.1"),
        ("n1.member", Some("10.0.0.1"), "10.0.0.1"),
        ("mail", None, "10.0.0.1 1.mail:25"),
        ("default--web", None, "unknown"),
        (
            "_smtp._tcp.default--mail",
            Some("1.default--mail:25"),
            "1.mail:25",
        ),
        ("_http._tcp.web", Some("1.staging--web:20001"), "unknown"),
    ] {
        assert_eq!(seen(&cluster, name).as_deref(), inside, "{name}");
        assert_eq!(records(&cluster, name), outside, "{name}");
    }
    state(&mut cluster, "staging--db.service").active = "failed".to_owned();
    assert_eq!(seen(&cluster, "db").as_deref(), Some(""));
}
