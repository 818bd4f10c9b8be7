//! An etcd with TLS, whose user may only read and write the prefix.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Etcd, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::external_etcd::{fill, revision};
use crate::support::{TTL, ensure_undisturbed, run_story, start_jobs, start_test_unit};

const PREFIX: &str = "/_coreos.com/fleet/";

/// Tokens expire after 4 s, even while they are used.
const OPTIONS: &[&str] = &[
    "--auth-token=jwt,priv-key=token.key,sign-method=HS256,ttl=4s",
    "--bcrypt-cost=4",
    "--quota-backend-bytes=8000000",
];

/// Replaces the client's certificate. After its next start, etcd refuses the previous one.
const CERTIFY: &str = r#"
    certify() {
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "$2" \
            -addext subjectAltName=IP:10.99.0.1 -addext basicConstraints=CA:FALSE \
            -keyout "$1.key" -out "$1.pem"
    }
    test -e root.pem || { certify root /CN=root; openssl rand -hex 32 >token.key; }
    certify client /O=fleet
    cat root.pem client.pem >clients.pem
"#;

fn renew_certificate(cluster: &Cluster) -> Result<()> {
    let folder = cluster.lab.folder();
    let output = Command::new("sh")
        .args(["-ec", CERTIFY])
        .current_dir(folder)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    for machine in cluster.lab.machines() {
        for name in ["root.pem", "client.pem", "client.key"] {
            machine.write_file(
                format!("/etc/fleet/{name}"),
                std::fs::read(folder.join(name))?,
            )?;
        }
    }
    Ok(())
}

/// Restarts the cluster's etcd with TLS and authentication.
pub(crate) fn secure(cluster: &Cluster, etcd: Etcd, options: &[&str]) -> Result<Etcd> {
    let etcd = etcd.with_tls(cluster.lab.folder().to_owned());
    renew_certificate(cluster)?;
    restart(&etcd, options)?;
    for name in ["root", "fleet"] {
        etcd.ctl(["user", "add", &format!("{name}:secret")])?;
        etcd.ctl(["role", "add", name])?;
        etcd.ctl(["user", "grant-role", name, name])?;
    }
    grant(&etcd, "readwrite")?;
    etcd.ctl(["auth", "enable"])?;
    Ok(etcd)
}

fn restart(etcd: &Etcd, options: &[&str]) -> Result<()> {
    etcd.kill()?;
    etcd.start_with(options)
}

pub(crate) fn grant(etcd: &Etcd, right: &str) -> Result<String> {
    etcd.ctl([
        "role",
        "grant-permission",
        "fleet",
        "--prefix",
        right,
        PREFIX,
    ])
}

pub(crate) fn connect(cluster: &Cluster, url: &str) -> Result<()> {
    let script = format!(
        "cd /etc/fleet; sed -i /^etcd_servers=/d fleet.conf
        printf 'etcd_%s\\n' servers={url} username=fleet password=secret cafile=$PWD/root.pem \
            certfile=$PWD/client.pem keyfile=$PWD/client.key >>fleet.conf
        timeout 60 systemctl restart fleet"
    );
    for machine in cluster.lab.machines() {
        machine.read(["sh", "-ec", &script])?;
    }
    cluster.ensure_certificates()
}

fn readiness(cluster: &Cluster) -> Result<String> {
    cluster.machine("m1")?.read([
        "curl",
        "-s",
        "--unix-socket",
        "/run/fleet.sock",
        "http://fleet/readyz",
    ])
}

/// The first answers must have the error.
fn ensure_not_writable(cluster: &Cluster, error: &str) -> Result<()> {
    let (status, ready) = (cluster.fleetctl("cluster status")?, readiness(cluster)?);
    ensure!(
        status.contains("not writable") && status.contains(error) && ready.contains(error),
        "{status}\n{ready}"
    );
    Ok(())
}

fn ensure_schedules(cluster: &Cluster, unit: &str) -> Result<()> {
    wait_for_output(cluster, "cluster status", "writable; any machine may fail")?;
    wait_for_text(&["<ok>"], || {
        Ok(format!("<{}>", readiness(cluster)?.trim()))
    })?;
    start_test_unit(cluster, unit).map(drop)
}

fn survives_faults(cluster: &Cluster, etcd: &Etcd) -> Result<()> {
    let before = start_jobs(cluster, 1)?;
    restart(etcd, OPTIONS)?;
    ensure_schedules(cluster, "restarted.service")?;

    grant(etcd, "read")?;
    ensure_not_writable(cluster, "permission denied")?;
    grant(etcd, "readwrite")?;
    ensure_schedules(cluster, "granted.service")?;

    fill(etcd)?;
    ensure_not_writable(cluster, "database space exceeded")?;
    let machine = cluster.machine("m1")?;
    machine.read(["systemctl", "restart", "--no-block", "fleet"])?;
    wait_for_text(&["remedy=\"compact the history"], || {
        machine.journal("fleet.service")
    })?;
    etcd.ctl(["compact", "--physical", &revision(etcd)?])?;
    etcd.ctl(["defrag"])?;
    etcd.ctl(["alarm", "disarm"])?;
    ensure_schedules(cluster, "cleaned.service")?;
    ensure_undisturbed(cluster, &before)
}

fn directly(cluster: &Cluster, etcd: Etcd) -> Result<()> {
    let etcd = secure(cluster, etcd, OPTIONS)?;
    connect(cluster, &etcd.url())?;
    renew_certificate(cluster)?;
    survives_faults(cluster, &etcd)
}

/// Waits until no renewal has failed for the time of several leases and tokens.
///
/// The first renewals after a restart may fail: two tasks renew the lease while one hands it to the
/// other, and the proxy can delay its answer to the second by a third of the lease.
fn wait_for_steady_renewals(machine: &Machine) -> Result<()> {
    let (mut failures, mut steady_since) = (0, Instant::now());
    wait_for("steady renewals", TIMEOUT, || {
        let journal = machine
            .journal("fleet.service")
            .map_err(|error| format!("{error:#}"))?;
        let count = journal.matches("cannot renew").count();
        if count != failures {
            (failures, steady_since) = (count, Instant::now());
        }
        if steady_since.elapsed() < TTL * 3 {
            return Err(format!("{failures} renewals have failed"));
        }
        Ok(())
    })
}

fn through_proxy(cluster: &Cluster, etcd: Etcd) -> Result<()> {
    let etcd = secure(cluster, etcd, OPTIONS)?;
    connect(cluster, &etcd.start_proxy()?)?;
    wait_for_steady_renewals(cluster.machine("m1")?)?;
    survives_faults(cluster, &etcd)
}

#[test]
fn etcd_3_5_works_through_renewals_and_its_refusals_are_shown() -> Result<()> {
    run_story("rights-5-e", 1, Backing::Etcd, |cluster| {
        directly(cluster, cluster.lab.etcd().of_debian_13()?)
    })
}

mod long {
    use super::*;

    #[test]
    fn etcd_3_4_works_through_renewals_and_its_refusals_are_shown() -> Result<()> {
        run_story("rights-4-e", 1, Backing::Etcd, |cluster| {
            directly(cluster, cluster.lab.etcd())
        })
    }

    #[test]
    fn etcd_3_4_works_through_its_proxy() -> Result<()> {
        run_story("proxy-4-e", 2, Backing::Etcd, |cluster| {
            through_proxy(cluster, cluster.lab.etcd())
        })
    }

    #[test]
    fn etcd_3_5_works_through_its_proxy() -> Result<()> {
        run_story("proxy-5-e", 2, Backing::Etcd, |cluster| {
            through_proxy(cluster, cluster.lab.etcd().of_debian_13()?)
        })
    }
}
