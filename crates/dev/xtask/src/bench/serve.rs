//! `bench serve`: the requests that fail behind a load balancer during changes and faults.
//!
//! Two sites run on the same machines, and every change hits both. One is `unitfiles/examples/balancer`
//! with health checks. The reference is the example of Flotilla 1.1: nginx with a script that asks for
//! the endpoints, without checks and without a delay before a stop. Docker Swarm's routing needs IPVS,
//! which the kernels of many virtual machines lack.

use std::fs::{self, File};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Machine, wait_for};

use super::RECOVERY_TIMEOUT;
use super::script::Script;

const BALANCER: &str = include_str!("../../../../../unitfiles/examples/balancer/balancer.service");
const CONFIGURATION: &str =
    include_str!("../../../../../unitfiles/examples/balancer/credentials/balancer.conf");

/// The addresses of the example and of the reference.
const FRONTS: [&str; 2] = ["10.99.200.80", "10.99.200.81"];
/// How long a fault lasts.
const FAULT_TIME: Duration = Duration::from_secs(40);
/// Time for the last requests to fail, and for the load balancers to find all servers again.
const SETTLE_TIME: Duration = Duration::from_secs(5);

type Disruption = fn(&Cluster, &Machine) -> Result<()>;

/// The machine has web servers, but not the load balancers: `bench address` measures their move.
const DISRUPTIONS: [(&str, Disruption); 6] = [
    ("deployment", |cluster, _| deploy(cluster, 2)),
    ("restart", |cluster, _| {
        cluster.fleetctl("restart 'web@*' 'old@*'").map(drop)
    }),
    ("drain", |cluster, machine| {
        cluster.fleetctl(&format!("drain {}", machine.name()))?;
        cluster
            .fleetctl(&format!("uncordon {}", machine.name()))
            .map(drop)
    }),
    ("reboot", |_, machine| {
        machine.poweroff().and_then(|()| machine.boot())
    }),
    ("frozen instance", |_, machine| {
        let signal = |name| machine.read(["systemctl", "kill", "--signal", name, "web@3", "old@3"]);
        signal("STOP")?;
        sleep(FAULT_TIME);
        signal("CONT").map(drop)
    }),
    ("power cut", |_, machine| {
        machine.kill()?;
        sleep(FAULT_TIME);
        machine.boot()
    }),
];

pub(crate) fn run(cluster: &Cluster) -> Result<()> {
    deploy(cluster, 1)?;
    start_fronts(cluster)?;
    let log = cluster.lab.folder().join("failed-requests");
    let _client = Script::start(
        &cluster.lab,
        include_str!("serve/client.py"),
        &FRONTS,
        File::create(&log)?.into(),
    )?;
    let failures = || {
        let log = fs::read_to_string(&log)?;
        anyhow::Ok(FRONTS.map(|front| log.matches(front).count()))
    };
    println!(
        "\nFailed requests, of 200 a second\n{:18}{:>8}{:>10}",
        "", "names", "polling"
    );
    for (name, disrupt) in DISRUPTIONS {
        spread_instances(cluster)?;
        let before = failures()?;
        disrupt(cluster, cluster.machine("m3")?)?;
        cluster.wait_for_members(3)?;
        sleep(SETTLE_TIME);
        let after = failures()?;
        println!(
            "  {name:16}{:8}{:10}",
            after[0] - before[0],
            after[1] - before[1]
        );
    }
    Ok(())
}

fn deploy(cluster: &Cluster, version: u32) -> Result<()> {
    for (site, port, option) in [
        (
            "web",
            "808%i",
            "HealthCheck=http://localhost:808%i/hostname",
        ),
        ("old", "809%i", "StopDelaySec=0"),
    ] {
        let unit = format!(
            "[Service]\nEnvironment=VERSION={version}\nRestart=always\n\
             ExecStart=/usr/bin/python3 -m http.server {port} --directory /etc\nStandardError=null\n\
             ExecStartPost=/usr/bin/curl -sSfo /dev/null --retry 5 --retry-connrefused localhost:{port}/hostname\n\
             [X-Fleet]\nInstances=3\nPort=http:{port}\n{option}\n"
        );
        cluster.write_unit(&format!("sites/{site}@.service"), &unit)?;
    }
    cluster.fleetctl("apply sites").map(drop)
}

fn start_fronts(cluster: &Cluster) -> Result<()> {
    let [own, reference] = FRONTS;
    let on_m1 = format!("MachineID={}\n", cluster.machine("m1")?.id());
    let balancer = BALANCER
        .replace("10.0.0.80/24", &format!("{own}/16"))
        .replace("MoveOrder=start-first\n", &on_m1);
    let polling = format!(
        "[Service]\nLoadCredential=polling.sh\nExecStart=/bin/sh ${{CREDENTIALS_DIRECTORY}}/polling.sh\n\
         RuntimeDirectory=polling\nStateDirectory=nginx\n[X-Fleet]\nAddress={reference}/16\n{on_m1}"
    );
    for (name, text) in [
        ("balancer.service", balancer.as_str()),
        (
            "credentials/balancer.conf",
            &CONFIGURATION.replace("bind :80", &format!("bind {own}:80")),
        ),
        ("polling.service", &polling),
        ("credentials/polling.sh", include_str!("serve/polling.sh")),
    ] {
        cluster.write_unit(&format!("fronts/{name}"), text)?;
    }
    cluster.fleetctl("apply fronts").map(drop)
}

/// Gives each machine one instance of each site.
fn spread_instances(cluster: &Cluster) -> Result<()> {
    for (site, number) in ["web", "old"]
        .into_iter()
        .flat_map(|site| (1..=3).map(move |n| (site, n)))
    {
        let (unit, machine) = (format!("{site}@{number}.service"), format!("m{number}"));
        wait_for(
            &format!("{unit} on {machine}"),
            RECOVERY_TIMEOUT,
            || match cluster.wait_active(&unit) {
                Ok(present) if present == machine => Ok(()),
                _ => Err(format!(
                    "{:?}",
                    cluster.fleetctl(&format!("move {unit} {machine}"))
                )),
            },
        )?;
    }
    sleep(SETTLE_TIME);
    Ok(())
}
