//! Alarms reach a webhook outside of the cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_for_output;
use crate::support::{SLEEP, ensure_failed_with, run_story};

/// Writes each request to the file `received`, and fails while the file `broken` exists.
const WEBHOOK: &str = r#"
import os
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        is_broken = os.path.exists("broken")
        if not is_broken:
            print(self.path, body.decode(), file=open("received", "a"))
        self.send_response(500 if is_broken else 200)
        self.end_headers()
    do_GET = do_POST
server = HTTPServer(("10.99.0.1", 8000), Handler)
if not os.fork():
    server.serve_forever()
"#;

fn enable(cluster: &Cluster) -> Result<()> {
    let enable = "cluster alarms enable --format ntfy --heartbeat http://10.99.0.1:8000/beat http://10.99.0.1:8000/secret";
    ensure_failed_with(&cluster.try_fleetctl(enable)?, "cannot reach 10.99.0.1")?;
    // it ends with the lab
    let mut webhook = cluster.lab.command("sh");
    webhook
        .args(["-c", "python3 -c \"$0\" >/dev/null 2>&1", WEBHOOK])
        .current_dir(cluster.lab.folder());
    ensure!(webhook.status()?.success());
    cluster.fleetctl(enable)?;
    receives(cluster, "this is a test").map(drop)
}

/// Waits for a text, and returns all that has arrived.
fn receives(cluster: &Cluster, text: &str) -> Result<String> {
    wait_for(text, Duration::from_secs(180), || {
        let all =
            std::fs::read_to_string(cluster.lab.folder().join("received")).unwrap_or_default();
        if all.contains(text) {
            Ok(all)
        } else {
            Err(all)
        }
    })
}

fn start_pending_unit(cluster: &Cluster) -> Result<String> {
    cluster.write_unit(
        "odd.service",
        &format!("{SLEEP}[X-Fleet]\nMachineMetadata=disk=tape\n"),
    )?;
    cluster.fleetctl("start --no-block odd")
}

#[test]
fn a_pending_unit_is_reported_and_the_url_stays_secret() -> Result<()> {
    run_story("alarms", 1, Backing::EmbeddedStore, |cluster| {
        start_pending_unit(cluster)?;
        enable(cluster)?;
        receives(cluster, "Problem: Unit odd.service: pending")?;
        wait_for_output(cluster, "cluster alarms", "Open: Unit odd.service")?;
        ensure!(!(cluster.fleetctl("cluster alarms")? + &cluster.logs()).contains("/secret"));
        Ok(())
    })
}

fn each_problem_is_sent_once_through_failures_of_the_webhook_the_leader_and_the_store() -> Result<()>
{
    run_story("alarms-faults", 3, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        let broken = cluster.lab.folder().join("broken");
        std::fs::write(&broken, "")?;
        start_pending_unit(cluster)?;
        wait_for_output(
            cluster,
            "cluster status",
            "Alarms do not arrive: 10.99.0.1 answers with 500",
        )?;
        std::fs::remove_file(broken)?;
        wait_for_output(cluster, "cluster alarms", "Open: Unit odd.service")?;

        cluster.wait_for_votes()?;
        cluster.machine("m1")?.kill()?;
        receives(cluster, "Problem: Machine m1 is offline")?;
        wait_for_output(cluster, "cluster alarms", "Open: Machine m1")?;
        cluster.machine("m2")?.kill()?;
        receives(
            cluster,
            "Problem: Machine m3 reports: The cluster is not writable",
        )?;
        cluster.machine("m3")?.read([
            "sh",
            "-c",
            "until test -e /var/lib/fleet/outage.json; do sleep 0.1; done; systemctl restart fleet",
        ])?;
        ["m2", "m1"]
            .into_iter()
            .try_for_each(|it| cluster.machine(it)?.boot())?;
        receives(cluster, "Resolved: Machine m3 reports")?;
        let all = receives(cluster, "Resolved: Machine m1 is offline")?;
        let counts =
            ["odd.service", "m1 is offline", "not writable"].map(|it| all.matches(it).count());
        ensure!(
            counts == [1, 2, 2] && all.matches("/beat").count() > 2,
            "{all}"
        );
        Ok(())
    })
}

mod long {
    crate::support::tests! { each_problem_is_sent_once_through_failures_of_the_webhook_the_leader_and_the_store }
}
