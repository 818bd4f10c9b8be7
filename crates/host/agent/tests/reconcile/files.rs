//! The files of units (`Files=`) on their way from the cluster to a unit.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::time::Duration;

use model::DesiredState;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

const WEB: &str = "web.service";

/// Stores a version whose configuration has this text, and returns its unit file.
fn version(machine: &TestMachine, configuration: &str) -> String {
    let files = [("bin/web", "program"), ("web.toml", configuration)];
    let manifest = machine.contents.add(&files);
    format!("{SLEEP}[X-Fleet]\nFiles=bin web.toml\nFilesVersion={manifest}\n")
}

async fn deploy(machine: &mut TestMachine, text: &str) {
    machine.launch(&[(WEB, text)]).await;
    let hash = file(text).hash();
    machine.wait_for(WEB, |state| state.hash == hash).await;
    machine.wait_until_running(WEB).await;
}

fn path(machine: &TestMachine, name: &str) -> PathBuf {
    machine.directories.files.join("web").join(name)
}

fn configuration(machine: &TestMachine) -> String {
    fs::read_to_string(path(machine, "web.toml")).unwrap()
}

/// Counts the trees when the agent has nothing more to do.
async fn count_trees(machine: &TestMachine) -> usize {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let versions = fs::read_dir(machine.directories.files.join(".versions")).unwrap();
    versions
        .filter(|entry| entry.as_ref().unwrap().path().is_dir())
        .count()
}

#[tokio::test(start_paused = true)]
async fn versions_share_unchanged_files_and_are_deleted_with_their_unit() {
    let mut machine = TestMachine::start().await;
    let mut inodes = Vec::new();
    for text in ["1", "2", "3"] {
        let text = version(&machine, text);
        deploy(&mut machine, &text).await;
        inodes.push(path(&machine, "bin/web").metadata().unwrap().ino());
    }
    assert_eq!(configuration(&machine), "3");
    assert_eq!(inodes, [inodes[0]; 3]);
    let mode = |name| path(&machine, name).metadata().unwrap().mode() & 0o7777;
    assert_eq!([mode("bin/web"), mode("web.toml")], [0o755, 0o644]);
    assert_eq!(count_trees(&machine).await, 2);

    let timer = "[Timer]\nOnCalendar=daily\n";
    machine.load(&[("web.timer", timer)]).await;
    machine.wait_for("web.timer", |_| true).await;
    machine.remove(&["web.timer"]).await;
    machine.wait_until_absent("web.timer").await;
    assert_eq!(configuration(&machine), "3");

    machine.destroy(WEB, SLEEP).await;
    machine.wait_until_absent(WEB).await;
    assert_eq!(count_trees(&machine).await, 0);
    assert!(!machine.unit_path("web.service.d").exists());
}

#[tokio::test(start_paused = true)]
async fn time_of_a_file_advances_even_on_the_way_back() {
    let mut machine = TestMachine::start().await;
    let mut times = Vec::new();
    for text in ["good", "bad", "good"] {
        let text = version(&machine, text);
        deploy(&mut machine, &text).await;
        times.push(path(&machine, "web.toml").metadata().unwrap().mtime());
    }
    assert!(times[0] < times[1] && times[1] < times[2], "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn failed_fetch_leaves_the_running_version_alone() {
    let mut machine = TestMachine::start().await;
    let (first, second) = (version(&machine, "1"), version(&machine, "2"));
    deploy(&mut machine, &first).await;
    machine.contents.clear();
    machine.launch(&[(WEB, &second)]).await;
    let state = machine.wait_for(WEB, |state| state.fetch_failed).await;
    assert_eq!(state.problem, "no machine has the files");
    assert_eq!(state.rejected_hash, Some(file(&second).hash()));
    assert_eq!(machine.count_calls("stop"), 0);
    assert_eq!(configuration(&machine), "1");

    version(&machine, "2");
    deploy(&mut machine, &second).await;
    assert_eq!(configuration(&machine), "2");
}

#[tokio::test(start_paused = true)]
async fn moved_unit_runs_until_its_next_machine_has_the_files() {
    let mut machine = TestMachine::start().await;
    let text = version(&machine, "1");
    deploy(&mut machine, &text).await;
    let other = machine.move_to_other_machine(WEB).await;
    machine.wait_for(WEB, |state| !state.wait.is_empty()).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.count_calls("stop"), 0);
    machine.publish_from(&other, WEB, "inactive").await;
    machine.wait_until_withdrawn(WEB).await;
}

#[tokio::test(start_paused = true)]
async fn changed_file_is_replaced_before_the_next_start() {
    let mut machine = TestMachine::start().await;
    let text = version(&machine, "1");
    deploy(&mut machine, &text).await;
    machine.load(&[(WEB, &text)]).await;
    let stopped = machine.wait_for(WEB, |state| state.current_state == DesiredState::Loaded);
    stopped.await;
    fs::remove_file(path(&machine, "bin/web")).unwrap();
    deploy(&mut machine, &text).await;
    assert_eq!(fs::read(path(&machine, "bin/web")).unwrap(), b"program");
}

#[tokio::test(start_paused = true)]
async fn machine_that_boots_alone_verifies_its_files_and_needs_no_others() {
    let mut machine = TestMachine::start().await;
    let text = version(&machine, "1") + "Sticky=yes\n";
    deploy(&mut machine, &text).await;
    count_trees(&machine).await;

    // a power failure leaves the size, the permissions and the time of a file
    let damaged = path(&machine, "web.toml");
    let time = damaged.metadata().unwrap().modified().unwrap();
    fs::set_permissions(&damaged, Permissions::from_mode(0o644)).unwrap();
    fs::write(&damaged, "\0").unwrap();
    let opened = fs::File::open(&damaged).unwrap();
    opened.set_modified(time).unwrap();
    fs::set_permissions(&damaged, Permissions::from_mode(0o444)).unwrap();
    machine.boot_alone().await;
    assert_eq!(configuration(&machine), "1");

    machine.contents.clear();
    machine.boot_alone().await;
    assert!(machine.systemd.running().contains_key(&unit(WEB)));
}

#[tokio::test(start_paused = true)]
async fn directory_of_the_machine_is_not_replaced() {
    let mut machine = TestMachine::start().await;
    fs::create_dir_all(path(&machine, "own")).unwrap();
    let text = version(&machine, "1");
    machine.launch(&[(WEB, &text)]).await;
    let state = machine.wait_for(WEB, |state| state.fetch_failed).await;
    assert!(state.problem.ends_with("is not managed by fleet"));
    machine.destroy(WEB, &text).await;
    machine.wait_until_absent(WEB).await;
    assert!(path(&machine, "own").exists());
}
