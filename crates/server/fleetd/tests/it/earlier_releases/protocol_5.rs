//! What 1.4.0 has added to the stored data: lineages, operations, the network and the vault.

use records::{DEFAULT_PREFIX, RecordKind};
use serde_json::{Value, json};
use store::Store;

use super::V1_4;
use crate::test_cluster::{TestMachine, connect_at};
use crate::test_member::decode;

/// Reads the records before a daemon runs: a leader would delete the operations when they are old.
pub(super) async fn check_records(store: &Store) {
    let registry = connect_at(store, DEFAULT_PREFIX).await;
    let kinds = [RecordKind::Volumes, RecordKind::Operations];
    let cluster = registry.snapshot(&kinds).await.unwrap();

    let wiki = cluster.volumes.managed(&"/var/lib/wiki".parse().unwrap());
    let restored = json!({
        "origin": 1_798_617_628_885_u64,
        "generation": 2,
        "branch": 1_798_617_635_517_712_u64,
        "snapshot": u64::MAX,
    });
    assert_eq!(json!(wiki.unwrap().lineage()), json!([restored]));

    for (number, kind, state) in [
        (4, "deploy", "failed"),
        (8, "scale", "succeeded"),
        (10, "backup", "succeeded"),
        (11, "restore", "succeeded"),
        (12, "verify", "succeeded"),
    ] {
        let mut operations = cluster.operations.values();
        let found = json!(operations.find(|operation| operation.number == number));
        assert_eq!(
            [&found["kind"], &found["state"]],
            [kind, state],
            "operation {number}"
        );
    }
}

/// The daemon knows the network, and decrypts the vault.
pub(super) async fn check_answers(machine: &TestMachine) {
    let network: Value = decode(&machine.get("/fleet/v2/cluster/network").await);
    assert_eq!(
        network["network"],
        json!({"range": "10.213.0.0/16", "active": true})
    );
    assert_eq!(network["machines"][0]["address"], "10.213.0.1");

    let front: Value = decode(&machine.get("/fleet/v2/domains").await);
    assert_eq!(
        front["settings"]["authority"],
        "https://127.0.0.1:14000/dir"
    );
    assert_eq!(front["domains"][0]["url"], "https://wiki.example.com");
    assert_eq!(front["domains"][0]["expires"], 2_113_977_626);

    let alarms: Value = decode(&machine.get("/fleet/v2/cluster/alarms").await);
    assert_eq!(alarms["webhook"], "127.0.0.1");
}

#[test]
fn the_files_that_start_the_network_at_boot_are_read_whole() {
    V1_4.check_read_whole::<network_plan::Mesh>("network/mesh.json");
    V1_4.check_read_whole::<model::requirements::Exposure>("network/ports.json");
    V1_4.check_read_whole::<model::address::IpNetwork>("network/range.json");
}
