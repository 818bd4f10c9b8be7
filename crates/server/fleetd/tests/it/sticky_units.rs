//! Units with `Sticky=yes`, which stay on the machine that has their data.

use std::time::Duration;

use api_types::v2::{Explanation, MachineStatus};
use fleetd::daemon::Shutdown;
use model::Cluster;
use tokio::time::sleep;

use crate::http;
use crate::simulate::simulate;
use crate::test_cluster::{TestCluster, TestMachine};

async fn send(machine: &TestMachine, line: &str, body: &str) -> http::Response {
    http::send(&machine.socket(), line, &[], body.as_bytes()).await
}

#[tokio::test(start_paused = true)]
async fn drain_moves_sticky_units_only_on_request() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("db.service", "Sticky=yes").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("db.service", &a.id).await;
    cluster.wait_until_active("web.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;

    let simulation = simulate(&b, r#"{"drain":["aaa"]}"#).await;
    let moved: Vec<&str> = simulation
        .moves
        .iter()
        .map(|planned| planned.unit.as_str())
        .collect();
    assert_eq!(moved, ["web.service"]);
    assert!(simulation.drain_blocked["db.service"].contains("Sticky=yes"));
    let simulation = simulate(&b, r#"{"drain":["aaa"],"sticky":true}"#).await;
    assert_eq!(
        (simulation.moves.len(), simulation.drain_blocked.len()),
        (2, 0)
    );

    let cordon = "PUT /fleet/v2/machines/aaa/cordon";
    assert_eq!(send(&b, cordon, r#"{"drain":9}"#).await.status, 204);
    cluster.wait_until_active("web.service", &b.id).await;
    sleep(Duration::from_secs(10)).await;
    assert!(a.runs("db.service"));
    let response = b.get("/fleet/v2/machines/aaa").await;
    let machine: MachineStatus = serde_json::from_str(&response.body).unwrap();
    let reason = "db.service is sticky (Sticky=yes); \"fleetctl drain --sticky\" moves it";
    assert_eq!(machine.drain_blocked["db.service"], reason);
    let response = b.get("/fleet/v2/units/db.service/why").await;
    let explanation: Explanation = serde_json::from_str(&response.body).unwrap();
    assert_eq!(explanation.drain_blocked, reason);

    let response = send(&b, cordon, r#"{"drain":9,"sticky":true}"#).await;
    assert_eq!(response.status, 204);
    cluster.wait_until_active("db.service", &b.id).await;
}

#[tokio::test(start_paused = true)]
async fn remedies_are_suggested_only_if_another_machine_fits() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch("db.service", "Sticky=yes\nMachineID=aaa").await;
    cluster.wait_until_active("db.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    let expected = "no machine fits: 1 machine does not match MachineID=aaa";

    let response = b.get("/fleet/v2/machines/aaa").await;
    let machine: MachineStatus = serde_json::from_str(&response.body).unwrap();
    assert_eq!(machine.drain_blocked["db.service"], expected);

    let id = a.id.clone();
    a.stop(Shutdown::KeepUnits).await;
    let is_lost = |records: &Cluster| !records.machines.contains_key(&id);
    cluster.wait_until("the machine is lost", is_lost).await;
    let response = b.get("/fleet/v2/units/db.service/why").await;
    let explanation: Explanation = serde_json::from_str(&response.body).unwrap();
    let reason = explanation.status.pending_reason;
    assert!(reason.ends_with(expected), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn advice_to_forget_a_machine_names_the_data_on_it() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch("db.service", "Sticky=yes").await;
    cluster.wait_until_active("db.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    let id = a.id.clone();
    a.stop(Shutdown::KeepUnits).await;
    let is_lost = |records: &Cluster| records.lost_machines.contains_key(&id);
    cluster.wait_until("the machine is lost", is_lost).await;

    let response = b.get("/fleet/v2/units/db.service/why").await;
    let explanation: Explanation = serde_json::from_str(&response.body).unwrap();
    let reason = explanation.status.pending_reason;
    let advice = "\"fleetctl forget aaa\" moves it now, and leaves the data of db.service behind";
    assert!(reason.ends_with(advice), "{reason}");
    let lost = b.get("/fleet/v2/lost-machines").await.body;
    assert!(
        lost.contains(r#""stickyUnits":[{"name":"db.service"}]"#),
        "{lost}"
    );
}

#[tokio::test(start_paused = true)]
async fn new_unit_starts_on_the_machine_in_its_request() {
    let mut cluster = TestCluster::new().await;
    let (a, b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    let units = |machine: &str| {
        let options = r#"[{"section":"X-Fleet","name":"Sticky","value":"yes"},
            {"section":"Service","name":"ExecStart","value":"/bin/sleep 1d"}]"#;
        let unit = |name: &str| {
            format!(
                r#"{{"name":"{name}","desiredState":"launched","machineID":"{machine}","options":{options}}}"#
            )
        };
        format!(
            r#"{{"units":[{},{}]}}"#,
            unit("a.service"),
            unit("b.service")
        )
    };
    let line = "PUT /fleet/v2/units";
    let response = send(&a, line, &units("ccc")).await;
    assert!(
        response
            .body
            .contains("ccc, which the unit belongs on, is not a member")
    );
    assert!(!response.body.contains("201"), "{response:?}");
    let response = send(&a, line, &units("bbb")).await;
    assert!(response.body.contains("201"), "{response:?}");
    cluster.wait_until_active("a.service", &b.id).await;
    cluster.wait_until_active("b.service", &b.id).await;
}
