//! Unit files that were created, edited or deleted by hand, and directories that cannot be written.

use std::time::Duration;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

#[tokio::test(start_paused = true)]
async fn unmanaged_file_blocks_only_its_own_unit() {
    let mut machine = TestMachine::new().await;
    std::fs::write(machine.unit_path("ssh.service"), "not managed").unwrap();
    machine.confirm_schedule().await;
    machine.start_agent();
    machine
        .launch(&[("ssh.service", SLEEP), ("web.service", SLEEP)])
        .await;
    machine.wait_until_running("web.service").await;
    let state = machine
        .wait_for("ssh.service", |state| !state.problem.is_empty())
        .await;
    let path = machine.unit_path("ssh.service").display().to_string();
    assert_eq!(
        state.problem,
        format!(
            "this machine has a ssh.service of its own ({path}); choose another name for the unit"
        )
    );
    assert_eq!(machine.count_calls("start ssh.service"), 0);

    machine.remove(&["ssh.service"]).await;
    machine.wait_until_absent("ssh.service").await;
    assert_eq!(std::fs::read_to_string(path).unwrap(), "not managed");
}

#[tokio::test(start_paused = true)]
async fn unit_starts_after_the_unmanaged_file_was_deleted() {
    let mut machine = TestMachine::new().await;
    std::fs::write(machine.unit_path("ssh.service"), "not managed").unwrap();
    machine.confirm_schedule().await;
    machine.start_agent();
    machine.launch(&[("ssh.service", SLEEP)]).await;
    machine
        .wait_for("ssh.service", |state| !state.problem.is_empty())
        .await;
    std::fs::remove_file(machine.unit_path("ssh.service")).unwrap();
    assert_eq!(machine.wait_until_running("ssh.service").await.problem, "");
}

#[tokio::test(start_paused = true)]
async fn unwritable_directory_is_reported_and_retried() {
    let mut machine = TestMachine::start().await;
    std::fs::remove_dir(&machine.directories.units).unwrap();
    machine.launch(&[("web.service", SLEEP)]).await;
    let state = machine
        .wait_for("web.service", |state| !state.problem.is_empty())
        .await;
    let path = machine.unit_path("web.service").display().to_string();
    assert_eq!(
        state.problem,
        format!("cannot write {path}: No such file or directory (os error 2)")
    );
    std::fs::create_dir(&machine.directories.units).unwrap();
    assert_eq!(machine.wait_until_running("web.service").await.problem, "");
}

#[tokio::test(start_paused = true)]
async fn edited_file_is_kept_until_the_next_change() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    let edited = SLEEP.replace("100000", "7");
    std::fs::write(machine.unit_path("web.service"), &edited).unwrap();
    machine.restart_agent().await;
    machine.launch(&[("other.service", SLEEP)]).await;
    machine.wait_until_running("other.service").await;
    assert_eq!(machine.systemd.calls(), ["start other.service"]);
    assert_eq!(
        std::fs::read_to_string(machine.unit_path("web.service")).unwrap(),
        edited
    );

    let next = SLEEP.replace("100000", "8");
    machine.launch(&[("web.service", &next)]).await;
    machine
        .wait_for("web.service", |state| {
            state.hash == file(&next).hash() && state.active == "active"
        })
        .await;
    assert_eq!(
        std::fs::read_to_string(machine.unit_path("web.service")).unwrap(),
        next
    );
}

#[tokio::test(start_paused = true)]
async fn deleted_file_is_written_again_before_the_next_start() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    std::fs::remove_file(machine.unit_path("web.service")).unwrap();
    machine.load(&[("web.service", SLEEP)]).await;
    machine
        .wait_for_active_state("web.service", "inactive")
        .await;
    machine.launch(&[("web.service", SLEEP)]).await;
    let state = machine.wait_until_running("web.service").await;
    assert_eq!(state.problem, "");
    assert!(machine.unit_path("web.service").exists());
}

/// systemd is unreachable when the second file is written, and the first one is assigned again
/// afterwards.
#[tokio::test(start_paused = true)]
async fn file_of_a_failed_change_is_replaced() {
    let other = SLEEP.replace("100000", "200000");
    let mut machine = TestMachine::start().await;
    machine.load(&[("web.service", SLEEP)]).await;
    machine
        .wait_for_active_state("web.service", "inactive")
        .await;
    machine.systemd.set_unreachable(true);
    machine.load(&[("web.service", &other)]).await;
    while std::fs::read_to_string(machine.unit_path("web.service")).unwrap() != other {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.systemd.set_unreachable(false);
    machine.wait_until_up("web.service").await;
    let text = machine.systemd.running_text(&unit("web.service"));
    assert_eq!(text.as_deref(), Some(SLEEP));
}
