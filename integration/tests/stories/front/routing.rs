//! The front answers rightly or not at all, and passes requests on as units and settings ask.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::{SERVER, application, enable, get};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, run_story, shell};

/// What curl prints for a closed port.
const REFUSED: &str = "curl: (7)";

/// Applies a site that answers with its name, its machine and the protocol.
fn deploy(cluster: &Cluster, name: &str, options: &str) -> Result<()> {
    cluster.write_unit(
        &format!("{name}/Caddyfile"),
        &format!(
            "{{\nadmin off\nservers {{\nprotocols h1 h2 h2c\n}}\n}}\n\
         :{{$PORT_HTTP}}\nrespond \"{name}@{{system.hostname}} {{http.request.proto}};\"\n"
        ),
    )?;
    cluster.write_unit(&format!("{name}/{name}.service"), &format!(
        "[Service]\nType=notify\nExecStart=/usr/bin/caddy run --config /opt/fleet/%N/Caddyfile\n\
         [X-Fleet]\nFiles=Caddyfile\nPort=http:auto\nDomain=http://{name}.test\n{options}\n"))?;
    cluster.fleetctl(&format!("apply {name}")).map(drop)
}

/// Waits for a text in the answer of a front, or in curl's complaint.
pub(super) fn expect(
    cluster: &Cluster,
    machine: &str,
    request: &str,
    text: &str,
) -> Result<String> {
    wait_for_text(&[text], || {
        get(&cluster.lab, cluster.machine(machine)?, request).or_else(|error| Ok(error.to_string()))
    })
}

/// Sends requests for longer than a route lasts. All of them must succeed.
fn outlast_the_routes(cluster: &Cluster, machine: &str, url: &str) -> Result<String> {
    let requests = format!("--fail-early --rate 2/s {url}/[1-40]");
    get(&cluster.lab, cluster.machine(machine)?, &requests)
}

fn wait_until_keys_are_gone(cluster: &Cluster, machine: &str) -> Result<()> {
    let script =
        "test ! -e /var/lib/fleet/front-sites.json -a ! -e /run/fleet/front.json && echo gone";
    wait_for_text(&["gone"], || shell(cluster, machine, script)).map(drop)
}

#[test]
fn the_front_serves_without_its_fleetd_and_without_a_quorum() -> Result<()> {
    run_story("front-closes", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        enable(cluster)?;
        deploy(cluster, "site", "Global=yes\nResolveNames=no")?;
        expect(cluster, "m2", "http://site.test", "site@m2")?;
        // two sites share a proxy of Caddy, but not its instances
        deploy(cluster, "other", "Global=yes\nResolveNames=no")?;
        expect(cluster, "m2", "http://other.test", "other@m2")?;
        let both = get(&cluster.lab, m2, "http://site.test http://other.test")?;
        ensure!(
            both.contains("site@m2") && both.contains("other@m2"),
            "{both}"
        );
        // Caddy's queries do not make the machine follow all records for the zone
        m2.read(["test", "!", "-e", "/run/fleet/names/zone.json"])?;
        // m1 has the only vote
        m1.freeze("fleetd")?;
        outlast_the_routes(cluster, "m1", "http://site.test")?;
        m2.read(["systemctl", "stop", "fleet:front"])?;
        expect(cluster, "m2", "--data order http://site.test", "site@m2")?;
        m1.thaw("fleetd")?;
        expect(cluster, "m1", "http://site.test", "site@m1")?;
        m2.read(["systemctl", "stop", "fleet.socket", "fleet"])?;
        expect(cluster, "m2", "http://site.test", REFUSED)?;
        wait_until_keys_are_gone(cluster, "m2")
    })
}

#[test]
fn a_typo_on_all_machines_closes_no_front_while_a_unit_has_its_port() -> Result<()> {
    run_story("front-typo", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        let place = format!("MachineID={}", cluster.machine("m1")?.id());
        deploy(cluster, "site", &place)?;
        expect(cluster, "m2", "http://site.test", "site@m1")?;
        let port = cluster.fleetctl("list-endpoints site --no-legend --fields=endpoint")?;
        let port = port.trim().rsplit(':').next().unwrap_or_default();
        for machine in ["m1", "m2"] {
            let typo =
                "echo agent_ttl=15sek >>/etc/fleet/fleet.conf; systemctl restart --no-block fleet";
            shell(cluster, machine, typo)?;
        }
        outlast_the_routes(cluster, "m2", "http://site.test")?;
        expect(cluster, "m1", "http://site.test", "site@m1")?;
        // a failed handshake sends fleetctl to the next member
        let any_member = "--insecure https://member.fleet.internal:7443";
        expect(cluster, "m1", any_member, "curl: (35)")?;
        let stranger =
            format!("systemctl stop site; systemd-run caddy respond --listen :{port} stranger");
        shell(cluster, "m1", &stranger)?;
        for machine in ["m1", "m2"] {
            expect(cluster, machine, "http://site.test", REFUSED)?;
        }
        Ok(())
    })
}

fn a_front_that_shuts_down_answers_or_refuses() -> Result<()> {
    run_story("front-down", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        enable(cluster)?;
        deploy(cluster, "site", &format!("MachineID={}", m1.id()))?;
        // a slow stop keeps fleetd, and so the front, running after the shutdown has begun
        let slow = format!(
            "[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep 3\n[X-Fleet]\nMachineID={}\n",
            m2.id()
        );
        cluster.start("slow.service", &slow)?;
        expect(cluster, "m2", "http://site.test", "site@m1")?;
        m2.read(["systemctl", "start", "--no-block", "poweroff.target"])?;
        let visits = "--fail-early --max-time 10 --rate 10/s http://site.test/[1-9999]";
        let end = get(&cluster.lab, m2, visits)
            .err()
            .map(|error| error.to_string());
        ensure!(
            end.as_ref()
                .is_some_and(|end| !end.contains("returned error")),
            "{end:?}"
        );
        Ok(())
    })
}

fn a_front_boots_without_a_quorum_and_ends_with_its_membership() -> Result<()> {
    run_story("front-alone", 3, Backing::EmbeddedStore, |cluster| {
        let [m1, m2, m3] = cluster.lab.machines() else {
            unreachable!()
        };
        enable(cluster)?;
        deploy(cluster, "site", "Global=yes\nDomainBalance=spread")?;
        cluster.wait_for_votes()?;
        m2.cut()?;
        m3.kill()?;
        let only_m1 = "site@m1 HTTP/1.1;".repeat(12);
        let orders = "--fail-early --data order http://site.test/[1-12]";
        expect(cluster, "m1", orders, &only_m1)?;
        wait_for_text(&["site@m2"], || {
            shell(
                cluster,
                "m2",
                "curl -s --noproxy '*' -H Host:site.test localhost",
            )
        })?;
        m1.kill()?;
        m1.boot()?;
        expect(cluster, "m1", orders, &only_m1)?;
        m2.heal()?;
        m3.boot()?;
        cluster.wait_for_members(3)?;
        expect(cluster, "m3", "http://site.test", "site@")?;
        cluster.fleetctl("cluster remove --force m3")?;
        expect(cluster, "m3", "http://site.test", REFUSED)?;
        wait_until_keys_are_gone(cluster, "m3")?;
        let copies = "find /var/lib/fleet -name '*.backup' -o -name '*.redb' | wc -l";
        ensure!(shell(cluster, "m1", copies)? != "0");
        wait_for_text(&["none"], || {
            shell(cluster, "m3", &format!("test $({copies}) = 0 && echo none"))
        })?;
        let status = || m3.read(["fleetctl", "cluster", "status"]);
        wait_for_text(&["This machine was removed from the cluster"], status)?;
        let token = cluster.fleetctl("cluster token")?;
        shell(cluster, "m3", token.lines().last().unwrap_or_default())?;
        cluster.wait_for_votes()
    })
}

fn units_choose_how_they_get_requests() -> Result<()> {
    run_story("front-options", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        deploy(cluster, "sticky", "Global=yes\nDomainBalance=sticky")?;
        deploy(cluster, "grpc", "DomainProtocol=grpc")?;
        expect(
            cluster,
            "m1",
            "--http2-prior-knowledge http://grpc.test",
            "HTTP/2",
        )?;
        let mut answers = String::new();
        for front in ["m1", "m2"] {
            for instance in ["@m1", "@m2"] {
                expect(cluster, front, "http://sticky.test", instance)?;
            }
            answers += &expect(
                cluster,
                front,
                "-b jar -c jar http://sticky.test/[1-10]",
                "sticky@",
            )?;
        }
        ensure!(
            BTreeSet::from_iter(answers.split_terminator(';')).len() == 1,
            "{answers}"
        );

        // this server stops only after its last request
        cluster.write_unit("events/server.py", SERVER)?;
        cluster.write_unit(
            "events/events.service",
            &(application("v1", "http://events.test") + "[Service]\nTimeoutStopSec=infinity\n"),
        )?;
        cluster.fleetctl("apply events")?;
        shell(
            cluster,
            "m1",
            "systemd-run curl -No /run/events -H Host:events.test -H Accept:text/event-stream localhost",
        )?;
        wait_for_text(&["open"], || shell(cluster, "m1", "cat /run/events"))?;
        cluster.fleetctl("restart events").map(drop)
    })
}

fn sites_work_behind_a_balancer_and_beside_a_refused_site() -> Result<()> {
    run_story("front-behind", 1, Backing::EmbeddedStore, |cluster| {
        let direct = |host, text| {
            cluster.write_unit("directives", text)?;
            cluster.fleetctl(&format!("cluster front set {host} --directives directives"))
        };
        enable(cluster)?;
        deploy(cluster, "site", "Domain=shop.example.com")?;
        cluster.start(
            "login.service",
            "[Service]\nExecStart=/usr/bin/caddy respond --listen :8704 --status 401\n",
        )?;
        direct(
            "site.test",
            "forward_auth /admin login.fleet.internal:8704 {\nuri /\n}",
        )?;
        expect(cluster, "m1", "http://site.test/admin", "401")?;

        shell(
            cluster,
            "m1",
            "install -m644 /mnt/shared/root.pem /etc/other.pem",
        )?;
        direct(
            "other.example.com",
            "reverse_proxy localhost:1 {\ntransport http {\ntls_trusted_ca_certs /etc/other.pem\n}\n}",
        )?;
        shell(
            cluster,
            "m1",
            "rm /etc/other.pem; systemctl stop fleet:front",
        )?;
        wait_for_output(
            cluster,
            "cluster front",
            "other.example.com: a Caddy refuses",
        )?;
        expect(cluster, "m1", "https://other.example.com", "503")?;
        expect(cluster, "m1", "https://shop.example.com", "site@m1")?;
        shell(
            cluster,
            "m1",
            "install -m644 /mnt/shared/root.pem /etc/other.pem",
        )?;
        // the directive is in force again, and nothing listens on its port
        expect(cluster, "m1", "https://other.example.com", "502")?;
        expect(cluster, "m1", "--head http://10.99.0.11/healthz", "200 OK")?;

        ensure_failed_with(
            &cluster.try_fleetctl("cluster front enable --http-port 443")?,
            "two different ports",
        )?;
        let forwarded = "--max-redirs 0 -H X-Forwarded-Proto:https http://shop.example.com:8080";
        cluster.fleetctl("cluster front enable --http-port 8080 --trusted-proxies 192.0.2.0/24")?;
        expect(cluster, "m1", "http://site.test", REFUSED)?;
        expect(cluster, "m1", forwarded, "redirects")?;
        cluster.fleetctl("cluster front enable --trusted-proxies 10.99.0.1/32")?;
        expect(cluster, "m1", forwarded, "site@m1")?;
        expect(
            cluster,
            "m1",
            "--max-redirs 0 http://shop.example.com:8080",
            "redirects",
        )
        .map(drop)
    })
}

mod long {
    crate::support::tests! {
        a_front_boots_without_a_quorum_and_ends_with_its_membership,
        a_front_that_shuts_down_answers_or_refuses,
        units_choose_how_they_get_requests,
        sites_work_behind_a_balancer_and_beside_a_refused_site,
    }
}
