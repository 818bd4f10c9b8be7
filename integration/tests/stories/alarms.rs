//! Alarms reach a webhook outside of the cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_for_output;
use crate::support::{SLEEP, ensure_failed_with, run_story};

/// Writes each request to the file `received`, and fails while the file `broken` exists. If the file
/// `busy` exists, it asks once for a pause.
const WEBHOOK: &str = r#"
import os
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if body and os.path.exists("busy"):
            os.remove("busy")
            self.send_response(429)
            self.send_header("Retry-After", "40")
            return self.end_headers()
        is_broken = os.path.exists("broken")
        if not is_broken:
            print(self.path, body.decode(), file=open("received", "a"))
        self.send_response(500 if is_broken else 200)
        self.end_headers()
    do_GET = do_CONNECT = do_POST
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

/// The machines, in the order in which they report an outage.
fn by_id(cluster: &Cluster) -> Vec<&integration::Machine> {
    let mut machines = Vec::from_iter(cluster.lab.machines());
    machines.sort_by_key(|machine| machine.id());
    machines
}

/// The second machine cannot reach the webhook, and fleetd on the third restarts.
fn the_last_machine_reports_the_loss_of_etcd_and_the_first_machine() -> Result<()> {
    run_story("alarms-lost-e", 3, Backing::Etcd, |cluster| {
        cluster.ensure_certificates()?;
        enable(cluster)?;
        let machines = by_id(cluster);
        block_webhook(machines[1])?;
        machines[2].read([
            "timeout",
            "60",
            "sh",
            "-c",
            "until test -e /var/lib/fleet/alarm-target; do sleep 0.1; done",
        ])?;
        cluster.lab.etcd().kill()?;
        machines[0].kill()?;
        machines[2].read(["systemctl", "restart", "--no-block", "fleet"])?;
        receives(
            cluster,
            &format!(
                "Problem: Machine {} reports: The cluster is not writable",
                machines[2].name()
            ),
        )
        .map(drop)
    })
}

fn a_full_etcd_is_reported_once_and_stops_the_heartbeat() -> Result<()> {
    run_story("alarms-full-e", 2, Backing::Etcd, |cluster| {
        let etcd = cluster.lab.etcd();
        etcd.kill()?;
        etcd.start_with(&["--quota-backend-bytes=8000000"])?;
        cluster.ensure_certificates()?;
        enable(cluster)?;
        crate::external_etcd::fill(&etcd)?;
        let before = receives(cluster, "database space exceeded")?;
        // longer than the time between heartbeats, and than the second machine waits
        std::thread::sleep(Duration::from_secs(70));
        let after = receives(cluster, "")?;
        ensure!(after == before, "{after}");
        Ok(())
    })
}

fn block_webhook(machine: &integration::Machine) -> Result<String> {
    machine.read(["nft", "table inet fault { chain output { type filter hook output priority 0; tcp dport 8000 reject; }; }"])
}

fn use_proxy(machine: &integration::Machine, proxy: &str) -> Result<String> {
    machine.read(["sh", "-c", &format!("systemctl set-environment http_proxy={proxy} https_proxy={proxy} && systemctl restart fleet")])
}

/// The webhook is also the proxy, which gets whole URLs.
fn a_missing_leader_is_reported_through_a_proxy_after_its_pause() -> Result<()> {
    run_story("alarms-proxy-s", 1, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        std::fs::write(cluster.lab.folder().join("busy"), "")?;
        let machine = cluster.machine("m1")?;
        machine.read([
            "sh",
            "-c",
            "echo disable_engine=true >>/etc/fleet/fleet.conf",
        ])?;
        let began = std::time::Instant::now();
        use_proxy(machine, "http://10.99.0.1:8000")?;
        let all = receives(cluster, "no machine is the leader")?;
        ensure!(
            all.contains("http://10.99.0.1:8000/secret")
                && began.elapsed() > Duration::from_secs(45),
            "{all}"
        );
        ensure_failed_with(
            &cluster.try_fleetctl("cluster alarms enable --format ntfy https://hook.invalid/a")?,
            "through the proxy",
        )?;
        receives(cluster, "hook.invalid:443")?;
        // a proxy that is meant for other services does not keep alarms away
        use_proxy(machine, "http://127.0.0.1:14998")?;
        cluster.fleetctl("cluster alarms enable --format ntfy http://10.99.0.1:8000/direct")?;
        receives(cluster, "/direct").map(drop)
    })
}

fn another_machine_sends_for_a_leader_that_cannot_reach_the_webhook() -> Result<()> {
    run_story("alarms-relay", 3, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        let record = cluster.etcdctl(&["get", "/_coreos.com/fleet/leader"])?;
        let leader = by_id(cluster)
            .into_iter()
            .find(|machine| String::from_utf8_lossy(&record.stdout).contains(machine.id()));
        block_webhook(leader.unwrap())?;
        std::fs::remove_file(cluster.lab.folder().join("received"))?;
        start_pending_unit(cluster)?;
        receives(cluster, "Problem: Unit odd.service")?;
        receives(cluster, "/beat").map(drop)
    })
}

mod long {
    crate::support::tests! {
        another_machine_sends_for_a_leader_that_cannot_reach_the_webhook,
        each_problem_is_sent_once_through_failures_of_the_webhook_the_leader_and_the_store,
        the_last_machine_reports_the_loss_of_etcd_and_the_first_machine,
        a_full_etcd_is_reported_once_and_stops_the_heartbeat,
        a_missing_leader_is_reported_through_a_proxy_after_its_pause,
    }
}
