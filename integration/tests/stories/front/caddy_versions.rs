//! Retries, cut downloads and access logs, which differ between the versions of Caddy.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, conda_environment};

use super::routing::expect;
use super::{enable, get};
use crate::eventually::wait_for_text;
use crate::support::{run_story, shell};

const URL: &str = "http://abrupt.test";

const UNIT: &str = "[Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/abrupt.py %i\n\
    [X-Fleet]\nInstances=3\nFiles=abrupt.py\nPort=http:auto\nUpdateSettleSec=0\n\
    Domain=http://abrupt.test http://unlogged.test\nHealthCheck=tcp://localhost:${PORT_HTTP}\n";

#[test]
fn debians_caddy_repeats_and_logs_requests() -> Result<()> {
    run_story("caddy-debian", 1, Backing::EmbeddedStore, |cluster| {
        play(cluster, "2.6.")
    })
}

/// The last version that closes the body of a request when an instance refuses the connection.
fn caddy_2_11_1_repeats_and_logs_requests() -> Result<()> {
    run_story("caddy-2-11-1", 1, Backing::EmbeddedStore, |cluster| {
        play_with_conda_forge(cluster, "2.11.1")
    })
}

fn caddy_2_11_2_repeats_and_logs_requests() -> Result<()> {
    run_story("caddy-2-11-2", 1, Backing::EmbeddedStore, |cluster| {
        play_with_conda_forge(cluster, "2.11.2")
    })
}

fn play_with_conda_forge(cluster: &Cluster, version: &str) -> Result<()> {
    let packages = conda_environment(&format!("caddy-{version}"), &[&format!("caddy={version}")])?;
    let m1 = cluster.machine("m1")?;
    m1.copy_tool(&packages.join("bin/caddy"), "/usr/local/bin/caddy")?;
    play(cluster, version)
}

fn play(cluster: &Cluster, version: &str) -> Result<()> {
    let ask = |request: &str| get(&cluster.lab, cluster.machine("m1")?, request);
    enable(cluster)?;
    cluster.write_unit("abrupt/abrupt.py", include_str!("abrupt.py"))?;
    cluster.write_unit("abrupt/abrupt@.service", UNIT)?;
    cluster.fleetctl("apply abrupt")?;
    wait_for_text(&["1;", "2;", "3;"], || ask(&format!("{URL}/[1-6]")))?;
    let running = "/proc/$(systemctl show --value --property=MainPID fleet:front)/exe version";
    let running = shell(cluster, "m1", running)?;
    ensure!(running.contains(version), "the front runs Caddy {running}");

    let cut = ask(&format!("{URL}/cut"));
    if version.starts_with("2.6.") {
        ensure!(
            cut? == "row;",
            "the guide says that Caddy 2.6 hides the cut"
        );
    } else {
        ensure!(cut.is_err(), "a cut download looks complete: {cut:?}");
    }

    ensure!(ask(&format!("{URL}/bug")).is_err());
    let reached = shell(cluster, "m1", "cat /run/abrupt-bugs")?;
    let instances = BTreeSet::from_iter(reached.lines());
    ensure!(
        (reached.lines().count(), instances.len()) == (2, 2),
        "the request has reached {reached}"
    );
    ask(&format!("--fail-early {URL}/close[1-30]"))?;

    ensure_all_spellings_are_logged(cluster)?;

    wait_for_text(&["1;", "2;", "3;"], || ask(&format!("{URL}/[1-6]")))?;
    ask(&format!("--fail-early {URL}/exit[1-9]"))?;
    wait_for_text(&["failed"], || {
        shell(
            cluster,
            "m1",
            "systemctl show --property=ActiveState abrupt@1",
        )
    })?;
    let orders = ask(&format!(
        "--fail-early --data order; {URL}/refuse {URL}/[1-6]"
    ))?;
    ensure!(orders == "order;".repeat(7), "{orders}");
    Ok(())
}

fn ensure_all_spellings_are_logged(cluster: &Cluster) -> Result<()> {
    let log = || cluster.fleetctl("journal --lines 1000 --domain abrupt.test");
    cluster.fleetctl("cluster front set abrupt.test --access-log yes")?;
    wait_for_text(&["handled request"], || {
        expect(cluster, "m1", URL, ";")?;
        log()
    })?;
    expect(cluster, "m1", "http://unlogged.test/secret", ";")?;
    for host in ["ABRUPT.test", "abrupt.test:80", "Abrupt.Test:80"] {
        let request = format!("-H Host:{host} {URL}/asked-{host}-");
        expect(cluster, "m1", &request, ";")?;
        wait_for_text(&[&format!("/asked-{host}-")], log)?;
    }
    let journal = cluster.machine("m1")?.journal("fleet:front.service")?;
    ensure!(!journal.contains("/secret"), "{journal}");
    Ok(())
}

mod long {
    crate::support::tests! {
        caddy_2_11_1_repeats_and_logs_requests,
        caddy_2_11_2_repeats_and_logs_requests,
    }
}
