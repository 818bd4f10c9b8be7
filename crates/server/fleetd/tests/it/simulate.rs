//! `POST /fleet/v2/simulate`: the loss of machines, in a cluster of daemons.

use api_types::v2::{RetainedUnit, Simulation};
use fleetd::daemon::Shutdown;

use crate::http;
use crate::test_cluster::{TestCluster, TestMachine};

pub(crate) async fn simulate(machine: &TestMachine, request: &str) -> Simulation {
    let line = "POST /fleet/v2/simulate";
    let response = http::send(&machine.socket(), line, &[], request.as_bytes()).await;
    assert_eq!(response.status, 200, "{response:?}");
    serde_json::from_str(&response.body).unwrap()
}

fn retained(unit: &str, seconds: Option<u64>, reason: &str) -> RetainedUnit {
    RetainedUnit {
        unit: unit.to_owned(),
        machine_id: "aaa".to_owned(),
        remaining_seconds: seconds,
        reason: reason.to_owned(),
    }
}

#[tokio::test(start_paused = true)]
async fn simulated_loss_lists_moved_and_retained_units() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch("late.service", "MoveDelaySec=5min").await;
    a.launch("sticky.service", "Sticky=yes").await;
    a.launch("usual.service", "").await;
    a.launch("all.service", "Global=true\nSticky=yes").await;
    for unit in ["all", "late", "sticky", "usual"] {
        let unit = format!("{unit}.service");
        cluster.wait_until_active(&unit, &a.id).await;
    }
    let b = cluster.add_machine("bbb").await;
    let c = cluster.add_machine("ccc").await;
    let lost = r#"{"lose":["aaa"]}"#;
    let simulation = simulate(&b, lost).await;
    let moved = simulation
        .moves
        .iter()
        .filter(|planned| !planned.to.is_empty());
    assert_eq!(moved.count(), 2, "{:?}", simulation.moves);
    let retained_units = [
        retained("late.service", Some(300), "MoveDelaySec="),
        retained("sticky.service", None, "Sticky="),
    ];
    assert_eq!(simulation.retained, retained_units);
    let first = &simulation.moves[0];
    assert_eq!(
        [&first.unit, &first.from, &first.to, &first.reason],
        ["all.service", "aaa", "", "machine lost"],
        "a global unit ends with the machine, although a sticky unit waits there"
    );

    // mass-failure protection: two of three machines are lost at once
    let simulation = simulate(&b, r#"{"lose":["aaa","bbb"]}"#).await;
    let reason = "mass-failure protection";
    let units = ["late.service", "sticky.service", "usual.service"];
    assert_eq!(
        simulation.retained,
        units.map(|unit| retained(unit, None, reason))
    );
    let mut c = c;
    c.brake_percent = 100;
    c.stop(Shutdown::KeepUnits).await;
    c.start(&cluster.store).await;
    c.daemon.as_ref().unwrap().joined().await;
    let simulation = simulate(&c, r#"{"lose":["aaa","bbb"]}"#).await;
    assert_eq!(
        simulation.retained, retained_units,
        "with brake_percent=100"
    );

    a.stop(Shutdown::HandOver).await;
    cluster.wait_until_active("usual.service", &b.id).await;
    let simulation = simulate(&c, lost).await;
    let moved = simulation
        .moves
        .iter()
        .filter(|planned| !planned.to.is_empty());
    let moved: Vec<&str> = moved.map(|planned| planned.unit.as_str()).collect();
    assert_eq!(moved, ["late.service", "sticky.service"]);
    assert_eq!(simulation.retained, []);
    let line = "POST /fleet/v2/simulate";
    for (request, message) in [
        (
            r#"{"lose":["ddd"]}"#,
            "machine ddd is neither a member nor lost",
        ),
        (r#"{"drain":["aaa"]}"#, "machine aaa does not exist"),
        (
            r#"{"add":4294967295,"like":"bbb"}"#,
            "add: must be 10000 or less",
        ),
    ] {
        let response = http::send(&c.socket(), line, &[], request.as_bytes()).await;
        assert!(response.body.contains(message), "{response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn simulated_drain_names_what_min_ready_holds() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    for unit in ["web@1.service", "web@2.service"] {
        a.launch(unit, "MinReady=2").await;
        cluster.wait_until_active(unit, &a.id).await;
    }
    let b = cluster.add_machine("bbb").await;
    let simulation = simulate(&b, r#"{"drain":["aaa"]}"#).await;
    assert_eq!(simulation.moves, []);
    assert!(simulation.drain_blocked["web@1.service"].contains("MinReady=2"));
}
