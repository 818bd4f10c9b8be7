//! A strict cluster, and the keys that fleetctl never ships: `docs/reference/warnings.md`.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::support::{SLEEP, run_story, shell};

/// Writes each kind of key and backup into the project, readable by all.
const WRITE_KEYS: &str = "mkdir app/src; cd app/src; echo hello >index.html
    fleetctl cluster user add boss --role admin
    fleetctl cluster backup records
    fleetctl volume target --save-key key
    chmod 644 *";

const REMOVE_BOSS: &str = "fleetctl --cluster app/src/boss.json cluster user remove boss";

#[test]
fn a_strict_cluster_keeps_its_data_and_its_keys() -> Result<()> {
    run_story("strict", 1, Backing::EmbeddedStore, |cluster| {
        let run = |script: &str| shell(cluster, "m1", &format!("cd /root/units; {script}"));
        let is_refused = |command: &str, name: &str| {
            let output = run(&format!("! {command} 2>&1"))?;
            ensure!(output.contains("the cluster is strict"), "{output}");
            ensure!(output.contains(&format!("--allow {name}")), "{output}");
            Ok(())
        };
        let unit = format!("{SLEEP}StateDirectory=web\n[X-Fleet]\nFiles=src\nUpdateSettleSec=0\n");
        cluster.write_unit("app/web.service", &unit)?;
        cluster.write_unit("app/credentials/password", "secret")?;
        run(WRITE_KEYS)?;
        cluster.fleetctl("cluster strict enable")?;
        ensure!(run("fleetctl cluster status")?.contains("The cluster is strict"));

        cluster.fleetctl("apply app")?;
        ensure!(run("ls /opt/fleet/web/src")?.trim() == "index.html");

        run("cd app/src; echo secret >token; chmod 600 token")?;
        is_refused("fleetctl apply app", "files-secret")?;
        is_refused("fleetctl destroy --set app", "data-left-behind")?;
        is_refused(REMOVE_BOSS, "lost-login")?;

        // a client of the API gets the same refusal, and may accept the warning
        let destroy = r#"curl -s -o /dev/null -w '%{http_code}' --unix-socket /run/fleet.sock \
            http://fleet/fleet/v2/sets/app/deployments -H 'Content-Type: application/json' \
            -d '{"files":[],"prune":true}'"#;
        ensure!(run(destroy)? == "409");
        ensure!(run("ls /opt/fleet/web/src")?.trim() == "index.html");
        ensure!(
            run(&format!(
                "{destroy} -H 'Fleet-Allow: data-left-behind,lost-credential'"
            ))? == "200"
        );

        cluster.fleetctl("cluster strict disable")?;
        let output = run(&format!("{REMOVE_BOSS} 2>&1"))?;
        ensure!(output.contains("lose your access") && output.contains("User boss removed"));
        Ok(())
    })
}
