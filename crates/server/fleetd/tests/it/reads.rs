//! How often reads of the API ask the registry.

use crate::api::TestApi;
use crate::http;

/// Number of requests for each path.
const READS: u64 = 20;

async fn requests_for(api: &TestApi, path: &str) -> (u64, u64) {
    let count = || {
        let operations = api.registry.operations();
        let total = operations.values().map(|operation| operation.count).sum();
        let pings = operations.get("pinging the store");
        (pings.map_or(0, |pings| pings.count), total)
    };
    let (pings, total): (u64, u64) = count();
    for _ in 0..READS {
        let response = http::send(&api.socket, &format!("GET {path}"), &[], b"").await;
        assert_eq!(response.status, 200, "{path}: {response:?}");
    }
    let (pings_after, total_after) = count();
    (pings_after - pings, total_after - total)
}

/// A read that is slow for another reason may ask, so that the numbers are limits.
#[tokio::test]
async fn reads_do_not_ask_first_whether_the_registry_answers() {
    let api = TestApi::new().await;
    for path in ["/fleet/v1/units", "/fleet/v2/units", "/fleet/v2/cordons"] {
        let (pings, total) = requests_for(&api, path).await;
        assert!(pings < READS / 2, "{path}: {pings} pings");
        assert!(total < READS * 3 / 2, "{path}: {total} requests");
    }
    // these start the mirror, which answers from then on
    for path in ["/fleet/v2/rebalance", "/fleet/v2/state"] {
        let (_, total) = requests_for(&api, path).await;
        assert!(total < READS * 3 / 2, "{path}: {total} requests");
    }
}
