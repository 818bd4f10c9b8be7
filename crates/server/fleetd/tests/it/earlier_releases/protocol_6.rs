//! What 1.5.0 has added to the stored data: conditions, the closed network, the table of the front, and
//! returns to data that was set aside.

use std::time::Duration;

use model::condition::Checker;
use model::{Cluster, MachineId};
use records::{DEFAULT_PREFIX, RecordKind, Registry};
use serde_json::{Value, json};
use store::Store;

use super::V1_5;
use crate::test_cluster::{TestMachine, connect_at};
use crate::test_member::decode;

/// Reads the records before a daemon runs and replaces them. The conditions come first, because they
/// end with the lease of the machine.
pub(super) async fn check_records(store: &Store) {
    let registry = connect_at(store, DEFAULT_PREFIX).await;
    let kinds = [
        RecordKind::Checks,
        RecordKind::Conditions,
        RecordKind::Inventories,
        RecordKind::Operations,
        RecordKind::Volumes,
    ];
    let cluster = registry.snapshot(&kinds).await.unwrap();
    let machine = MachineId::parse(V1_5.machine).unwrap();
    check_conditions(&cluster, &machine);
    check_set_aside_data(&cluster, &machine);
    check_front_table(&registry).await;
}

fn check_conditions(cluster: &Cluster, machine: &MachineId) {
    assert_eq!(
        json!(cluster.checks[&Checker::All].subjects),
        json!([
            "program:/bin/busybox",
            "program:/bin/echo",
            "program:/bin/sh",
            "program:/bin/sleep",
            "program:/srv/report",
            "program:rsync",
            "writable:/var/lib",
        ])
    );
    let conditions = json!(cluster.conditions[machine]);
    assert_eq!(
        conditions["program:/srv/report"],
        json!({"status": "false", "reason": "does not exist", "since": 1_798_805_393})
    );
    for (subject, status) in [
        ("store", "true"),
        ("backup:wiki.service", "true"),
        ("helper:fleet:front.service", "true"),
        ("listener:wiki.service:8080", "true"),
        ("endpoint:10.99.0.50:80", "false"),
    ] {
        assert_eq!(conditions[subject]["status"], status, "{subject}");
    }
}

/// A restore, a `volume adopt --previous` and two undos have each replaced the data of `wiki.service`.
fn check_set_aside_data(cluster: &Cluster, machine: &MachineId) {
    let name = "/var/lib/wiki".parse().unwrap();
    let wiki = cluster.volumes.managed(&name).unwrap();
    assert_eq!(wiki.generation, 5);
    assert_eq!(wiki.keep_replaced, Some(Duration::from_secs(14 * 86_400)));

    let old = &cluster.volumes.inventories[machine].volumes[&name].old;
    let generations = Vec::from_iter(old.iter().map(|it| it.state.unwrap().generation));
    assert_eq!(generations, [1, 2, 3, 4]);
    assert_eq!(old[0].path, "/var/lib/.fleet/wiki/replaced-1798805365");
    assert_eq!(old[0].written, Some(1_798_805_361));

    let mut operations = cluster.operations.values();
    let adoption = json!(operations.find(|operation| operation.number == 13));
    assert_eq!(
        [&adoption["kind"], &adoption["state"]],
        ["adopt", "succeeded"]
    );
}

async fn check_front_table(registry: &Registry) {
    let table = json!(
        registry
            .watch_table::<front_plan::table::Entry>("")
            .await
            .entries
    );
    let (site, machine) = (
        "site/efc1361de72688fafcbe513660eb47dd._domain",
        V1_5.machine,
    );
    assert_eq!(table[format!("machine/{machine}")], json!({"serves": true}));
    assert_eq!(
        table[site]["domain"],
        json!(["https://wiki.example.com", {"balance": "sticky", "is_grpc": false}])
    );
    let instance = &table[format!("{site}/{machine}")]["instances"][0];
    assert_eq!(instance["addresses"], json!(["10.213.0.1"]));
    assert_eq!(instance["port"], 8080);
}

/// The daemon knows that the network is closed, the ports of the front, and the steps of the last undo.
pub(super) async fn check_answers(machine: &TestMachine) {
    let network: Value = decode(&machine.get("/fleet/v2/cluster/network").await);
    assert_eq!(
        network["network"],
        json!({"range": "10.213.0.0/16", "active": true, "closed": true})
    );

    let front: Value = decode(&machine.get("/fleet/v2/domains").await);
    assert_eq!(front["settings"]["httpPort"], 8880);
    assert_eq!(front["settings"]["httpsPort"], 8443);
    assert_eq!(front["domains"][0]["expires"], 2_114_165_344);

    let history: Value = decode(&machine.get("/fleet/v2/sets/wiki/deployments").await);
    assert_eq!(history[0]["returnsTo"], 2);
    assert_eq!(history[0]["steps"][3]["task"], "restore");
    assert_eq!(history[0]["steps"][3]["setAside"], json!([3]));
}

#[test]
fn the_files_that_start_the_network_and_the_front_at_boot_are_read_whole() {
    V1_5.check_read_whole::<network_plan::Mesh>("network/mesh.json");
    V1_5.check_read_whole::<model::requirements::Exposure>("network/ports.json");
    V1_5.check_read_whole::<model::address::IpNetwork>("network/range.json");
    V1_5.check_read_whole::<std::path::PathBuf>("network/receipts.json");
    V1_5.check_read_whole::<front_plan::Sites>("front-sites.json");
}
