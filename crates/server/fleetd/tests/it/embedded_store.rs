//! Access to the embedded store, and its automatic backups.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fleetd::config::Config;
use fleetd::embedded_store::{EmbeddedStore, Members};
use model::MachineId;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

/// Whether the user `nobody` passes a check of test(1) on the socket.
fn nobody_passes(check: &str, socket: &Path) -> bool {
    let mut command = Command::new("runuser");
    let command = command.args(["-u", "nobody", "--", "test", check]);
    command.arg(socket).status().unwrap().success()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_root_can_open_the_store_socket() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let socket = dir.path().join("fleet/store.sock");
    let config = Config {
        embedded_store: true,
        store_dir: dir.path().join("store"),
        ..Config::default()
    };
    let machine = MachineId::parse("m1").unwrap();
    let store = EmbeddedStore::start(&config, &machine, &socket, None, Members::default())
        .await
        .unwrap();

    UnixStream::connect(&socket).await.unwrap();
    if testkit::host::has("root", nix::unistd::geteuid().is_root()) {
        assert!(
            nobody_passes("-S", &socket),
            "the directory must be readable"
        );
        // connecting to a socket needs write permission, see unix(7)
        assert!(!nobody_passes("-w", &socket));
    }
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn with_recipients_new_and_earlier_backups_are_encrypted() {
    if !testkit::host::has_programs(&["age", "age-keygen"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        let command = command.args(["-ec", script]).current_dir(dir.path());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let recipient = shell("age-keygen | tee key | age-keygen -y");
    // fleetd has ended during a backup
    shell(
        "mkdir backups; cd backups; echo earlier | tee incomplete.new >2020-03-01T060000Z.backup",
    );
    let config = Config {
        embedded_store: true,
        store_dir: dir.path().join("store"),
        backup_recipients: vec![recipient.trim().parse().unwrap()],
        ..Config::default()
    };
    let (machine, socket) = (MachineId::parse("m1").unwrap(), dir.path().join("socket"));
    let store = EmbeddedStore::start(&config, &machine, &socket, None, Members::default());
    let store = store.await.unwrap();

    let files = || shell("ls backups | tr -d 0-9; ls");
    let expected = "--TZ.backup.age\n--TZ.backup.age\nbackups\nkey\nsocket\nstore\n";
    let finished = async {
        while files() != expected {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let finished = timeout(Duration::from_secs(120), finished).await;
    assert!(finished.is_ok(), "{}", files());
    store.close().await.unwrap();

    assert_eq!(shell("age -d -i key backups/2020-*"), "earlier\n");
    shell("rm backups/2020-*; age -d -i key backups/* >latest");
    store::check_backup(&dir.path().join("latest"))
        .await
        .unwrap();
}
