//! The examples of `docs/guides/monitoring.md`, with Debian's Prometheus.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, copy_unit_files, guide, run_story};

const ALERTS: &str = include_str!("../../../unitfiles/examples/prometheus/credentials/alerts.yml");

/// Serves a metric.
const RECEIVER: &str = r#"
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\norders 7\n")
ThreadingHTTPServer(("", 8081), Handler).serve_forever()
"#;

/// Waits until a command on m1 prints a text.
fn wait_for_output(cluster: &Cluster, command: &[&str], text: &str) -> Result<()> {
    let machine = cluster.machine("m1")?;
    wait_for_text(&[text], || machine.read(command)).map(drop)
}

/// Waits until an expression has a sample in Prometheus.
fn wait_for_sample(cluster: &Cluster, expression: &str) -> Result<()> {
    let (url, query) = (
        "http://127.0.0.1:9099/api/v1/query",
        format!("query={expression}"),
    );
    wait_for_output(
        cluster,
        &["curl", "-sS", url, "--data-urlencode", &query],
        "\"value\"",
    )
}

#[test]
fn alerts_outlast_elections_and_notice_jobs_that_never_run() -> Result<()> {
    let tests = "/tests/stories/monitoring/alerts.test.yml";
    let output = std::process::Command::new("promtool")
        .args([
            "test",
            "rules",
            &format!("{}{tests}", env!("CARGO_MANIFEST_DIR")),
        ])
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

fn prometheus_learns_of_failed_units_and_lost_machines() -> Result<()> {
    run_story("monitoring-s", 3, Backing::EmbeddedStore, |cluster| {
        deploy(cluster)?;
        // such as "1.5M 12ms", from this machine and from another one
        let usage = "fleetctl list-units --usage nap shop@1 | grep -c '[0-9][KM].*[0-9]m*s$'";
        wait_for_output(cluster, &["sh", "-c", usage], "2")?;
        for expression in [
            r#"sum(up{job="fleet"}) == 3"#,
            r#"orders{unit="shop@1.service",hostname="m1"} == 7"#,
            r#"fleet_agent_unit_up{unit="nap.service",hostname="m3"} == 1"#,
            r#"fleet_agent_unit_memory_bytes{unit="shop@1.service"} > 1e6"#,
            r#"fleet_agent_unit_cpu_seconds_total{unit="shop@1.service"} > 0"#,
            "fleet_store_tolerated_failures == 1",
            "fleet_store_backup_age_seconds < 3600",
            "absent(ALERTS)",
        ] {
            wait_for_sample(cluster, expression)?;
        }

        let backup = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo disk full; exit 3'\n";
        cluster.write_unit("backup.service", backup)?;
        ensure!(!cluster.try_fleetctl("start backup")?.status.success());

        cluster.fleetctl("uncordon m2")?;
        cluster.machine("m3")?.kill()?;

        for labels in [
            r#""FleetJobFailed",unit="backup.service""#,
            r#""FleetJobOverdue""#,
            r#""FleetUnitDown",unit="nap.service""#,
            r#""FleetMachineDown",hostname="m3""#,
            r#""FleetNoFailureTolerated""#,
        ] {
            wait_for_sample(cluster, &format!("ALERTS{{alertname={labels}}}"))?;
        }
        // a misspelt metric would be an alert that never fires
        let words = ALERTS.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for metric in words.filter(|word| word.starts_with("fleet_")) {
            wait_for_sample(cluster, metric)?;
        }
        let check = ["promtool", "check", "config", "/run/metrics/prometheus.yml"];
        cluster.machine("m1")?.read(check).map(drop)
    })
}

/// Starts Prometheus on m1, and a sticky unit on m3.
fn deploy(cluster: &Cluster) -> Result<()> {
    let m1 = cluster.machine("m1")?;
    cluster.fleetctl("cordon m2 m3")?;
    let volume = "StateDirectory=data\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=256M\n";
    cluster.start(
        "data.service",
        &format!("{}{volume}", crate::support::SLEEP),
    )?;
    m1.write_file("/root/receiver.py", RECEIVER)?;
    let shop = "[Service]\nExecStart=/usr/bin/python3 /root/receiver.py\n[X-Fleet]\nPort=metrics:808%i\nPort=80\nHealthCheck=tcp://localhost:808%i\n";
    cluster.start("shop@1.service", shop)?;
    let endpoint =
        cluster.fleetctl("list-endpoints shop@ --port metrics --no-legend --fields=endpoint")?;
    ensure!(endpoint == format!("{}:8081\n", m1.address()), "{endpoint}");

    copy_unit_files(cluster, "examples")?;
    m1.read([
        "sed",
        "-i",
        "s/15s/3s/",
        "/root/units/examples/prometheus/credentials/prometheus.yml",
    ])?;
    guide::follow(cluster, "guides/monitoring.md#Prometheus")?;

    cluster.fleetctl("cordon m1")?;
    cluster.fleetctl("uncordon m3")?;
    cluster
        .start("nap.service", &format!("{SLEEP}[X-Fleet]\nSticky=yes\n"))
        .map(drop)
}

mod long {
    crate::support::tests! {
        prometheus_learns_of_failed_units_and_lost_machines,
    }
}
