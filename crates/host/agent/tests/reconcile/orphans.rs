//! Units are removed only by a current order, not because the records have lost them.

use std::time::Duration;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

#[tokio::test(start_paused = true)]
async fn removal_order_stays_until_it_is_carried_out() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.kill_agent().await;
    machine.remove(&["web.service"]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.removals().await, [unit("web.service")]);
    machine.restart_agent().await;
    machine.wait_until_absent("web.service").await;
    while !machine.removals().await.is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(machine.systemd.running().is_empty());
}

#[tokio::test(start_paused = true)]
async fn orphan_keeps_running() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    let before = machine.systemd.running();
    machine.lose_assignment("web.service").await;
    // so it does when fleetd is started again, and when the machine joins again
    for _ in 0..2 {
        machine.rejoin().await;
        machine.confirm_schedule().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        machine.restart_agent().await;
        machine.wait_until_running("web.service").await;
    }
    assert_eq!(machine.systemd.running(), before);
    assert!(machine.unit_path("web.service").exists());
}

/// The store has lost everything except what the machine has written since.
#[tokio::test(start_paused = true)]
async fn lost_unit_files_are_written_back() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.delete_stored_file(file(SLEEP).hash()).await;
    machine.lose_assignment("web.service").await;
    assert!(!machine.has_stored_file(SLEEP).await);
    machine.rejoin().await;
    machine.wait_until_running("web.service").await;
    while !machine.has_stored_file(SLEEP).await {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The backup has an order to remove the unit, which was assigned again since.
#[tokio::test(start_paused = true)]
async fn orders_of_an_earlier_epoch_are_ignored() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("web.service", SLEEP), ("other.service", SLEEP)])
        .await;
    machine.wait_until_running("web.service").await;
    machine.wait_until_running("other.service").await;
    let before = machine.systemd.running();
    machine.roll_back_etcd().await;
    machine.remove(&["web.service"]).await;
    machine.load(&[("other.service", SLEEP)]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.systemd.running(), before);
    machine
        .launch(&[("web.service", SLEEP), ("other.service", SLEEP)])
        .await;
    machine.begin_epoch().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.systemd.running(), before);
    // the present epoch's orders count
    machine.remove(&["web.service"]).await;
    machine.wait_until_absent("web.service").await;
}
