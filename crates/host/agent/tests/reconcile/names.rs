//! Which services get the cluster's names.

use crate::test_machine::{SLEEP, TestMachine};

#[tokio::test(start_paused = true)]
async fn only_a_service_that_mentions_the_names_gets_a_resolv_conf_of_its_own() {
    let mut machine = TestMachine::start().await;
    machine
        .credentials
        .set("app.conf", "1", "host = db.fleet.internal");
    let directory = machine.directories.units.join("app.service.d");
    for (options, has_names) in [
        ("Environment=HOST=db.fleet.internal", true),
        ("Environment=HOST=db.example.com", false),
        ("LoadCredential=app.conf", true),
        ("LoadCredential=app.conf\nPrivateNetwork=yes", false),
        ("[X-Fleet]\nResolveNames=yes", true),
        ("LoadCredential=app.conf\n[X-Fleet]\nResolveNames=no", false),
        ("Environment=HOST=1.web.fleet.internal", true),
    ] {
        let text = format!("{SLEEP}{options}\n");
        machine.launch(&[("app.service", &text)]).await;
        let hash = crate::test_machine::file(&text).hash();
        machine
            .wait_for("app.service", |state| state.hash == hash)
            .await;
        assert_eq!(
            directory.join("zz-fleet-names.conf").exists(),
            has_names,
            "{options}"
        );
    }
    machine.remove(&["app.service"]).await;
    machine.wait_until_absent("app.service").await;
    assert!(!directory.exists());
}
