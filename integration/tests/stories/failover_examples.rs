//! The examples of `docs/guides/floating-address.md`, all in one cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::support::{copy_unit_files, edit, run_story, wait_until_moved};

const TIMEOUT: Duration = Duration::from_secs(120);
const PSQL: &str = "/usr/lib/postgresql/15/bin/psql -h 10.99.200.51 -U postgres -XtAc";
const REDIS: &str = "redis-cli -h 10.99.200.52";

/// The API of a cloud provider, which answers `GET` with the latest request that had the token.
const PROVIDER: &str = r#"
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Provider(BaseHTTPRequestHandler):
    assigned = b""
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + Provider.assigned)
    def do_POST(self):
        assert self.headers["Authorization"] == "Bearer sesame"
        Provider.assigned = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()
ThreadingHTTPServer(("10.99.0.1", 80), Provider).serve_forever()
"#;

/// What an operator adapts: the file, the text of the example, and the text for the lab.
const EDITS: [(&str, &str, &str); 8] = [
    (
        "front/front.service",
        "role=front",
        "name=m2\nMachineMetadata=name=m3",
    ),
    ("postgres/db.service", "10.0.0.51/24", "10.99.200.51/16"),
    (
        "postgres/db.service",
        "TimeoutStopSec=10",
        "TimeoutStopSec=2",
    ),
    (
        "redis/kv-primary.service",
        "10.0.0.52/24",
        "10.99.200.52/16",
    ),
    ("redis/credentials/kv.sh", "10.0.0.52", "10.99.200.52"),
    (
        "front/front-address.service",
        "10.0.0.53/24",
        "10.99.200.53/16",
    ),
    ("front/credentials/front.conf", "10.0.0.", "10.99.0.1"),
    (
        "cloud/floating-ip.service",
        "https://api.provider.example",
        "http://10.99.0.1",
    ),
];

fn deploy(cluster: &Cluster) -> Result<()> {
    copy_unit_files(cluster, "examples")?;
    for (file, old, new) in EDITS {
        edit(cluster, &format!("examples/{file}"), old, new)?;
    }
    for (name, value) in [
        ("db-password", "sesame"),
        ("kv-password", "sesame"),
        ("provider-token", "Authorization: Bearer sesame"),
    ] {
        cluster.write_unit(name, value)?;
        cluster.fleetctl(&format!("credential set {name} {name}"))?;
    }
    cluster.fleetctl("apply examples/nginx")?;
    cluster.fleetctl("apply examples/redis")?;
    // m1 runs fleetctl, and is spared the faults
    cluster.fleetctl("cordon m1")?;
    for example in ["postgres", "front", "cloud"] {
        cluster.fleetctl(&format!("apply examples/{example}"))?;
    }
    Ok(())
}

/// Repeats a command on the lab's network until it prints `expected`.
fn expect(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    wait_for(command, TIMEOUT, || {
        let mut client = cluster.lab.command("timeout");
        client.args(["5", "sh", "-c", command]);
        let output = client
            .envs([("PGPASSWORD", "sesame"), ("REDISCLI_AUTH", "sesame")])
            .output()?;
        ensure!(
            String::from_utf8_lossy(&output.stdout).trim() == expected,
            "{output:?}"
        );
        Ok(())
    })
}

/// Gathers the addresses on one machine, writes data, and reads it after the fault.
fn fail_over(
    cluster: &Cluster,
    name: &str,
    fault: fn(&Machine) -> Result<()>,
    repair: fn(&Machine) -> Result<()>,
) -> Result<()> {
    let victim = cluster.wait_active("front-address.service")?;
    let units = ["db.service", "kv-primary.service", "floating-ip.service"];
    for unit in units {
        cluster.fleetctl(&format!("move {unit} {victim}"))?;
    }
    expect(
        cluster,
        &format!("{PSQL} 'CREATE TABLE IF NOT EXISTS {name} ()'"),
        "CREATE TABLE",
    )?;
    expect(
        cluster,
        &format!("printf 'set fault {name}\\nwait 2 1000\\n' | {REDIS}"),
        "OK\n2",
    )?;

    fault(cluster.machine(&victim)?)?;
    for unit in units.into_iter().chain(["front-address.service"]) {
        wait_until_moved(cluster, unit, &victim)?;
    }
    expect(
        cluster,
        &format!("{PSQL} 'INSERT INTO {name} DEFAULT VALUES'"),
        "INSERT 0 1",
    )?;
    expect(cluster, &format!("{REDIS} set fault {name} get"), name)?;
    expect(cluster, "curl -s --noproxy '*' 10.99.200.53", "Welcome")?;
    let routed = format!("server={}", cluster.wait_active("floating-ip.service")?);
    expect(cluster, "curl -s --noproxy '*' 10.99.0.1", &routed)?;
    repair(cluster.machine(&victim)?)?;
    cluster.wait_for_members(3)?;
    for (unit, copies) in [("front.service", 2), ("kv.service", 3)] {
        cluster.wait_where(unit, "runs everywhere again", |rows| {
            (rows.iter().filter(|row| row.active == "active").count() == copies).then_some(())
        })?;
    }
    Ok(())
}

#[test]
fn the_examples_answer_at_their_addresses_after_each_fault() -> Result<()> {
    run_story(
        "failover-examples-s",
        3,
        Backing::EmbeddedStore,
        |cluster| {
            // it ends with the lab
            cluster
                .lab
                .command("python3")
                .args(["-c", PROVIDER])
                .spawn()?;
            deploy(cluster)?;
            fail_over(cluster, "power", Machine::kill, Machine::boot)?;
            // as if kv-primary.service had been killed there: the next write must reach this copy, too
            expect(cluster, "redis-cli -h 10.99.0.11 replicaof no one", "OK")?;
            fail_over(cluster, "cable", Machine::cut, Machine::heal)?;
            fail_over(
                cluster,
                "fleetd",
                |it| it.freeze("fleetd").map(drop),
                |it| it.thaw("fleetd").map(drop),
            )?;

            // only the load balancer hangs
            let active_on = cluster.wait_active("front-address.service")?;
            cluster.machine(&active_on)?.read([
                "systemctl",
                "kill",
                "--signal=STOP",
                "front.service",
            ])?;
            wait_until_moved(cluster, "front-address.service", &active_on)?;
            expect(cluster, "curl -s --noproxy '*' 10.99.200.53", "Welcome")
        },
    )
}
