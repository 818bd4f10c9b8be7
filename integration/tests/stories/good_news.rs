//! Breaks things at random, reads the status, and tests each piece of good news in it, and each "would
//! stay down".
//!
//! Three machines run two applications on an etcd with authentication: a site, and a replicated database
//! with a worker and a job that use its directory. Each program is installed on two of the machines.
//! `STATUS_SEED=N` plays other rounds.

mod claims;
mod faults;

use anyhow::{Context, Result};
use integration::{Backing, Cluster, Etcd, wait_for};
use testkit::Rng;

use self::claims::{Claims, Outlook};
use self::faults::Fault;
use crate::etcd_rights;
use crate::eventually::TIMEOUT;
use crate::support::{run_story, shell};

/// A service with a program `/srv/NAME`.
struct Service {
    name: &'static str,
    /// The name of its set and of its user.
    application: &'static str,
    installed_on: [&'static str; 2],
    script: &'static str,
    options: &'static str,
}

const SITE: Service = Service {
    name: "site",
    application: "site",
    installed_on: ["m1", "m2"],
    script: "echo hello >/run/site/index.html; exec busybox httpd -f -p 8080 -h /run/site",
    options: "RuntimeDirectory=site\n[X-Fleet]\nPort=http:8080\nDomain=http://site.test",
};

const DATABASE: Service = Service {
    name: "db",
    application: "db",
    installed_on: ["m2", "m3"],
    script: "exec sleep infinity",
    options: "StateDirectory=db\nTimeoutStopSec=2\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=256M",
};

/// It uses the database's directory, and does not repeat `VolumeMode=`.
const WORKER: Service = Service {
    name: "worker",
    application: "db",
    installed_on: ["m2", "m3"],
    script: "exec sleep infinity",
    options: "StateDirectory=db\n[X-Fleet]\nMachineOf=db.service",
};

const JOB: &str = "[Service]\nType=oneshot\nWorkingDirectory=/var/lib/db\nExecStart=/bin/ls rows\n\
                   [X-Fleet]\nMachineOf=db.service\n";

/// The services that share a machine.
const APPLICATIONS: [&[&Service]; 2] = [&[&SITE], &[&DATABASE, &WORKER]];

impl Service {
    fn unit(&self) -> String {
        format!("{}.service", self.name)
    }

    fn install(&self, cluster: &Cluster) -> Result<()> {
        let Service {
            name,
            application,
            script,
            options,
            ..
        } = self;
        for machine in self.installed_on {
            cluster
                .machine(machine)?
                .write_file(format!("/srv/{name}"), format!("#!/bin/sh\n{script}\n"))?;
            shell(
                cluster,
                machine,
                &format!(
                    "chmod +x /srv/{name}; id {application} || useradd --system {application}"
                ),
            )?;
        }
        let text = format!(
            "[Service]\nType=exec\nExecStart=/srv/{name}\nUser={application}\n{options}\nUpdateSettleSec=1\n"
        );
        cluster.write_unit(&format!("{application}/{name}.service"), &text)
    }
}

fn set_up(cluster: &Cluster) -> Result<Etcd> {
    let etcd = etcd_rights::secure(
        cluster,
        cluster.lab.etcd().of_debian_13()?,
        &["--bcrypt-cost=4"],
    )?;
    etcd_rights::connect(cluster, &etcd.url())?;
    // a site without HTTPS orders no certificate
    cluster.fleetctl("cluster front enable --authority https://127.0.0.1:14999/dir")?;
    shell(cluster, "m1", "mkdir /mnt/shared/backups")?;
    cluster.fleetctl("volume target /mnt/shared/backups --save-key key")?;
    for service in APPLICATIONS.concat() {
        service.install(cluster)?;
    }
    cluster.write_unit("db/report.service", JOB)?;
    cluster.write_unit("db/report.timer", "[Timer]\nOnCalendar=yearly\n")?;
    cluster.fleetctl("apply site")?;
    cluster.fleetctl("--strict apply db")?;
    cluster.fleetctl("exec db sh -c 'echo first >/var/lib/db/rows'")?;
    // the tied units move together, and the job finds the data there
    let next = if cluster.wait_active("db.service")? == "m2" {
        "m3"
    } else {
        "m2"
    };
    cluster.fleetctl(&format!("--strict move worker {next}"))?;
    cluster.fleetctl("restart report")?;
    cluster.fleetctl("volume backup db")?;
    Ok(etcd)
}

/// Cuts the power of the application that would stay down, or else of the one with the index `choice`.
fn play_round(cluster: &Cluster, etcd: &Etcd, faults: &[Fault], choice: usize) -> Result<()> {
    let machines = APPLICATIONS
        .iter()
        .map(|services| cluster.wait_active(&services[0].unit()));
    let machines = machines.collect::<Result<Vec<_>>>()?;
    for fault in faults {
        fault.cause(cluster, etcd)?;
    }
    let claims = Claims::read(cluster)?;
    let stays_down =
        |service: &&Service| matches!(claims.outlook(service), Some(Outlook::StaysDown));
    let doomed = APPLICATIONS
        .iter()
        .position(|services| services.iter().any(stays_down));
    let choice = doomed.unwrap_or(choice);
    let (victims, machine) = (APPLICATIONS[choice], cluster.machine(&machines[choice])?);
    let outlooks = Vec::from_iter(
        victims
            .iter()
            .filter_map(|service| Some((*service, claims.outlook(service)?))),
    );
    let told = Vec::from_iter(
        outlooks
            .iter()
            .map(|(service, outlook)| (service.name, outlook)),
    );
    println!("{faults:?}, {told:?}: {claims:?}");
    claims
        .test(cluster)
        .with_context(|| format!("{claims:?}"))?;
    if !outlooks.is_empty() {
        machine.kill()?;
        for (service, outlook) in &outlooks {
            let tested = match outlook {
                Outlook::Survives => claims.test_failover(cluster, service, machine),
                Outlook::StaysDown => claims::test_outage(cluster, service, machine),
            };
            tested.with_context(|| format!("{} {outlook:?}: {claims:?}", service.name))?;
        }
        machine.boot()?;
    }
    for fault in faults {
        fault.repair(cluster, etcd)?;
    }
    for service in APPLICATIONS.concat() {
        // systemd does not try a failed service again by itself
        wait_for("a start", TIMEOUT, || {
            cluster.fleetctl(&format!("start {}", service.unit()))
        })?;
    }
    claims::wait_until_healthy(cluster)
}

fn play(cluster: &Cluster, seed: u64, rounds: usize) -> Result<()> {
    let seed = std::env::var("STATUS_SEED").map_or(Ok(seed), |text| text.parse())?;
    let (etcd, mut rng) = (set_up(cluster)?, Rng::new(seed));
    claims::wait_until_healthy(cluster)?;
    for round in 1..=rounds {
        let faults = Fault::one_or_two(&mut rng);
        play_round(cluster, &etcd, &faults, rng.below(APPLICATIONS.len()))
            .with_context(|| format!("round {round} of seed {seed}: {faults:?}"))?;
    }
    Ok(())
}

#[test]
fn is_true_in_three_rounds() -> Result<()> {
    run_story("good-news-e", 3, Backing::Etcd, |cluster| {
        play(cluster, 1, 3)
    })
}

mod long {
    use super::*;

    #[test]
    fn is_true_in_fifty_rounds() -> Result<()> {
        run_story("good-news-50-e", 3, Backing::Etcd, |cluster| {
            play(cluster, 2, 50)
        })
    }
}
