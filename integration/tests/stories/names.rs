//! Units find each other by name, with real resolvers. All name servers are in the lab.

mod long;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{SLEEP, copy_unit_files, edit, run_story};

const WEB: &str = "[Service]\nExecStart=/bin/busybox httpd -f -p 808%i -h /etc\nRestart=always\n\
                   [X-Fleet]\nPort=http:808%i\nAvoidUnits=web@*.service\n";
const CLIENT: &str = "[Service]\nEnvironment=HOST=web.fleet.internal\nExecStart=/bin/sleep infinity\n\
                      Type=exec\nDynamicUser=yes\n[X-Fleet]\nGlobal=yes\n";
const BALANCER: &str = "10.99.200.80";

/// The address that the company's name server has for every name in `corp.test`.
const INTRANET: &str = "10.99.0.77";

/// Starts the company's name server on a machine, and makes all machines ask it.
fn start_company_server(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let address = machine.address();
    let dnsmasq = format!(
        "systemd-run -p Type=forking dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --user=root \
         --bind-interfaces --listen-address={address} --address=/corp.test/{INTRANET} --local=/#/"
    );
    machine.read(dnsmasq.split(' '))?;
    let resolv_conf = format!("nameserver {address}\n");
    let mut machines = cluster.lab.machines().iter();
    machines.try_for_each(|machine| machine.write_file("/etc/resolv.conf", &resolv_conf))
}

/// Runs a shell command with the mounts of a service.
fn in_service(machine: &Machine, service: &str, command: &str) -> Result<String> {
    let pid = machine.main_pid(service)?;
    machine.read(["nsenter", "--mount", "--target", &pid, "sh", "-c", command])
}

/// Waits until the C library finds exactly these addresses for `client.service`.
fn wait_for_addresses(machine: &Machine, name: &str, addresses: &[&str]) -> Result<()> {
    let command = format!("getent ahostsv4 {name} | cut -d' ' -f1 | sort -u");
    let mut expected = addresses.to_vec();
    expected.sort_unstable();
    wait_for(
        &format!("{name} to be {addresses:?}"),
        TIMEOUT,
        || match in_service(machine, "client.service", &command) {
            Ok(found) if found.lines().eq(expected.iter().copied()) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
}

/// Returns the address of the machine that runs a unit.
fn address_of(cluster: &Cluster, unit: &str) -> Result<String> {
    Ok(cluster
        .machine(&cluster.wait_active(unit)?)?
        .address()
        .to_string())
}

fn start_balancer(cluster: &Cluster) -> Result<()> {
    copy_unit_files(cluster, "examples/balancer")?;
    let unit = "examples/balancer/balancer.service";
    edit(cluster, unit, "10.0.0.80/24", &format!("{BALANCER}/16"))?;
    cluster.fleetctl("apply examples/balancer").map(drop)
}

/// Waits until the load balancer returns the host name of a machine.
fn wait_for_page_of(machine: &Machine) -> Result<()> {
    let url = format!("http://{BALANCER}/hostname");
    wait_for_text(&[machine.name()], || {
        machine.read(["curl", "-sSf", "-m5", &url])
    })
    .map(drop)
}

#[test]
fn services_find_the_ready_instances_by_name() -> Result<()> {
    run_story("dns-s", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        start_company_server(cluster, m1)?;
        // a machine follows the names only from the first query on
        m1.read(["test", "!", "-e", "/run/fleet/names/zone.json"])?;
        let query = "dig +short -p 7453 @127.0.0.153 m2.member.fleet.internal";
        wait_for_text(&[&m2.address().to_string()], || m1.read(query.split(' ')))?;
        cluster.write_unit("web@.service", &format!("{WEB}StopDelaySec=1h\n"))?;
        cluster.write_unit("client.service", CLIENT)?;
        cluster.write_unit("plain.service", SLEEP)?;
        cluster.fleetctl("start web@1 web@2 client plain")?;
        let first = address_of(cluster, "web@1.service")?;
        let second = address_of(cluster, "web@2.service")?;
        wait_for_addresses(m2, "web.fleet.internal", &[&first, &second])?;
        wait_for_addresses(m2, "www.corp.test", &[INTRANET])?;
        let other = cluster.machine(&cluster.wait_active("plain.service")?)?;
        let unchanged = in_service(other, "plain.service", "cat /etc/resolv.conf")?;
        ensure!(
            unchanged == format!("nameserver {}", m1.address()),
            "{unchanged}"
        );
        start_balancer(cluster)?;
        wait_for_page_of(m1)?;
        wait_for_page_of(m2)?;

        // the instance leaves the names, and keeps answering
        cluster.fleetctl("stop --no-block web@1")?;
        wait_for_addresses(m2, "web.fleet.internal", &[&second])?;
        wait_for_output(cluster, "resolve web", "about to stop")?;
        m2.read(["curl", "-sSf", &format!("http://{first}:8081/hostname")])?;

        // as a DHCP client does
        let replace = "cd /etc; (cat resolv.conf; echo search corp.test) >new; mv new resolv.conf";
        m2.read(["sh", "-c", replace])?;
        wait_for_addresses(m2, "2.web.fleet.internal", &[&second])?;
        wait_for_addresses(m2, "www", &[INTRANET])?;

        // queries need neither fleetd nor the process that has answered the previous ones
        m2.read([
            "sh",
            "-c",
            &format!("echo dns_listen={} >>/etc/fleet/fleet.conf", m2.address()),
        ])?;
        m2.freeze("fleetd")?;
        m2.read(["systemctl", "stop", "fleet:names-relay.service"])?;
        let both =
            "getent ahostsv4 m1.member.fleet.internal && busybox nslookup -type=a www.corp.test";
        let answers = in_service(
            m2,
            "client.service",
            &format!("export RES_OPTIONS=timeout:30; {both}"),
        )?;
        ensure!(answers.contains(INTRANET), "{answers}");
        m2.thaw("fleetd")?;

        m2.read(["systemctl", "restart", "fleet"])?;
        let server = format!("@{}", m2.address());
        wait_for_text(&["0 1 8082 2.web.fleet.internal."], || {
            m1.read([
                "dig",
                "+short",
                "+tcp",
                &server,
                "_http._tcp.2.web.fleet.internal",
                "SRV",
            ])
        })?;
        wait_for_text(&["REFUSED"], || m1.read(["dig", &server, "www.corp.test"]))?;

        // only new addresses are a reason to close the socket
        let opened = || m2.property("fleet-names.socket", "InvocationID");
        let before = opened()?;
        let upgrade = "file=/run/systemd/system/fleet-names.socket; echo '# outdated' >>$file
            systemctl restart fleet; ! grep outdated $file";
        m2.read(["sh", "-ec", upgrade])?;
        ensure!(opened()? == before, "the socket was closed");
        Ok(())
    })
}
