//! Units with `Fence=yes` in a cluster of daemons.

use std::time::Duration;

use api_types::v2::{Explanation, FenceClaim};
use fleetd::daemon::Shutdown;
use tokio::time::{Instant, sleep};

use crate::test_cluster::{TTL, TestCluster, TestMachine};

#[tokio::test(start_paused = true)]
async fn fenced_unit_starts_elsewhere_only_after_it_has_stopped() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch_service("db.service", "TimeoutStopSec=1", "Fence=yes")
        .await;
    cluster.wait_until_active("db.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    a.systemd.set_unreachable(true);
    a.stop(Shutdown::HandOver).await;
    let stopped = Instant::now();
    while !b.runs("db.service") {
        assert!(
            stopped.elapsed() < TTL * 2,
            "not started on the other machine"
        );
        sleep(Duration::from_millis(100)).await;
    }
    assert!(!a.runs("db.service"), "after {:?}", stopped.elapsed());
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_moves_while_other_units_of_its_machine_are_still_stopping() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch_service("db.service", "TimeoutStopSec=1", "Fence=yes")
        .await;
    a.launch_service("slow.service", "ExecStop=/bin/sleep 60", "")
        .await;
    cluster.wait_until_active("db.service", &a.id).await;
    cluster.wait_until_active("slow.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    let started = Instant::now();
    let wait_until_moved = async {
        while !b.runs("db.service") {
            sleep(Duration::from_millis(100)).await;
        }
        started.elapsed()
    };
    let (elapsed, ()) = tokio::join!(wait_until_moved, a.stop(Shutdown::HandOver));
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
    assert!(started.elapsed() > Duration::from_secs(50));
}

async fn claim(machine: &TestMachine, unit: &str) -> Option<FenceClaim> {
    let response = machine.get(&format!("/fleet/v2/units/{unit}/why")).await;
    let why: Explanation = serde_json::from_str(&response.body).unwrap();
    why.claim
}

#[tokio::test(start_paused = true)]
async fn why_shows_the_claim_of_a_lost_machine() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch_service("db.service", "TimeoutStopSec=30", "Fence=yes")
        .await;
    cluster.wait_until_active("db.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    assert_eq!(claim(&b, "db.service").await, None);
    a.systemd.set_unreachable(true);
    a.stop(Shutdown::HandOver).await;
    sleep(Duration::from_secs(40)).await;
    let claim = claim(&b, "db.service").await.unwrap();
    assert_eq!((claim.machine_id.as_str(), claim.live), ("aaa", false));
    assert!((1..=63).contains(&claim.expiry_seconds), "{claim:?}");
}
