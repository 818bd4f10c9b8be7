//! Rollouts: new versions of running units, on whole daemons.

use std::time::Duration;

use api_types::v1;
use api_types::v2::{OrderResponse, PutResults, PutUnits, Rollout, UnitVersion};
use fleetd::daemon::Shutdown;
use model::{Cluster, Phase, Progress};
use tokio::time::Instant;

use crate::http;
use crate::test_cluster::{TestCluster, TestMachine};
use crate::test_member::decode;

const UNITS: [&str; 3] = ["web@1.service", "web@2.service", "web@3.service"];
const SERVICE: &str = "web@.service";

/// Requests a version of all instances. Returns the codes of the results.
async fn release(machine: &TestMachine, command: &str, fleet_option: (&str, &str)) -> Vec<u16> {
    release_to(machine, &UNITS, command, fleet_option).await
}

async fn release_to(
    machine: &TestMachine,
    units: &[&str],
    command: &str,
    fleet_option: (&str, &str),
) -> Vec<u16> {
    let option = |section: &str, name: &str, value: &str| v1::UnitOption {
        section: section.to_owned(),
        name: name.to_owned(),
        value: value.to_owned(),
    };
    let unit = |name: &&str| v1::Unit {
        name: (*name).to_owned(),
        desired_state: "launched".to_owned(),
        options: vec![
            option("Service", "ExecStart", command),
            option("X-Fleet", fleet_option.0, fleet_option.1),
        ],
        ..v1::Unit::default()
    };
    let request = PutUnits {
        units: units.iter().map(unit).collect(),
        rollout: true,
        ..PutUnits::default()
    };
    let body = serde_json::to_vec(&request).unwrap();
    let response = http::send(&machine.socket(), "PUT /fleet/v2/units", &[], &body).await;
    let results: PutResults = decode(&response);
    results.results.iter().map(|result| result.code).collect()
}

/// A cluster of two machines on which the first version runs.
async fn running_service() -> (TestCluster, TestMachine, TestMachine) {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    let b = cluster.add_machine("bbb").await;
    let created = release(&a, "/bin/sleep 1d", ("UpdateSettleSec", "10")).await;
    assert_eq!(created, [201; 3], "new units are written at once");
    cluster.wait_until("all units run", all_run).await;
    (cluster, a, b)
}

fn all_run(records: &Cluster) -> bool {
    let states = |unit: &str| records.unit_states.get(unit).into_iter().flatten();
    UNITS.iter().all(|unit| {
        let mut states = states(unit);
        states.any(|(_, state)| state.active == "active" && !state.starting)
    })
}

/// How many different unit files the units have.
fn versions(records: &Cluster) -> usize {
    let hashes = records.units.values().map(|unit| unit.hash);
    hashes.collect::<std::collections::BTreeSet<_>>().len()
}

fn phase(records: &Cluster) -> Option<Phase> {
    records.rollouts.get(SERVICE).map(|rollout| rollout.phase)
}

#[tokio::test(start_paused = true)]
async fn new_version_reaches_one_unit_after_the_other() {
    let (mut cluster, a, _b) = running_service().await;
    let first = cluster.records().units["web@1.service"].hash;
    let started = Instant::now();
    let accepted = release(&a, "/bin/sleep 2d", ("UpdateSettleSec", "10")).await;
    assert_eq!(accepted, [202; 3]);
    cluster
        .wait_until("the first unit is updated", |records| {
            versions(records) == 2
        })
        .await;
    let why = a.get("/fleet/v2/units/web@3.service/why").await.body;
    assert!(why.contains("waits for its turn"), "{why}");

    cluster
        .wait_until("the rollout has ended", |records| {
            phase(records) == Some(Phase::Succeeded)
        })
        .await;
    assert!(
        started.elapsed() >= Duration::from_secs(30),
        "{:?}",
        started.elapsed()
    );
    assert_eq!(versions(cluster.records()), 1);
    assert!(all_run(cluster.records()));

    let rollouts: Vec<Rollout> = decode(&a.get("/fleet/v2/rollouts").await);
    assert_eq!(rollouts[0].service, SERVICE);
    assert!(rollouts[0].author.starts_with("root@"), "{rollouts:?}");
    let versions: Vec<UnitVersion> = decode(&a.get("/fleet/v2/units/web@2.service/versions").await);
    let commands: Vec<&str> = versions
        .iter()
        .map(|it| it.options[0].value.as_str())
        .collect();
    assert_eq!(commands, ["/bin/sleep 2d", "/bin/sleep 1d"]);

    release(&a, "/bin/sleep 1d", ("UpdateSettleSec", "10")).await;
    // not earlier: paused time leaps to the next timer while a request waits for its socket
    let returned = Instant::now();
    cluster
        .wait_until("the units have the earlier version", |records| {
            let has_returned = records.units.values().all(|unit| unit.hash == first);
            has_returned && phase(records) == Some(Phase::Succeeded)
        })
        .await;
    assert!(
        returned.elapsed() < Duration::from_secs(10),
        "{:?}",
        returned.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn failing_version_reaches_one_unit_only() {
    let (mut cluster, a, _b) = running_service().await;
    let before = cluster.records().units.clone();
    release(&a, "/bin/false", ("UpdateSettleSec", "10")).await;
    cluster
        .wait_until("the previous version is restored", |records| {
            phase(records) == Some(Phase::Failed)
        })
        .await;
    let rollout = &cluster.records().rollouts[SERVICE];
    let failure = rollout.failure.as_ref().unwrap();
    assert_eq!(failure.unit.as_str(), UNITS[0]);
    assert!(!failure.reason.is_empty());
    let states: Vec<Progress> = rollout
        .targets
        .values()
        .map(|target| target.state)
        .collect();
    assert_eq!(
        states,
        [Progress::RolledBack, Progress::Waiting, Progress::Waiting]
    );
    assert_eq!(cluster.records().units, before);
    cluster.wait_until("all units run", all_run).await;
}

#[tokio::test(start_paused = true)]
async fn unit_that_crashes_and_is_restarted_fails_its_rollout() {
    let (mut cluster, a, b) = running_service().await;
    release(&a, "/bin/sleep 2d", ("UpdateSettleSec", "10")).await;
    cluster
        .wait_until("the first unit is updated", |records| {
            versions(records) == 2
        })
        .await;
    cluster.wait_until("it runs", all_run).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let unit = unitfile::UnitName::parse(UNITS[0]).unwrap();
    let machine = if a.runs(UNITS[0]) { &a } else { &b };
    machine.systemd.crash_and_restart(&unit);
    cluster
        .wait_until("the previous version is restored", |records| {
            phase(records) == Some(Phase::Failed)
        })
        .await;
    assert_eq!(versions(cluster.records()), 1);
}

#[tokio::test(start_paused = true)]
async fn rollout_continues_with_the_next_leader() {
    let (mut cluster, mut a, mut b) = running_service().await;
    release(&a, "/bin/sleep 2d", ("UpdateSettleSec", "10")).await;
    cluster
        .wait_until("the first unit is updated", |records| {
            versions(records) == 2
        })
        .await;
    let leader = if cluster.records().leader.as_ref() == Some(&a.id) {
        &mut a
    } else {
        &mut b
    };
    // its units move to the other machine when its lease has expired
    leader.stop(Shutdown::KeepUnits).await;
    leader.systemd.lose_power();
    cluster
        .wait_until("the rollout has ended", |records| {
            phase(records) == Some(Phase::Succeeded)
        })
        .await;
    assert_eq!(versions(cluster.records()), 1);
}

#[tokio::test(start_paused = true)]
async fn global_unit_is_updated_machine_by_machine() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    let b = cluster.add_machine("bbb").await;
    let global = ("Global", "true");
    release(&a, "/bin/sleep 1d", global).await;
    cluster.wait_until_active(UNITS[2], &a.id).await;
    cluster.wait_until_active(UNITS[2], &b.id).await;
    assert_eq!(release(&a, "/bin/sleep 2d", global).await, [202; 3]);
    cluster
        .wait_until("one machine has the new version", |records| {
            let assignments = records.schedule.values();
            let hashes = assignments.filter_map(|units| Some(units.get(UNITS[0])?.hash));
            hashes.collect::<std::collections::BTreeSet<_>>().len() == 2
        })
        .await;
    cluster
        .wait_until("the rollout has ended", |records| {
            phase(records) == Some(Phase::Succeeded)
        })
        .await;
    let new = cluster.records().units[UNITS[0]].hash;
    let assignments = cluster
        .records()
        .schedule
        .values()
        .flat_map(|it| it.values());
    assert_eq!(Vec::from_iter(assignments.map(|it| it.hash)), [new; 6]);
}

#[tokio::test(start_paused = true)]
async fn pending_unit_gets_the_version_of_the_others() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    let _b = cluster.add_machine("bbb").await;
    let conflicts = ("Conflicts", "web@*.service");
    release(&a, "/bin/sleep 1d", conflicts).await;
    let running = |records: &Cluster| {
        let states = UNITS
            .iter()
            .filter_map(|unit| records.unit_states.get(*unit));
        let states = states.flat_map(|states| states.values());
        states.filter(|state| state.active == "active").count()
    };
    cluster
        .wait_until("two units run", |records| running(records) == 2)
        .await;
    for (command, end) in [
        ("/bin/false", Phase::Failed),
        ("/bin/sleep 2d", Phase::Succeeded),
    ] {
        assert_eq!(release(&a, command, conflicts).await, [202; 3]);
        cluster
            .wait_until("the rollout has ended", |records| {
                phase(records) == Some(end)
            })
            .await;
        assert_eq!(versions(cluster.records()), 1, "{command}");
    }
    let targets = cluster.records().rollouts[SERVICE].targets.values();
    assert!(targets.last().unwrap().state == Progress::Pending);
}

/// Requests an order. Returns the code and the message for each unit.
async fn order(machine: &TestMachine, verb: &str, units: &[&str]) -> Vec<(u16, String)> {
    let body = serde_json::json!({ "verb": verb, "units": units }).to_string();
    let request = "POST /fleet/v2/orders";
    let response = http::send(&machine.socket(), request, &[], body.as_bytes()).await;
    let results = decode::<OrderResponse>(&response).results.into_iter();
    results.map(|it| (it.code, it.message)).collect()
}

fn stops(machines: [&TestMachine; 2]) -> usize {
    let calls = machines.into_iter().flat_map(|it| it.systemd.calls());
    calls.filter(|call| call.starts_with("stop ")).count()
}

#[tokio::test(start_paused = true)]
async fn each_unit_is_restarted_once_although_all_daemons_restart() {
    let (mut cluster, mut a, mut b) = running_service().await;
    let accepted = order(&a, "restart", &UNITS).await;
    assert_eq!(accepted, vec![(202, String::new()); 3]);
    let reloading = order(&a, "reload", &UNITS[..1]).await;
    let refusal = "web@.service is being restarted; try again when that has ended";
    assert_eq!(reloading, [(409, refusal.to_owned())]);
    cluster
        .wait_until("the first unit has its order", |records| {
            records.units[UNITS[0]].order.is_some()
        })
        .await;
    for machine in [&mut a, &mut b] {
        machine.stop(Shutdown::KeepUnits).await;
        machine.start(&cluster.store).await;
    }
    cluster
        .wait_until("the rollout has ended", |records| {
            phase(records) == Some(Phase::Succeeded)
        })
        .await;
    assert!(all_run(cluster.records()));
    assert_eq!(stops([&a, &b]), 3);
}

#[tokio::test(start_paused = true)]
async fn only_a_single_unit_is_restarted_during_an_update() {
    let (_cluster, a, _b) = running_service().await;
    release(&a, "/bin/sleep 2d", ("UpdateSettleSec", "600")).await;
    let several = order(&a, "restart", &UNITS[1..]).await;
    assert!(several.iter().all(|(code, _)| *code == 409), "{several:?}");
    let single = order(&a, "restart", &[UNITS[2], "nothing.service"]).await;
    assert_eq!((single[0].0, single[1].0), (204, 404));
}

#[tokio::test(start_paused = true)]
async fn hint_for_the_scheduler_stops_no_unit() {
    let (mut cluster, a, b) = running_service().await;
    let accepted = release(&a, "/bin/sleep 1d", ("Prefer", "disk=ssd")).await;
    assert_eq!(accepted, [202; 3]);
    cluster
        .wait_until("the rollout has ended", |records| {
            phase(records) == Some(Phase::Succeeded)
        })
        .await;
    assert_eq!(stops([&a, &b]), 0);
}

#[tokio::test(start_paused = true)]
async fn later_request_with_only_a_failed_unit_joins_the_rollout() {
    let (mut cluster, a, b) = running_service().await;
    let machine = if a.runs(UNITS[2]) { &a } else { &b };
    let unit = unitfile::UnitName::parse(UNITS[2]).unwrap();
    machine.systemd.crash(&unit);
    cluster
        .wait_until("a unit has failed", |records| !all_run(records))
        .await;
    for units in [&UNITS[..2], &UNITS[2..]] {
        let codes = release_to(&a, units, "/bin/sleep 2d", ("UpdateSettleSec", "600")).await;
        assert_eq!(codes, vec![202; units.len()]);
    }
}
