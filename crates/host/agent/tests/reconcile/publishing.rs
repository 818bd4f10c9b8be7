//! Published unit states that were deleted or overwritten by hand.

use std::time::Duration;

use crate::test_machine::{SLEEP, TestMachine};

const LONG: Duration = Duration::from_secs(600);

/// Returns a machine that runs `web.service` and has published its state.
async fn running() -> TestMachine {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    // what it goes through on its way up is published
    tokio::time::sleep(Duration::from_secs(10)).await;
    machine
}

#[tokio::test(start_paused = true)]
async fn deleted_state_is_published_again() {
    let mut machine = running().await;
    let (before, orders) = (
        machine.state_record("web.service").await,
        machine.systemd.calls(),
    );
    for _ in 0..2 {
        machine.delete_state("web.service").await;
        machine.wait_until_absent("web.service").await;
        machine.wait_until_running("web.service").await;
        assert_eq!(machine.state_record("web.service").await, before);
    }
    assert_eq!(machine.systemd.calls(), orders);
}

#[tokio::test(start_paused = true)]
async fn overwritten_state_is_published_again() {
    let machine = running().await;
    let (before, orders) = (
        machine.state_record("web.service").await,
        machine.systemd.calls(),
    );
    for _ in 0..2 {
        machine.overwrite_state("web.service", "!", false).await;
        machine
            .wait_for_state_record("web.service", before.clone())
            .await;
    }
    assert_eq!(machine.systemd.calls(), orders);
}

/// Restored records have the machine's lease, so only their content shows that they are old.
#[tokio::test(start_paused = true)]
async fn all_states_are_published_again_after_a_rollback() {
    let mut machine = running().await;
    let before = machine.state_record("web.service").await;
    machine
        .overwrite_state(
            "web.service",
            &before.clone().unwrap().0.replace("running", "old"),
            true,
        )
        .await;
    machine.overwrite_state("db.service", "!", true).await;
    machine.roll_back_etcd().await;
    // any news of the schedule
    machine.launch(&[("other.service", SLEEP)]).await;
    machine.begin_epoch().await;
    machine.wait_until_running("other.service").await;
    machine.wait_for_state_record("web.service", before).await;
    machine.wait_for_state_record("db.service", None).await;
}

#[tokio::test(start_paused = true)]
async fn state_of_an_unknown_unit_is_deleted() {
    let machine = running().await;
    machine.overwrite_state("db.service", "!", true).await;
    machine.wait_for_state_record("db.service", None).await;
}

#[tokio::test(start_paused = true)]
async fn unchanged_states_are_not_published_again() {
    let machine = running().await;
    let before = machine.revision().await;
    tokio::time::sleep(LONG).await;
    assert_eq!(machine.revision().await, before);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_published_without_a_membership() {
    let mut machine = running().await;
    let membership = machine.rejoin_unnoticed().await;
    let before = machine.revision().await;
    tokio::time::sleep(LONG).await;
    assert_eq!(machine.revision().await, before);
    machine.memberships.send_replace(membership);
    machine.wait_until_running("web.service").await;
}
