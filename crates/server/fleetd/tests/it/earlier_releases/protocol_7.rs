//! What 1.6.0 has added to the stored data: the table of the names, checks and options of sites, and a
//! project that had a blue-green update on a shared volume.

use model::condition::Checker;
use records::{DEFAULT_PREFIX, RecordKind};
use serde_json::{Value, json};
use store::Store;

use super::V1_6;
use crate::test_cluster::{TestMachine, connect_at};
use crate::test_member::decode;

/// Reads the records before a daemon runs and replaces them.
pub(super) async fn check_records(store: &Store) {
    let registry = connect_at(store, DEFAULT_PREFIX).await;
    let kinds = [
        RecordKind::Checks,
        RecordKind::Conditions,
        RecordKind::Volumes,
    ];
    let cluster = registry.snapshot(&kinds).await.unwrap();
    let site = "site:da8e10e4,10.213.0.1:29584,6,forum.example.com,/missing";
    let mut checks = cluster
        .checks
        .iter()
        .filter(|(checker, _)| **checker != Checker::All);
    assert!(checks.any(|(_, it)| {
        json!(it.subjects)
            .as_array()
            .unwrap()
            .contains(&json!(site))
    }));
    let conditions = json!(cluster.conditions.values().next());
    assert_eq!(conditions[site]["status"], "true");
    let volume = "/var/lib/forum".parse().unwrap();
    assert_eq!(cluster.volumes.managed(&volume).unwrap().generation, 1);

    let names = registry.watch_table::<model::names::table::Entry>("").await;
    let names = json!(names.entries);
    assert_eq!(names[model::names::table::DEMAND], "mark");
    assert_eq!(
        names["forum"]["name"],
        json!({
            "addresses": ["10.213.0.1"],
            "targets": [{"host": "1.forum", "port": 29584, "port_name": "http"}],
        })
    );
    assert_eq!(
        names["forum-primary"]["name"]["addresses"],
        json!(["10.213.0.1"])
    );
}

/// The daemon knows the deployments of the project, and the new options of its unit.
pub(super) async fn check_answers(machine: &TestMachine) {
    let history: Vec<Value> = decode(&machine.get("/fleet/v2/sets/forum/deployments").await);
    assert_eq!(
        Vec::from_iter(history.iter().map(|it| &it["state"])),
        ["succeeded"; 2]
    );

    let unit: Value = decode(&machine.get("/fleet/v1/units/forum@1.service").await);
    for (name, value) in [
        ("HealthCheckHost", "forum.example.com"),
        ("HealthCheckMaxStatus", "499"),
        ("NameCheck", "forum-primary /bin/true"),
        ("Project", "../source"),
        ("UpdateOrder", "blue-green"),
        ("VolumeShared", "yes"),
    ] {
        let option = json!({"section": "X-Fleet", "name": name, "value": value});
        assert!(
            unit["options"].as_array().unwrap().contains(&option),
            "{name}: {unit}"
        );
    }
}

#[test]
fn the_files_that_start_the_network_and_the_front_at_boot_are_read_whole() {
    V1_6.check_read_whole::<network_plan::Mesh>("network/mesh.json");
    V1_6.check_read_whole::<model::requirements::Exposure>("network/ports.json");
    V1_6.check_read_whole::<model::address::IpNetwork>("network/range.json");
    V1_6.check_read_whole::<std::path::PathBuf>("network/receipts.json");
    V1_6.check_read_whole::<front_plan::Sites>("front-sites.json");
}
