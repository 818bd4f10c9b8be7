//! `bench serve`: the requests that fail behind a load balancer during changes and faults.
//!
//! Two sites run on the same machines, and every change hits both. One is `unitfiles/examples/balancer`
//! with health checks. The reference is the example of Flotilla 1.1: nginx with a script that asks for
//! the endpoints, without checks and without a delay before a stop. Docker Swarm's routing needs IPVS,
//! which the kernels of many virtual machines lack.

mod single;
mod throughput;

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

/// The changes and faults, by the name of their row. They get m3, which has web servers but no load
/// balancer: `bench address` measures the move of those.
const DISRUPTIONS: [(&str, Disruption); 6] = [
    ("deployment", |cluster, _| {
        deploy(cluster, 2, THREE_INSTANCES)
    }),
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

/// Options for the sites: an instance on each machine, or on m1 and m3 only.
const THREE_INSTANCES: &str = "Instances=3";
const TWO_INSTANCES: &str = "Instances=2";

/// The cases that threaten the last ready instance, each as name, preparation on m1, and disruption
/// on m3. A site has two instances, and the first one is failing.
const LAST_READY: [(&str, Disruption, Disruption); 2] = [
    (
        "drain, bad release",
        |_, _| Ok(()),
        drain_during_bad_release,
    ),
    (
        "reboot, unhealthy",
        freeze_first_instances,
        reboot_beside_frozen_instances,
    ),
];

/// Options of `cargo xtask bench serve`.
#[derive(clap::Args)]
#[group(id = "part", multiple = false)]
pub(crate) struct Options {
    /// Measure only the updates of a single instance behind the front
    #[arg(long)]
    single: bool,
    /// Measure only the front beside a Caddy that was configured by hand
    #[arg(long)]
    throughput: bool,
}

pub(crate) fn run(cluster: &Cluster, only: &Options) -> Result<()> {
    if !only.throughput {
        single::run(cluster)?;
    }
    if !only.single {
        throughput::run(cluster)?;
    }
    if only.single || only.throughput {
        return Ok(());
    }
    deploy(cluster, 1, THREE_INSTANCES)?;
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
        "\nFailed requests, of 200 a second\n{:22}{:>8}{:>10}",
        "", "names", "polling"
    );
    let measure = |name: &str, disrupt: Disruption| {
        let before = failures()?;
        disrupt(cluster, cluster.machine("m3")?)?;
        cluster.wait_for_members(3)?;
        sleep(SETTLE_TIME);
        let after = failures()?;
        println!(
            "  {name:20}{:8}{:10}",
            after[0] - before[0],
            after[1] - before[1]
        );
        anyhow::Ok(())
    };
    for (name, disrupt) in DISRUPTIONS {
        spread_instances(cluster, &["m1", "m2", "m3"])?;
        measure(name, disrupt)?;
    }
    deploy(cluster, 2, TWO_INSTANCES)?;
    for (name, prepare, disrupt) in LAST_READY {
        spread_instances(cluster, &["m1", "m3"])?;
        prepare(cluster, cluster.machine("m1")?)?;
        measure(name, disrupt)?;
    }
    Ok(())
}

fn drain_during_bad_release(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let fails_slowly = "[Service]\nExecStartPre=/bin/sh -c 'sleep 10; false'";
    write_sites(cluster, 3, &format!("{TWO_INSTANCES}\n{fails_slowly}"))?;
    cluster.fleetctl("apply --no-block sites")?;
    wait_for("the release to begin", RECOVERY_TIMEOUT, || {
        match cluster.fleetctl("list-units --fields=unit,activity 'web@1*' 'old@1*'") {
            Ok(units) if !units.contains("running") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    cluster.fleetctl(&format!("drain {}", machine.name()))?;
    cluster
        .fleetctl(&format!("uncordon {}", machine.name()))
        .map(drop)
}

/// Freezes the first instance of both sites, and waits until the health check has noticed. Requests
/// that fail meanwhile are not counted: the row "frozen instance" measures them.
fn freeze_first_instances(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let stays_frozen = "[X-Fleet]\nHealthCheckAction=report\n";
    cluster.write_unit("sites/web@.service.d/report.conf", stays_frozen)?;
    deploy(cluster, 2, TWO_INSTANCES)?;
    signal_first_instances(machine, "STOP")?;
    wait_for("the check to fail", RECOVERY_TIMEOUT, || {
        match cluster.fleetctl("why web@1") {
            Ok(why) if why.contains("unhealthy") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    sleep(SETTLE_TIME);
    Ok(())
}

fn reboot_beside_frozen_instances(cluster: &Cluster, machine: &Machine) -> Result<()> {
    // the lab must know the first process of a machine, so it boots the machine itself
    let drop_in = "/etc/systemd/system/systemd-reboot.service.d/lab.conf";
    machine.write_file(drop_in, "[Unit]\nSuccessAction=poweroff-force\n")?;
    machine.read(["systemctl", "daemon-reload"])?;
    cluster.fleetctl(&format!("reboot --no-block {}", machine.name()))?;
    sleep(FAULT_TIME / 2);
    signal_first_instances(cluster.machine("m1")?, "CONT")?;
    wait_for("the machine to shut down", RECOVERY_TIMEOUT, || {
        (!machine.is_running())
            .then_some(())
            .ok_or("it runs".to_owned())
    })?;
    machine.boot()?;
    cluster.fleetctl("reboot --status").map(drop)
}

fn signal_first_instances(machine: &Machine, signal: &str) -> Result<()> {
    machine
        .read(["systemctl", "kill", "--signal", signal, "web@1", "old@1"])
        .map(drop)
}

fn deploy(cluster: &Cluster, version: u32, options: &str) -> Result<()> {
    write_sites(cluster, version, options)?;
    cluster.fleetctl("apply sites").map(drop)
}

fn write_sites(cluster: &Cluster, version: u32, options: &str) -> Result<()> {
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
             [X-Fleet]\nPort=http:{port}\n{option}\n{options}\n"
        );
        cluster.write_unit(&format!("sites/{site}@.service"), &unit)?;
    }
    Ok(())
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

/// Gives each of the machines one instance of each site.
fn spread_instances(cluster: &Cluster, machines: &[&str]) -> Result<()> {
    for (site, number, &machine) in ["web", "old"].into_iter().flat_map(|site| {
        (1..)
            .zip(machines)
            .map(move |(n, machine)| (site, n, machine))
    }) {
        let unit = format!("{site}@{number}.service");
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
