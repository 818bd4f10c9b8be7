//! `unitfiles/examples/https` with Debian's Caddy, as `docs/guides/https.md` describes. `pebble` is
//! the certificate authority.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{
    copy_unit_files, edit, ensure_failed_with, run_story, stderr_of, wait_until_moved,
};

const FRONT: &str = "https.service";
const ADDRESS: &str = "10.99.200.80";
const APPLY: &str =
    "apply --var address=10.99.200.80/16 --var email=ops@example.com examples/https";
const LETS_ENCRYPT: &str = "acme_ca https://acme-v02.api.letsencrypt.org/directory";

/// Runs the certificate authority, with a name server that has the front's address for all sites.
/// `root.pem` is the root of the certificates that it issues.
const AUTHORITY: &str = r#"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
        -addext subjectAltName=IP:10.99.0.1 -keyout pebble.key -out pebble.pem
    echo '{"pebble": {"listenAddress": "10.99.0.1:14000", "httpPort": 80, "tlsPort": 443,
        "managementListenAddress": "10.99.0.1:15000",
        "certificate": "pebble.pem", "privateKey": "pebble.key"}}' >pebble.json
    dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --bind-interfaces \
        --listen-address=10.99.0.1 --local=/example.com/ --address=/example.com/$1
    PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -dnsserver 10.99.0.1:53 >pebble.log 2>&1 &
    curl --silent --show-error --fail --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused \
        --cacert pebble.pem --output root.pem https://10.99.0.1:15000/roots/0
"#;

/// A web server whose page has the name of its unit.
fn application(port: &str) -> String {
    format!(
        "[Service]\nRuntimeDirectory=%N\nExecStartPre=/bin/sh -c 'echo %N >%t/%N/index.html'\n\
        ExecStart=/usr/bin/busybox httpd -f -p {port} -h %t/%N\n\
        [X-Fleet]\nPort=http:{port}\nHealthCheck=http://localhost:{port}/\nUpdateSettleSec=1\n"
    )
}

/// A command in the lab's network. It runs in the directory that the machines have at `/mnt/shared`.
fn command(cluster: &Cluster, program: &str) -> Command {
    let mut command = cluster.lab.command(program);
    command.current_dir(cluster.lab.machines()[0].shared_storage());
    command
}

/// Requests a page on a new connection, follows redirects, and verifies the certificates.
fn get(cluster: &Cluster, url: &str) -> Result<String> {
    let output = command(cluster, "curl")
        .args(["--silent", "--show-error", "--fail", "--location"])
        .args(["--noproxy", "*", "--max-time", "20", "--cacert", "root.pem"])
        .args(["--connect-to", &format!("::{ADDRESS}:"), url])
        .output()?;
    ensure!(output.status.success(), "{url}: {}", stderr_of(&output));
    Ok(String::from_utf8(output.stdout)?)
}

/// Checks that the shop answers every request during a change.
fn loses_no_request(cluster: &Cluster, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                ensure!(get(cluster, "https://shop.example.com")?.starts_with("web@"));
            }
            Ok(())
        });
        let changed = change();
        is_done.store(true, Ordering::Relaxed);
        changed.and(
            client
                .join()
                .map_err(|_| anyhow!("the client has panicked"))?,
        )
    })
}

fn issued_certificates(cluster: &Cluster) -> Result<usize> {
    let log = cluster.lab.machines()[0]
        .shared_storage()
        .join("pebble.log");
    Ok(fs::read_to_string(log)?
        .matches("Issued certificate")
        .count())
}

/// Starts the certificate authority for a front's address, and copies the example with it in the Caddyfile.
pub(crate) fn prepare_example(cluster: &Cluster, address: &str) -> Result<()> {
    // its programs end with the lab
    let mut authority = command(cluster, "sh");
    let started = authority
        .args(["-euc", AUTHORITY, "sh", address])
        .output()?;
    ensure!(started.status.success(), "{}", stderr_of(&started));
    copy_unit_files(cluster, "examples/https")?;
    let pebble = "acme_ca https://10.99.0.1:14000/dir\n\tacme_ca_root /mnt/shared/pebble.pem";
    edit(cluster, "examples/https/Caddyfile", LETS_ENCRYPT, pebble)
}

fn deploy(cluster: &Cluster) -> Result<()> {
    prepare_example(cluster, ADDRESS)?;
    cluster.write_unit("web@.service", &application("808%i"))?;
    cluster.fleetctl("start web@1 web@2")?;
    cluster.fleetctl(APPLY).map(drop)
}

fn caddy_serves_several_applications_through_changes_and_a_power_cut() -> Result<()> {
    run_story("https-s", 3, Backing::EmbeddedStore, |cluster| {
        deploy(cluster)?;
        for instance in ["web@1", "web@2"] {
            wait_for_text(&[instance], || get(cluster, "http://www.shop.example.com"))?;
        }
        cluster.fleetctl("restart certificates")?;
        let home = cluster.machine(&cluster.wait_active(FRONT)?)?;
        let process = home.main_pid(FRONT)?;

        loses_no_request(cluster, || {
            cluster.start("blog.service", &application("8090"))?;
            let site = "examples/https/sites/blog";
            cluster.write_unit(site, "blog.example.com {\n\timport service blog\n}\n")?;
            cluster.fleetctl(APPLY)?;
            wait_for_text(&["blog"], || get(cluster, "https://blog.example.com"))?;

            edit(cluster, site, "import", "improt")?;
            let refused = cluster.try_fleetctl(APPLY)?;
            ensure_failed_with(&refused, "unrecognized directive: improt")?;
            cluster.fleetctl("restart 'web@*'").map(drop)
        })?;
        ensure!(home.main_pid(FRONT)? == process);

        let next = if home.name() == "m3" { "m2" } else { "m3" };
        cluster.fleetctl(&format!("move https {next}"))?;
        wait_for_text(&["blog"], || get(cluster, "https://blog.example.com"))?;

        cluster.wait_for_replicas("https")?;
        cluster.machine(next)?.kill()?;
        wait_until_moved(cluster, FRONT, next)?;
        wait_for_text(&["web@"], || get(cluster, "https://shop.example.com"))?;
        wait_for_text(&["blog"], || get(cluster, "https://blog.example.com"))?;
        let issued = issued_certificates(cluster)?;
        ensure!(issued == 3, "{issued} certificates for three host names");
        Ok(())
    })
}

/// The server keeps connections open, which the one of busybox does not.
fn caddy_leaves_a_machine_without_power_at_once() -> Result<()> {
    const SERVER: &str = "[Service]\nExecStart=/usr/bin/python3 -m http.server --protocol HTTP/1.1 8080\n\
        [X-Fleet]\nGlobal=true\nPort=http:8080\nHealthCheck=http://localhost:8080/\n";
    run_story("https-cut-s", 3, Backing::EmbeddedStore, |cluster| {
        prepare_example(cluster, ADDRESS)?;
        cluster.write_unit("web.service", SERVER)?;
        cluster.fleetctl("start web")?;
        cluster.fleetctl(APPLY)?;
        wait_for_output(cluster, "resolve web", "3 of 3 ready")?;
        let shop = || get(cluster, "https://shop.example.com");
        wait_for_text(&["Directory listing"], shop)?;
        let ask_every_instance = || (0..12).try_for_each(|_| shop().map(drop));
        ask_every_instance()?;

        let front = cluster.wait_active(FRONT)?;
        // the front gives its address up if the store has no leader for long
        let leader = crate::leader_changes::leader(cluster)?;
        let mut machines = cluster.lab.machines().iter();
        let other = machines.find(|it| it.name() != front && it.name() != leader.name());
        other.context("no third machine")?.kill()?;
        ask_every_instance()
    })
}

mod long {
    crate::support::tests! {
        caddy_leaves_a_machine_without_power_at_once,
        caddy_serves_several_applications_through_changes_and_a_power_cut,
    }
}
