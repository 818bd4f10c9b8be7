//! What 1.7.0 has added to the stored data: the servers of machines, single variables, a strict cluster,
//! and a renewed user. The file of that user is the one from before the renewal.

use records::DEFAULT_PREFIX;
use serde_json::{Value, json};
use store::Store;

use super::V1_7;
use crate::test_cluster::{TestMachine, connect_at};
use crate::test_member::decode;

/// Reads the records before a daemon runs and replaces them.
pub(super) async fn check_records(store: &Store) {
    let registry = connect_at(store, DEFAULT_PREFIX).await;
    assert!(registry.is_strict().await.unwrap());
    let mirror = registry.mirror().await;
    let servers = json!(mirror.cluster().servers.values().next());
    assert_eq!(servers["addresses"], json!(["10.99.0.11", "10.213.0.1"]));
    assert_eq!(servers["floating"], json!(["10.99.0.50"]));
    assert_eq!(
        servers["units"]["forum@1.service"],
        json!({"sockets": ["[::]:29584"], "names": ["forum-primary"]})
    );
}

/// The variables that commands have set and deleted stay that way.
pub(super) async fn check_answers(machine: &TestMachine) {
    let history: Vec<Value> = decode(&machine.get("/fleet/v2/sets/accounts/deployments").await);
    assert_eq!(history.len(), 3);
    for (deployment, message) in history.iter().zip(["remove THEME", "set PAGE_SIZE"]) {
        assert_eq!(deployment["message"], message);
        assert_eq!(deployment["onlyVariables"], true);
    }
    let variables: Value = decode(&machine.get("/fleet/v2/sets/accounts/variables").await);
    assert_eq!(
        variables,
        json!([{
            "name": "PAGE_SIZE",
            "credential": "accounts.env",
            "overridden": true,
            "units": ["accounts.service"],
        }])
    );

    let unit: Value = decode(&machine.get("/fleet/v1/units/accounts.service").await);
    for (name, value) in [("DomainBalance", "strict-local"), ("UpdateRetry", "no")] {
        let option = json!({"section": "X-Fleet", "name": name, "value": value});
        assert!(
            unit["options"].as_array().unwrap().contains(&option),
            "{name}: {unit}"
        );
    }
}

#[test]
fn the_files_that_start_the_network_and_the_front_at_boot_are_read_whole() {
    V1_7.check_read_whole::<network_plan::Mesh>("network/mesh.json");
    V1_7.check_read_whole::<model::requirements::Exposure>("network/ports.json");
    V1_7.check_read_whole::<model::address::IpNetwork>("network/range.json");
    V1_7.check_read_whole::<std::path::PathBuf>("network/receipts.json");
    V1_7.check_read_whole::<front_plan::Sites>("front-sites.json");
}
