//! Units with `MoveOrder=start-first`, which start on the next machine before they stop on the old
//! one.

use std::time::Duration;

use fake_systemd::FakeSystemd;
use fleetd::daemon::Shutdown;
use systemd::Systemd as _;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::test_cluster::TestCluster;

/// Makes the start take 3 s.
const SLOW_START: &str = "ExecStartPre=/bin/sleep 3";

async fn is_active(systemd: &FakeSystemd, unit: &str) -> bool {
    let unit = [UnitName::parse(unit).unwrap()];
    let states = systemd.status(&unit).await.unwrap();
    states[&unit[0]].active == "active"
}

#[tokio::test(start_paused = true)]
async fn start_first_unit_stops_after_it_is_active_elsewhere() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch_service("web.service", SLOW_START, "MoveOrder=start-first")
        .await;
    a.launch_service("other.service", SLOW_START, "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    cluster.wait_until_active("other.service", &a.id).await;
    let b = cluster.add_machine("bbb").await;
    let old_systemd = a.systemd.clone();
    let started = Instant::now();
    let stop = async {
        a.stop(Shutdown::HandOver).await;
        started.elapsed()
    };
    let check_active = async {
        sleep(Duration::from_secs(1)).await;
        assert!(!is_active(&old_systemd, "other.service").await);
        while started.elapsed() < Duration::from_secs(10) {
            let is_active = is_active(&old_systemd, "web.service").await
                || is_active(&b.systemd, "web.service").await;
            assert!(is_active, "inactive after {:?}", started.elapsed());
            sleep(Duration::from_millis(50)).await;
        }
    };
    let (elapsed, ()) = tokio::join!(stop, check_active);
    assert!(!a.runs("web.service") && b.runs("web.service"));
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn start_first_unit_stops_soon_if_there_is_no_other_machine() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch("web.service", "MoveOrder=start-first").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let started = Instant::now();
    a.stop(Shutdown::HandOver).await;
    assert!(!a.runs("web.service"));
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(10), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn failed_start_first_unit_does_not_delay_the_shutdown() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    let fails = "ExecStart=/bin/false";
    a.launch_service("web.service", fails, "MoveOrder=start-first")
        .await;
    a.launch("other.service", "").await;
    cluster.wait_until_active("other.service", &a.id).await;
    let _b = cluster.add_machine("bbb").await;
    let started = Instant::now();
    a.stop(Shutdown::HandOver).await;
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
}
