//! Credentials on their way from the cluster to a unit.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

use crate::test_machine::{PANICS, SLEEP, TestMachine};

fn uses(version: &str) -> String {
    format!("{SLEEP}LoadCredential=password\n[X-Fleet]\nCredentialVersion=password:{version}\n")
}

fn path(machine: &TestMachine, unit: &str) -> PathBuf {
    let directory = machine.directories.credentials.join(unit);
    directory.join("password")
}

#[tokio::test(start_paused = true)]
async fn each_unit_gets_the_version_that_its_file_names() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", "old");
    machine.credentials.set("password", "2", "new");
    let units = [("a.service", uses("1")), ("b.service", uses("2"))];
    for (name, text) in &units {
        machine.launch(&[(name, text)]).await;
        machine.wait_until_running(name).await;
    }
    assert_eq!(fs::read(path(&machine, "a.service")).unwrap(), b"old");
    assert_eq!(fs::read(path(&machine, "b.service")).unwrap(), b"new");
    let mode = fs::metadata(path(&machine, "a.service")).unwrap();
    assert_eq!(mode.permissions().mode() & 0o777, 0o400);
    let drop_in = machine.directories.runtime_units.join("a.service.d");
    let drop_in = fs::read_to_string(drop_in.join("zz-fleet-credentials.conf")).unwrap();
    let line = format!(
        "LoadCredential=password:{}\n",
        path(&machine, "a.service").display()
    );
    assert!(drop_in.ends_with(&line), "{drop_in}");

    machine.launch(&[("a.service", &uses("2"))]).await;
    machine
        .wait_for("a.service", |state| state.active == "active")
        .await;
    machine.remove(&["b.service"]).await;
    machine.wait_until_absent("b.service").await;
    assert_eq!(fs::read(path(&machine, "a.service")).unwrap(), b"new");
    assert!(!path(&machine, "b.service").parent().unwrap().exists());
}

#[tokio::test(start_paused = true)]
async fn a_value_is_replaced_in_its_directory_and_removed_when_it_is_unused() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", "old");
    machine.credentials.set("password", "2", "new");
    machine.credentials.set("token", "1", "unused later");
    let both = format!("{}[Service]\nLoadCredential=token\n", uses("1"));
    machine.launch(&[("a.service", &both)]).await;
    let first = machine.wait_until_running("a.service").await;
    let password = path(&machine, "a.service");
    assert!(password.with_file_name("token").exists());
    let directory = fs::File::open(password.parent().unwrap()).unwrap();

    machine.launch(&[("a.service", &uses("2"))]).await;
    machine
        .wait_for("a.service", |state| {
            state.hash != first.hash && state.active == "active"
        })
        .await;
    assert_eq!(fs::read(&password).unwrap(), b"new");
    assert!(!password.with_file_name("token").exists());
    assert_ne!(directory.metadata().unwrap().nlink(), 0, "it was removed");
}

#[tokio::test(start_paused = true)]
async fn unit_waits_for_a_missing_credential() {
    let mut machine = TestMachine::start().await;
    let text = format!("{SLEEP}LoadCredential=password\n");
    machine.launch(&[("web.service", &text)]).await;
    let state = machine.wait_for("web.service", |state| !state.problem.is_empty());
    assert_eq!(
        state.await.problem,
        "credential password does not exist; create it with \"fleetctl credential set password\""
    );
    machine.credentials.set("password", "1", "secret");
    machine.wait_until_running("web.service").await;
    assert_eq!(fs::read(path(&machine, "web.service")).unwrap(), b"secret");
}

#[tokio::test(start_paused = true)]
async fn credentials_are_written_again_after_a_reboot() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", "secret");
    machine.launch(&[("web.service", &uses("1"))]).await;
    machine.wait_until_running("web.service").await;
    machine.reboot().await;
    assert!(!path(&machine, "web.service").exists());
    machine.restart_agent().await;
    machine.wait_until_up("web.service").await;
    assert_eq!(fs::read(path(&machine, "web.service")).unwrap(), b"secret");
}

#[tokio::test(start_paused = true)]
async fn file_is_removed_although_its_credentials_were_lost_with_the_power() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", "secret");
    machine.launch(&[("web.service", &uses("1"))]).await;
    machine.wait_until_running("web.service").await;
    machine.reboot().await;
    machine.remove(&["web.service"]).await;
    machine.restart_agent().await;
    machine.wait_until_absent("web.service").await;
    assert!(!machine.unit_path("web.service").exists());
}

/// Its result would never arrive, and no further batch would begin.
#[tokio::test(start_paused = true)]
async fn panic_in_a_batch_ends_the_agent_so_that_another_one_takes_over() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", PANICS);
    machine.launch(&[("web.service", &uses("1"))]).await;
    machine.wait_for_panic_of_agent().await;
    machine.credentials.set("password", "1", "secret");
    machine.start_agent();
    machine.wait_until_running("web.service").await;
}

#[tokio::test(start_paused = true)]
async fn unit_keeps_running_while_the_credential_of_its_next_version_is_missing() {
    let mut machine = TestMachine::start().await;
    machine.credentials.set("password", "1", "old");
    machine.launch(&[("web.service", &uses("1"))]).await;
    machine.wait_until_running("web.service").await;
    machine.launch(&[("web.service", &uses("2"))]).await;
    let state = machine
        .wait_for("web.service", |state| !state.problem.is_empty())
        .await;
    assert!(state.problem.contains("does not exist"), "{state:?}");
    assert_eq!(state.active, "active");
}
