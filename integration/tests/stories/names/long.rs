//! Further resolvers, large answers, and faults.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Machine, wait_for};

use super::{
    BALANCER, CLIENT, INTRANET, WEB, address_of, in_service, start_balancer, start_company_server,
    wait_for_addresses, wait_for_page_of,
};
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{edit, run_story, stderr_of};

/// Prints the IPv4 addresses of a name.
const LOOKUP: &str = r#"
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
int main(int argc, char **argv) {
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM}, *found;
    if (getaddrinfo(argv[1], NULL, &hints, &found)) return 1;
    for (; found; found = found->ai_next) puts(inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr));
}
"#;

/// Runs a shell command on the host, and copies the file that it creates to a machine's `/opt`.
fn provide(machine: &Machine, file: &str, script: &str) -> Result<()> {
    let directory = machine.shared_storage();
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()?;
    ensure!(output.status.success(), "{script}: {}", stderr_of(&output));
    machine.read(["mkdir", "-p", "/opt"])?;
    machine
        .read(["cp", &format!("/mnt/shared/{file}"), "/opt/"])
        .map(drop)
}

#[test]
fn systemd_resolved_and_musl_resolve_the_names() -> Result<()> {
    run_story("dns-resolved-s", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        start_company_server(cluster, m1)?;
        cluster.write_unit("web@.service", WEB)?;
        cluster.write_unit("client.service", CLIENT)?;
        cluster.fleetctl("start web@1 client")?;
        let web = address_of(cluster, "web@1.service")?;
        std::fs::write(m1.shared_storage().join("lookup.c"), LOOKUP)?;
        provide(m1, "lookup", "musl-gcc -static -o lookup lookup.c")?;
        wait_for_text(&[&web, INTRANET], || {
            in_service(
                m1,
                "client.service",
                "/opt/lookup web.fleet.internal; /opt/lookup www.corp.test",
            )
        })?;

        m2.install_resolved(&format!("DNS={}\nFallbackDNS=", m1.address()))?;
        let ask = "getent ahostsv4 web.fleet.internal; getent ahostsv4 www.corp.test; \
                   resolvectl service _http._tcp.web.fleet.internal";
        let expected = [&web, INTRANET, "1.web.fleet.internal:8081"];
        wait_for_text(&expected, || m2.read(["sh", "-ec", ask]))?;
        m2.read(["systemctl", "restart", "systemd-resolved"])?;
        wait_for_text(&expected, || m2.read(["sh", "-ec", ask]))?;
        wait_for_addresses(m2, "web.fleet.internal", &[&web])?;
        wait_for_addresses(m2, "www.corp.test", &[INTRANET])?;

        // a unit of a namespace does not ask systemd-resolved, even if its file lacks the names
        let idle = format!(
            "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nMachineID={}\n",
            m2.id()
        );
        cluster.write_unit("idle.service", &idle)?;
        cluster.fleetctl("start --namespace staging idle")?;
        let lookup = |name| cluster.fleetctl(&format!("exec staging--idle getent ahostsv4 {name}"));
        wait_for_text(&[&web], || lookup("default--web.fleet.internal"))?;
        wait_for_text(&[INTRANET], || lookup("www.corp.test"))?;
        ensure!(lookup("web.fleet.internal").is_err());
        cluster.fleetctl("destroy staging--idle")?;

        m2.read([
            "sh",
            "-ec",
            "echo dns=false >>/etc/fleet/fleet.conf; systemctl restart fleet",
        ])?;
        let remains = m2.read(["sh", "-c", "ip -o link; ss -Hlun; ls /run/systemd/system"])?;
        let traces = ["fleet-dns", "fleet-relay", "127.0.0.153", "fleet-names"];
        ensure!(!traces.iter().any(|it| remains.contains(it)), "{remains}");
        wait_for_addresses(m2, "www.corp.test", &[INTRANET])
    })
}

#[test]
fn answers_outlast_a_restart_of_fleetd_and_the_loss_of_the_leader() -> Result<()> {
    run_story("dns-faults-s", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        let many = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n\
                    [X-Fleet]\nInstances=500\nPort=http:1%i\n";
        cluster.write_unit("app/many@.service", many)?;
        cluster.write_unit("app/client.service", CLIENT)?;
        cluster.fleetctl("apply app")?;
        let count = "dig +short +tcp _http._tcp.many.fleet.internal SRV | wc -l";
        wait_for_text(&["500"], || in_service(m2, "client.service", count))?;

        let ask = "systemctl restart fleet & restart=$!; \
                   while kill -0 $restart 2>/dev/null; do \
                   RES_OPTIONS=attempts:1 getent ahostsv4 m1.member.fleet.internal || exit; done";
        in_service(m2, "client.service", ask)?;

        wait_for_text(&["500"], || in_service(m2, "client.service", count))?;
        m1.kill()?;
        m2.read(["systemctl", "restart", "fleet"])?;
        let found = in_service(m2, "client.service", count)?;
        ensure!(found == "500", "{found}");
        Ok(())
    })
}

#[test]
fn no_request_is_lost_in_an_update_a_restart_a_drain_or_a_reboot() -> Result<()> {
    run_story("dns-planned-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.write_unit(
            "app/web@.service",
            &format!("{WEB}Instances=3\nUpdateSettleSec=2\n"),
        )?;
        cluster.fleetctl("apply app")?;
        start_balancer(cluster)?;
        // only the names may keep requests from a server that has stopped
        let configuration = "examples/balancer/credentials/balancer.conf";
        edit(cluster, configuration, "retries 3", "retries 0")?;
        cluster.fleetctl("apply examples/balancer")?;
        let front = cluster.machine(&cluster.wait_active("balancer.service")?)?;
        cluster
            .lab
            .machines()
            .iter()
            .try_for_each(wait_for_page_of)?;
        let url = format!("http://{BALANCER}/hostname?[1-9999999]");
        let curl = [
            "curl",
            "-sSf",
            "--fail-early",
            "--rate",
            "100/s",
            "-o",
            "/dev/null",
            &url,
        ];
        front.read(
            [
                &["systemd-run", "--unit=requests", "--remain-after-exit"][..],
                &curl,
            ]
            .concat(),
        )?;

        edit(
            cluster,
            "app/web@.service",
            "Restart=always",
            "Restart=on-failure",
        )?;
        cluster.fleetctl("apply app")?;
        cluster.fleetctl("restart 'web@*'")?;
        let mut others = cluster
            .lab
            .machines()
            .iter()
            .filter(|it| it.name() != front.name());
        let (drained, rebooted) = others.next().zip(others.next()).context("two machines")?;
        cluster.fleetctl(&format!("drain {}", drained.name()))?;
        rebooted.poweroff()?;
        wait_for("all instances on one machine", TIMEOUT, || {
            let found = front
                .read(["fleetctl", "resolve", "web"])
                .unwrap_or_default();
            found.contains("3 of 3 ready").then_some(()).ok_or(found)
        })?;
        let state = front.property("requests.service", "SubState")?;
        ensure!(state == "running", "{}", front.journal("requests.service")?);
        Ok(())
    })
}
