//! The front with Debian's Caddy, and updates that start before they stop. Pebble is the authority.

mod caddy_versions;
mod harm;
mod procfile;
mod releases;
mod routing;
mod visitors;

use std::net::IpAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Lab, Machine};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, run_story, stderr_of};

/// Runs the authority at `$1`, with a name server that has the address `$2` for `example.com`. `root.pem` is
/// the root of the certificates that it issues.
const AUTHORITY: &str = r#"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
    -addext subjectAltName=IP:$1 -addext basicConstraints=CA:FALSE -keyout pebble.key -out pebble.pem
echo '{"pebble": {"listenAddress": "'$1':14000", "httpPort": 80, "tlsPort": 443,
    "managementListenAddress": "'$1':15000", "certificate": "pebble.pem",
    "privateKey": "pebble.key"}}' >pebble.json
dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --bind-interfaces \
    --listen-address=127.0.0.1 --local=/com/org/ --address=/example.com/$2
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:53 >pebble.log 2>&1 &
curl --silent --show-error --fail --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused \
    --cacert pebble.pem --output root.pem https://$1:15000/roots/0
"#;

pub(crate) const SERVER: &str = include_str!("front/server.py");
pub(crate) const SHOP: &str = "https://shop.example.com";

/// A unit for [`SERVER`]. The version `bad` never becomes ready.
pub(crate) fn application(version: &str, domains: &str) -> String {
    let patience = if version == "bad" { 1 } else { 90 };
    format!(
        "[Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/server.py {version}\nStandardError=null\n\
         [X-Fleet]\nFiles=server.py\nPort=http:auto\nDomain={domains}\nUpdateOrder=start-first\n\
         HealthCheck=http://localhost:${{PORT_HTTP}}/\nHealthCheckStartSec={patience}\nUpdateSettleSec=0\n"
    )
}

/// Runs a command in the lab's network, in the directory that the machines have at `/mnt/shared`.
fn read(lab: &Lab, command: &mut Command) -> Result<String> {
    let output = command
        .current_dir(lab.machines()[0].shared_storage())
        .output()?;
    ensure!(output.status.success(), "{}", stderr_of(&output));
    Ok(String::from_utf8(output.stdout)?)
}

/// Starts the authority, which ends with the lab. Its challenges go to one machine.
pub(crate) fn start_authority(lab: &Lab, address: &str, front: &Machine) -> Result<()> {
    read(
        lab,
        lab.command("sh").args([
            "-euc",
            AUTHORITY,
            "sh",
            address,
            &front.address().to_string(),
        ]),
    )
    .map(drop)
}

pub(crate) fn enable(cluster: &Cluster) -> Result<()> {
    start_authority(
        &cluster.lab,
        "10.99.0.1",
        cluster.lab.machines().last().unwrap(),
    )?;
    cluster.fleetctl("cluster front enable --authority https://10.99.0.1:14000/dir --authority-ca /mnt/shared/pebble.pem").map(drop)
}

/// Runs curl against one machine. It follows redirects, and verifies the certificates.
pub(crate) fn get(lab: &Lab, front: &Machine, arguments: &str) -> Result<String> {
    get_at(lab, front.address(), arguments)
}

/// Like [`get`], for the machine with an address.
pub(crate) fn get_at(lab: &Lab, address: IpAddr, arguments: &str) -> Result<String> {
    let line = format!(
        "-sSfL --noproxy * --max-time 60 --cacert root.pem --connect-to ::{address}: {arguments}"
    );
    read(lab, lab.command("curl").args(line.split(' ')))
}

pub(crate) fn issued_certificates(lab: &Lab) -> Result<usize> {
    Ok(
        fs::read_to_string(lab.machines()[0].shared_storage().join("pebble.log"))?
            .matches("Issued certificate")
            .count(),
    )
}

/// Checks that the shop answers during a change. Caddy cannot repeat these requests, and some are slow.
pub(crate) fn loses_no_request(lab: &Lab, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let clients = [
            "--rate 20/s --fail-early https://shop.example.com/[1-20]",
            "-H Sleep:5 https://shop.example.com",
        ]
        .map(|requests| {
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    get(lab, &lab.machines()[0], &format!("--data order {requests}"))
                        .with_context(|| {
                            lab.machines()[0].journal("fleet:front").unwrap_or_default()
                        })?;
                }
                Ok(())
            })
        });
        let changed = change();
        is_done.store(true, Ordering::Relaxed);
        changed.and(
            clients
                .into_iter()
                .try_for_each(|it| it.join().map_err(|_| anyhow!("a client has panicked"))?),
        )
    })
}

fn deploy(cluster: &Cluster, version: &str) -> Result<String> {
    cluster.write_unit("shop/server.py", SERVER)?;
    cluster.write_unit(
        "shop/web.service",
        &application(version, "shop.example.com"),
    )?;
    cluster.fleetctl("apply shop")
}

#[test]
fn one_unit_on_one_machine_is_served_with_https_and_updated_without_a_gap() -> Result<()> {
    run_story("front", 1, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        let said = deploy(cluster, "v1")?;
        ensure!(said.contains("Serving https://shop.example.com"), "{said}");
        let get = |line| get(&cluster.lab, cluster.machine("m1")?, line);
        wait_for_text(&["v1 /a?b 10.99.0.1 0"], || {
            get("-H X-Forwarded-For:192.0.2.1 http://shop.example.com/a?b")
        })?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply --namespace staging --allow-shared shop")?,
            "belongs to the set shop",
        )?;
        loses_no_request(&cluster.lab, || {
            ensure!(deploy(cluster, "bad").is_err());
            deploy(cluster, "v2").map(drop)
        })?;
        ensure!(get(SHOP)?.starts_with("v2"));
        ensure!(!cluster.fleetctl("list-unit-files")?.contains("stand-in"));
        wait_for_output(
            cluster,
            "why web",
            "1 of 1 units ready; certificate: expires in",
        )
    })
}

/// A filter resets the first challenge, as the reload of Caddy for a new domain sometimes does. The
/// authority is wrong until the real reload is over, so that this cannot reset the second challenge.
#[test]
fn a_reset_challenge_is_repeated_and_a_closed_port_is_reported() -> Result<()> {
    const FILTER: &str = "add table inet own; add chain inet own in { type filter hook input priority 0; }; \
                          add rule inet own in ip saddr 10.99.0.1 tcp dport 80";
    const FIRST_REQUEST: &str = "tcp flags & psh == psh limit rate 1/day burst 1 packets";
    run_story("front-reset", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let reset = |which| m1.read(["nft", &format!("{FILTER} {which} reject with tcp reset")]);
        cluster.fleetctl("cluster front enable --authority https://10.99.0.1:1/dir")?;
        deploy(cluster, "v1")?;
        reset(FIRST_REQUEST)?;
        enable(cluster)?;
        wait_for_text(&["connection reset by peer"], || m1.journal("fleet"))?;
        let said = deploy(cluster, "v1")?;
        ensure!(said.contains("Serving https://shop.example.com"), "{said}");
        routing::expect(cluster, "m1", SHOP, "v1")?;

        reset("")?;
        cluster.write_unit("closed.service", &application("v1", "closed.example.com"))?;
        cluster.write_unit("server.py", SERVER)?;
        cluster.fleetctl("start closed.service")?;
        wait_for_output(cluster, "cluster status", "open port 80")
    })
}

fn planned_changes_cost_no_request() -> Result<()> {
    run_story("front-changes", 3, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        deploy(cluster, "v1")?;
        loses_no_request(&cluster.lab, || {
            deploy(cluster, "v2")?;
            for command in [
                "undo --set shop",
                "restart web",
                "move web m2",
                "move web m3",
                "drain m3",
            ] {
                cluster.fleetctl(command)?;
            }
            cluster.write_unit("renamed/server.py", SERVER)?;
            cluster.write_unit(
                "renamed/site.service",
                &application("v1", "shop.example.com"),
            )?;
            cluster.fleetctl("apply --prune --set shop renamed")?;
            cluster
                .machine("m1")?
                .read(["systemctl", "restart", "fleet"])?;
            // the backup has the unit on a machine that it has left
            for command in [
                "cluster backup saved",
                "uncordon m3",
                "move site m3",
                "cluster restore --yes saved",
            ] {
                cluster.fleetctl(command)?;
            }
            wait_for_text(&["inactive"], || {
                cluster
                    .machine("m3")?
                    .property("site.service", "ActiveState")
            })
            .map(drop)
        })
    })
}

fn sites_have_paths_and_their_own_directives_and_certificates() -> Result<()> {
    const OWN: &str = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=own -days 90 \
        -addext subjectAltName=DNS:own.example.org,DNS:www.example.com -keyout own.key -out own.pem; truncate -s 50M upload";
    const ECHO: &str = r"exec 3<>/dev/tcp/10.99.0.11/80
        printf 'GET / HTTP/1.1\r\nHost: plain.example.org\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n' >&3
        while read -r line && [ ${#line} -gt 1 ]; do :; done <&3; echo ping >&3; head -1 <&3";
    run_story("front-sites", 2, Backing::EmbeddedStore, |cluster| {
        let (lab, m1) = (&cluster.lab, cluster.machine("m1")?);
        enable(cluster)?;
        cluster.write_unit(
            "shop/api.service",
            &application(
                "api",
                "shop.example.com/api own.example.org http://plain.example.org",
            ),
        )?;
        deploy(cluster, "v1")?;
        read(lab, lab.command("sh").args(["-ec", OWN]))?;
        let expect = |line: &str, text| {
            wait_for_text(&[text], || {
                get(lab, m1, line).or_else(|it| Ok(it.to_string()))
            })
            .map(drop)
        };
        expect("https://shop.example.com/api/x", "api /api/x")?;
        expect("https://shop.example.com/apiary", "v1 /apiary")?;
        expect(
            "--data-binary @upload https://shop.example.com",
            " 52428800",
        )?;
        expect("http://other.example.com", "404")?;
        ensure!(read(lab, lab.command("bash").args(["-ec", ECHO]))? == "ping\n");

        wait_for_output(
            cluster,
            "cluster status",
            "https://own.example.org: no certificate was issued",
        )?;
        let own = |host| {
            cluster.try_fleetctl(&format!(
                "cluster front set {host} --certificate /mnt/shared/own.pem /mnt/shared/own.key"
            ))
        };
        ensure_failed_with(&own("shop.example.com")?, "not valid for name")?;
        ensure!(own("own.example.org")?.status.success());
        expect("--cacert own.pem https://own.example.org", "api /")?;

        let direct = |host, text| {
            cluster.write_unit("directives", text)?;
            cluster.try_fleetctl(&format!("cluster front set {host} --directives directives"))
        };
        ensure_failed_with(
            &direct("shop.example.com", "encode gzip\nrespnod 403")?,
            "directives:2",
        )?;
        ensure!(
            !direct("shop.example.com", "}\nown.example.org {\nrespond 403")?
                .status
                .success()
        );
        // an error that has no page must not reach the unit
        direct(
            "shop.example.com",
            "error /admin* 403\nhandle_errors {\nrespond /other down\n}",
        )?;
        direct("www.example.com", "redir https://shop.example.com{uri}")?;
        expect("https://www.example.com/admin", "403")?;

        for command in [
            "backup saved",
            "front disable --yes",
            "restore --yes saved",
            "front enable",
        ] {
            cluster.fleetctl(&format!("cluster {command}"))?;
        }
        expect("https://www.example.com/", "v1 /")?;
        ensure!(issued_certificates(lab)? == 2);
        Ok(())
    })
}

fn a_new_ca_brings_a_new_account_and_new_keys() -> Result<()> {
    run_story("front-leak", 1, Backing::EmbeddedStore, |cluster| {
        let (lab, m1) = (&cluster.lab, cluster.machine("m1")?);
        let wait_for_certificate = |count: usize| {
            let issued = || Ok(format!("<{}>", issued_certificates(lab)?));
            wait_for_text(&[&format!("<{count}>")], issued)?;
            routing::expect(cluster, "m1", SHOP, "v1")
        };
        let proof = || {
            get(
                lab,
                m1,
                "http://shop.example.com/.well-known/acme-challenge/any",
            )
        };
        enable(cluster)?;
        deploy(cluster, "v1")?;
        cluster.fleetctl("cluster backup saved")?;
        let leaked = proof()?;
        let said = cluster.fleetctl("cluster replace-ca --yes")?;
        ensure!(said.contains("new ACME account"), "{said}");
        wait_for_certificate(2)?;
        let second = proof()?;
        ensure!(second != leaked);
        let closed = "previous account at the certificate authority is closed";
        wait_for_text(&[closed], || m1.journal("fleet"))?;

        // the backup has the account that was closed
        cluster.fleetctl("cluster restore --yes saved")?;
        cluster.fleetctl("cluster front renew shop.example.com")?;
        wait_for_output(cluster, "cluster status", "the account is closed")?;
        let is_third = || proof().map(|proof| (proof != leaked && proof != second).to_string());
        wait_for_text(&["true"], is_third)?;
        cluster.fleetctl("cluster front renew shop.example.com")?;
        wait_for_certificate(3).map(drop)
    })
}

mod long {
    crate::support::tests! {
        a_new_ca_brings_a_new_account_and_new_keys,
        planned_changes_cost_no_request,
        sites_have_paths_and_their_own_directives_and_certificates,
    }
}
