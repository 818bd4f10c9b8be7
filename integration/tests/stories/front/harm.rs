//! The front does a working site no harm, and calls no other site ready.

use std::time::Instant;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Lab, wait_for};

use super::routing::expect;
use super::{enable, get};
use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, fleet, run_on, run_story, shell};

const URL: &str = "http://frail.test";

/// Writes a site with three instances that do not restart. `arguments` are its version and its address.
fn write_site(cluster: &Cluster, arguments: &str) -> Result<()> {
    cluster.write_unit("frail/frail.py", include_str!("frail.py"))?;
    cluster.write_unit(
        "frail/frail@.service",
        &format!(
            "[Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/frail.py {arguments}\nStandardError=null\n\
             [X-Fleet]\nInstances=3\nFiles=frail.py\nPort=http:auto\nDomain={URL}\nUpdateSettleSec=0\n\
             HealthCheck=http://127.0.0.1:${{PORT_HTTP}}/\nHealthCheckTimeoutSec=10\n"
        ),
    )
}

#[test]
fn requests_are_shared_and_one_that_crashes_its_server_is_not_repeated() -> Result<()> {
    run_story("front-shares", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        write_site(cluster, "v1 0.0.0.0")?;
        cluster.fleetctl("apply frail")?;
        expect(cluster, "m1", &format!("{URL}/[1-6]"), &"v1@m1;".repeat(6))?;
        let crowd = format!("--parallel --parallel-immediate --parallel-max 6 {URL}/slow[1-24]");
        expect(cluster, "m1", &crowd, "v1@m2")?;

        write_site(cluster, "v2 0.0.0.0")?;
        cluster.fleetctl("apply --canary frail")?;
        for front in ["m1", "m2"] {
            let answers = || {
                get(
                    &cluster.lab,
                    cluster.machine(front)?,
                    &format!("{URL}/[1-12]"),
                )
            };
            wait_for_text(&["v1@", "v2@"], answers)?;
        }

        // each instance then has a connection from the first front, which is never idle
        let endless = "systemd-run --unit=visitor curl -s -o /dev/null -H Host:frail.test localhost/[1-9999999]";
        shell(cluster, "m1", endless)?;
        get(
            &cluster.lab,
            cluster.machine("m2")?,
            &format!("--fail-early {URL}/[1-3]"),
        )?;
        shell(cluster, "m1", "systemctl stop visitor")?;

        ensure!(get(&cluster.lab, cluster.machine("m1")?, &format!("{URL}/bug")).is_err());
        let count = "systemctl list-units --no-legend --state=active 'frail@*' | wc -l";
        let running: usize = shell(cluster, "m1", count)?.parse::<usize>()?
            + shell(cluster, "m2", count)?.parse::<usize>()?;
        // Go's client takes the end of a kept connection for a timeout, which allows one repetition
        ensure!(running > 0, "the request has ended all instances");
        expect(cluster, "m1", URL, "@m").map(drop)
    })
}

#[test]
fn a_strictly_local_site_keeps_its_visitors_and_may_be_stopped() -> Result<()> {
    run_story("front-strict", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        cluster.write_unit("frail/frail.py", include_str!("frail.py"))?;
        let unit = format!(
            "[Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/frail.py v1 0.0.0.0\n\
             [X-Fleet]\nGlobal=yes\nFiles=frail.py\nPort=http:auto\nDomain={URL}\nUpdateSettleSec=0\n\
             DomainBalance=strict-local\nHealthCheck=tcp://127.0.0.1:${{PORT_HTTP}}\n"
        );
        cluster.write_unit("frail/frail.service", &unit)?;
        cluster.fleetctl("apply frail")?;
        expect(cluster, "m1", URL, "v1@m1")?;
        expect(cluster, "m2", URL, "v1@m2")?;
        // by default, this crowd is shared, and a request with the header goes to any instance
        let crowd = format!("--parallel --parallel-immediate --parallel-max 6 {URL}/slow[1-12]");
        for headers in ["", "-H Idempotency-Key:1 "] {
            let answers = get(
                &cluster.lab,
                cluster.machine("m1")?,
                &format!("{headers}{crowd}"),
            )?;
            ensure!(answers == "v1@m1;".repeat(12), "{answers}");
        }
        shell(cluster, "m1", "systemctl stop frail")?;
        let answer = get(&cluster.lab, cluster.machine("m1")?, URL)?;
        ensure!(answer == "v1@m2;", "{answer}");

        cluster.fleetctl("stop frail")?;
        for (front, address) in [("m1", "10.99.0.11"), ("m2", "10.99.0.12")] {
            expect(cluster, front, URL, "503")?;
            get(
                &cluster.lab,
                cluster.machine(front)?,
                &format!("http://{address}/healthz"),
            )?;
        }
        Ok(())
    })
}

#[test]
fn an_update_that_the_front_does_not_reach_is_rolled_back() -> Result<()> {
    run_story("front-reach", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        write_site(cluster, "v1 0.0.0.0")?;
        cluster.fleetctl("apply frail")?;
        write_site(cluster, "v2 127.0.0.1")?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply frail")?,
            "it listens at 127.0.0.1",
        )?;
        expect(cluster, "m1", URL, "v1@")?;
        expect(cluster, "m2", "--head http://10.99.0.12/healthz", "200 OK")?;

        for machine in ["m1", "m2"] {
            shell(cluster, machine, "systemctl stop 'frail@*'")?;
        }
        wait_for_output(
            cluster,
            "cluster status",
            &format!("WARNING: {URL} is not served"),
        )?;
        expect(cluster, "m2", "http://10.99.0.12/healthz", "503")?;
        ensure_waiting_visitors_log_little(cluster)
    })
}

/// Ten visitors wait in vain for an instance, which takes about 300 lookups.
fn ensure_waiting_visitors_log_little(cluster: &Cluster) -> Result<()> {
    let count = || {
        let journal = cluster.machine("m2")?.journal("fleet:front.service")?;
        anyhow::Ok(journal.matches("failed getting dynamic upstreams").count())
    };
    let (before, start) = (count()?, Instant::now());
    let visitors = format!("--parallel --parallel-immediate {URL}/[1-10]");
    expect(cluster, "m2", &visitors, "503")?;
    let (lines, seconds) = (count()? - before, start.elapsed().as_secs_f64());
    ensure!(
        lines > 0 && (lines as f64) < 2.0 * seconds,
        "{lines} lines in {seconds:.0} s"
    );
    Ok(())
}

fn a_rename_that_the_front_does_not_reach_is_rolled_back() -> Result<()> {
    run_story("front-rename", 1, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        for (name, address) in [("old", "0.0.0.0"), ("new", "127.0.0.1")] {
            let unit = format!(
                "[Service]\nExecStart=/bin/busybox httpd -f -p {address}:8501 -h /etc\n\
                 [X-Fleet]\nPort=http:8501\nDomain={URL}\nUpdateSettleSec=0\n"
            );
            cluster.write_unit(&format!("{name}/{name}.service"), &unit)?;
        }
        cluster.fleetctl("apply --set site old")?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply --prune --set site new")?,
            "it listens at 127.0.0.1",
        )?;
        expect(cluster, "m1", &format!("{URL}/hostname"), "m1").map(drop)
    })
}

fn no_declaration_closes_the_front_and_a_firewall_that_does_is_reported() -> Result<()> {
    run_story("front-open", 2, Backing::EmbeddedStore, |cluster| {
        cluster.fleetctl("cluster network enable --closed --yes")?;
        enable(cluster)?;
        write_site(cluster, "v1 0.0.0.0")?;
        cluster.fleetctl("apply frail")?;
        let proxy = "[Service]\nExecStart=/bin/busybox httpd -f -p 80\n[X-Fleet]\nGlobal=yes\nPort=http:80\n";
        cluster.write_unit("proxy/proxy.service", proxy)?;
        ensure!(cluster.fleetctl("apply proxy").is_err());
        for front in ["m1", "m2"] {
            get(
                &cluster.lab,
                cluster.machine(front)?,
                &format!("--max-time 10 {URL}"),
            )?;
        }

        let block = "add table inet own; add chain inet own in { type filter hook input priority 0; }; \
                     add rule inet own in iifname host0 tcp dport 80 drop";
        cluster.machine("m2")?.read(["nft", block])?;
        wait_for_output(cluster, "cluster status", "no longer gets visitors")?;
        wait_for_output(
            cluster,
            "list-domains 2>&1",
            "cannot connect to 10.99.0.12:80",
        )
    })
}

fn two_sites_share_a_server_of_the_machine_but_a_silent_port_is_no_site() -> Result<()> {
    run_story("front-foreign", 1, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        shell(
            cluster,
            "m1",
            "systemd-run --unit=own busybox httpd -f -p 8403 -h /etc",
        )?;
        for name in ["one", "two"] {
            let unit = format!(
                "[Service]\nExecStart=/bin/sleep infinity\n\
                 [X-Fleet]\nPort=http:8403\nDomain=http://{name}.test\nUpdateSettleSec=0\n"
            );
            cluster.write_unit(&format!("{name}/{name}.service"), &unit)?;
            cluster.fleetctl(&format!("apply {name}"))?;
            expect(cluster, "m1", &format!("http://{name}.test/hostname"), "m1")?;
        }
        shell(cluster, "m1", "systemctl kill --signal=STOP own")?;
        ensure!(
            get(
                &cluster.lab,
                cluster.machine("m1")?,
                "--max-time 1 http://one.test"
            )
            .is_err()
        );
        wait_for_output(cluster, "cluster status", "requests get no response")?;
        shell(cluster, "m1", "systemctl kill --signal=CONT own")?;
        wait_for_output(cluster, "list-domains", "1 of 1")
    })
}

#[test]
fn a_reload_of_caddy_resets_no_connection() -> Result<()> {
    const VISITORS: &str = "systemd-run --unit=visitors curl --no-progress-meter --fail \
        --fail-early --parallel --parallel-immediate --parallel-max 20 --header Connection:close \
        --output /dev/null 'localhost/healthz?[1-999999999]'";
    const RELOADS: &str = "journalctl --unit=fleet:front | grep -c 'load complete'";
    // only these machines may write to `/proc/sys/net`, as real ones do
    let lab = Lab::unique("front-reloads")?.with_docker()?;
    let mut cluster = Cluster::boot(lab, 1, Backing::EmbeddedStore, &fleet()?)?;
    run_on(
        &mut cluster,
        "front-reloads",
        Backing::EmbeddedStore,
        |cluster| {
            enable(cluster)?;
            write_site(cluster, "v1 0.0.0.0")?;
            cluster.fleetctl("apply frail")?;
            shell(cluster, "m1", VISITORS)?;
            for log in ["yes", "no"].repeat(5) {
                let reloads = || shell(cluster, "m1", RELOADS).unwrap_or_default();
                let before = reloads();
                cluster.fleetctl(&format!("cluster front set frail.test --access-log {log}"))?;
                wait_for("a reload", TIMEOUT, || {
                    ensure!(reloads() != before, "Caddy has not reloaded");
                    Ok(())
                })?;
            }
            let visitors = shell(cluster, "m1", "systemctl is-active visitors");
            ensure!(visitors.is_ok(), "{}", cluster.journals("visitors"));
            Ok(())
        },
    )
}

mod long {
    crate::support::tests! {
        a_rename_that_the_front_does_not_reach_is_rolled_back,
        no_declaration_closes_the_front_and_a_firewall_that_does_is_reported,
        two_sites_share_a_server_of_the_machine_but_a_silent_port_is_no_site,
    }
}
