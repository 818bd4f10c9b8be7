//! The addresses of units beside the machine's own, on machines with two interfaces and no `public_ip`.

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{SLEEP, ensure_failed_with, fleet, stderr_of, wait_until_moved};

mod long;

/// The service of the address in the cluster's network.
const SERVICE: &str = "fleet-address@10.99.200.50.service";

/// Boots two machines. Each has `host0` in the cluster's network, and `eth1` in another one.
fn run(name: &str, fleet: Fleet, story: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let fleet = fleet.conf("public_ip=");
    let cluster = Cluster::boot(Lab::unique(name)?, 2, Backing::EmbeddedStore, &fleet)?;
    in_lab(
        &cluster,
        "ip link add service up type bridge forward_delay 0",
    )?;
    for (machine, number) in cluster.lab.machines().iter().zip(11..) {
        let (name, lab) = (machine.name(), cluster.lab.name());
        let peer = format!("peer name eth1 netns flotilla.{lab}.{name}");
        in_lab(
            &cluster,
            &format!("ip link add {name}-eth1 master service up type veth {peer}"),
        )?;
        shell(
            machine,
            &format!(
                "ip link set eth1 up; ip address add 10.98.0.{number}/24 dev eth1
                 ip address add fd99::{number}/64 dev host0 nodad valid_lft 3600 preferred_lft 3600"
            ),
        )?;
        set_option(&cluster, machine, "conf.all.promote_secondaries=0")?;
        set_option(&cluster, machine, "conf.host0.promote_secondaries=0")?;
    }
    story(&cluster).map_err(|error| anyhow!("{error:#}\n{}", cluster.logs()))
}

fn in_lab(cluster: &Cluster, script: &str) -> Result<()> {
    let output = cluster.lab.command("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {}", stderr_of(&output));
    Ok(())
}

/// Sets an option of the kernel below `net.ipv4`, which is read-only on the machine itself.
fn set_option(cluster: &Cluster, machine: &Machine, option: &str) -> Result<()> {
    let namespace = format!(
        "/run/netns/flotilla.{}.{}",
        cluster.lab.name(),
        machine.name()
    );
    in_lab(
        cluster,
        &format!("nsenter --net={namespace} sysctl net.ipv4.{option}"),
    )
}

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-ec", script])
}

/// Starts `front.service` with these addresses, and moves it to m2. m1 has the store's only vote.
fn start_on_m2<'a>(cluster: &'a Cluster, addresses: &[&str]) -> Result<&'a Machine> {
    let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
    let lines = addresses.iter().map(|it| format!("Address={it}\n"));
    cluster.fleetctl(&format!("cordon {}", m1.id()))?;
    let unit = format!("{SLEEP}[X-Fleet]\n{}", lines.collect::<String>());
    cluster.start("front.service", &unit)?;
    cluster.fleetctl(&format!("uncordon {}", m1.id()))?;
    Ok(m2)
}

/// Waits until `host0` has exactly these IPv4 addresses in this order.
fn wait_for_addresses(machine: &Machine, expected: &[&str]) -> Result<()> {
    wait_for(&format!("the addresses {expected:?}"), TIMEOUT, || {
        let listed = shell(machine, "ip -brief -4 address show host0")?;
        ensure!(
            listed
                .split_whitespace()
                .skip(2)
                .eq(expected.iter().copied()),
            "{listed}"
        );
        Ok(())
    })
}

/// Waits until m2 has the unit's address behind its own, and connects from its own.
fn wait_until_own_address_leads(m2: &Machine) -> Result<()> {
    wait_for_addresses(m2, &["10.99.0.12/16", "10.99.200.50/32"])?;
    for destination in ["10.99.200.1", "192.0.2.1"] {
        wait_for_text(&["src 10.99.0.12 "], || {
            m2.read(["ip", "route", "get", destination])
        })?;
    }
    Ok(())
}

/// Checks that the unit has left m2 with its address and routes, and that the cluster knows it there.
fn ensure_m2_is_intact(cluster: &Cluster) -> Result<()> {
    let m2 = cluster.machine("m2")?;
    wait_for_addresses(m2, &["10.99.0.12/16"])?;
    let routes = shell(m2, "ip route")?;
    ensure!(routes.contains("default via 10.99.0.1 "), "{routes}");
    for command in ["list-machines", "cluster status"] {
        let listed = cluster.fleetctl(command)?;
        ensure!(
            listed.contains("10.99.0.12") && !listed.contains("10.99.200.50"),
            "{listed}"
        );
    }
    Ok(())
}

/// Checks that the route of the IPv6 network lasts as long as the machine's own address.
fn ensure_ipv6_route_lasts(machine: &Machine) -> Result<()> {
    let route = shell(machine, "ip -6 route show fd99::/64")?;
    let expiry = route
        .split_once("expires ")
        .and_then(|it| it.1.split_once("sec"));
    let seconds: u32 = expiry
        .with_context(|| format!("route: {route:?}"))?
        .0
        .parse()?;
    ensure!(seconds > 1000, "{route}");
    Ok(())
}

#[test]
fn addresses_never_replace_the_machines_own_and_follow_the_carrier() -> Result<()> {
    run("address-networks", fleet()?, |cluster| {
        // inside the machine's network; on the second interface; in a network without the machine
        let addresses = [
            "10.99.200.50/24",
            "fd99::50/64",
            "10.98.0.50/24",
            "10.97.0.50/24 eth1",
        ];
        let m2 = start_on_m2(cluster, &addresses)?;
        wait_until_own_address_leads(m2)?;
        ensure_ipv6_route_lasts(m2)?;
        wait_for_text(&["dev eth1 src 10.97.0.50"], || {
            shell(m2, "ip route get 10.97.0.1")
        })?;

        let restarted = m2.run(["systemctl", "restart", SERVICE])?;
        ensure!(
            !restarted.status.success(),
            "a restart would restart the unit"
        );

        // the instances would have the addresses of the machines on eth1
        let typo = format!("{SLEEP}[X-Fleet]\nInstances=2\nAddress=10.98.0.1%i/24\n");
        cluster.write_unit("typo/web@.service", &typo)?;
        let checked = cluster.try_fleetctl("check typo")?;
        let expected = format!(
            "typo/web@.service:5: error: Address=10.98.0.12 is the own address of machine {}",
            &m2.id()[..8]
        );
        ensure!(
            String::from_utf8_lossy(&checked.stdout).contains(&expected),
            "{checked:?}"
        );

        // another machine asks for a neighbour from the unit's address
        wait_for_text(&["announcing it again"], || {
            in_lab(
                cluster,
                "ip address add 10.98.0.50/24 dev service; bash -c 'echo >/dev/udp/10.98.0.99/9'
                 ip address flush dev service",
            )?;
            m2.journal("fleet-address@10.98.0.50.service")
        })?;

        // the unit's address stays while the machine's own is set up again, now with a label
        shell(
            m2,
            &format!(
                "systemctl kill --signal=STOP {SERVICE}
                 ip address delete 10.99.0.12/16 dev host0
                 ip address add 10.99.0.12/16 dev host0 label host0:1
                 ip route replace default via 10.99.0.1; systemctl kill --signal=CONT {SERVICE}"
            ),
        )?;
        wait_until_own_address_leads(m2)?;

        in_lab(cluster, "ip link set m2-eth1 down")?;
        wait_until_moved(cluster, "front.service", "m2")?;
        let reason = "has no carrier on eth1 (Address=)";
        wait_for_output(cluster, "why front", reason)?;
        wait_for_output(cluster, "events", reason)?;
        ensure_failed_with(
            &cluster.try_fleetctl(&format!("move front {}", m2.id()))?,
            reason,
        )?;
        ensure_m2_is_intact(cluster)?;
        ensure_ipv6_route_lasts(m2)
    })
}
