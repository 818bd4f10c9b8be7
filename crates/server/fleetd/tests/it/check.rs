//! `POST /fleet/v2/check`: which units reach systemd. The story `unit_syntax` has the real program.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use crate::http;
use crate::test_cluster::TestCluster;

/// Notes the units that it gets, and finds a problem in `bad.service`.
const SYSTEMD_ANALYZE: &str = r#"#!/bin/sh
echo "$*" | grep -o '[a-z0-9@]*\.service' | xargs | tee "$(dirname "$0")/checked" | grep -q bad &&
    echo '<28>bad.service:2: Unknown key'
exit 0
"#;

#[tokio::test(flavor = "multi_thread")]
async fn systemd_checks_only_what_has_changed_or_has_a_problem() {
    let mut cluster = TestCluster::new().await;
    let machine = cluster.add_machine("m1").await;
    machine.daemon.as_ref().unwrap().joined().await;
    let [program, log] = ["systemd-analyze", "checked"].map(|it| machine.dir.path().join(it));
    // a program cannot start while another thread's child has inherited it open for writing
    fs::write(&log, SYSTEMD_ANALYZE).unwrap();
    let copied = std::process::Command::new("cp")
        .args([&log, &program])
        .status();
    assert!(copied.unwrap().success());
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    let check = async |files: &[(&str, &str)], instances: &[&str]| {
        fs::write(&log, "").unwrap();
        let files = files
            .iter()
            .map(|(path, text)| json!({"path": path, "text": text}));
        let request = json!({"files": Vec::from_iter(files), "instances": instances}).to_string();
        let line = "POST /fleet/v2/check";
        let response = http::send(&machine.socket(), line, &[], request.as_bytes()).await;
        let result: api_types::v2::CheckResult = crate::test_member::decode(&response);
        let checked = fs::read_to_string(&log).unwrap();
        format!("{} problems; {}", result.problems.len(), checked.trim())
    };
    let (db, web, bad) = (
        ("db.service", "1"),
        ("web@.service", "1"),
        ("bad.service", "1"),
    );
    let first = ["web@1.service"];

    let all = "1 problems; bad.service db.service web@1.service";
    assert_eq!(check(&[db, web, bad], &first).await, all);
    assert_eq!(
        check(&[db, web, bad], &first).await,
        "1 problems; bad.service"
    );
    assert_eq!(check(&[db, web], &first).await, "0 problems; ");
    assert_eq!(
        check(&[db, web], &["web@2.service"]).await,
        "0 problems; web@2.service"
    );
    let changed = ("web@.service", "2");
    assert_eq!(
        check(&[db, changed], &first).await,
        "0 problems; web@1.service"
    );
    let drop_in = ("db.service.d/a.conf", "1");
    assert_eq!(
        check(&[db, web, drop_in], &first).await,
        "0 problems; db.service"
    );
}
