//! The shop and `cluster check` on each kind of rented server.

mod firewalls;
mod privacy;
mod virtual_machine;

use anyhow::{Result, ensure};
use integration::{Lab, Uplink};

use super::{boot_rented, expect, form, join, rent, sh, start_api};
use crate::eventually::wait_for_text;
use crate::support::{SLEEP, stderr_of};

const PASSWORD: &str = "correct-horse-battery";

/// Runs a script on the outside host.
fn outside(lab: &Lab, script: &str) -> Result<String> {
    let output = lab
        .outside("sh")
        .env("no_proxy", "*")
        .args(["-ec", script])
        .output()?;
    ensure!(output.status.success(), "{script}: {}", stderr_of(&output));
    Ok(String::from_utf8(output.stdout)?)
}

fn on_router(lab: &Lab, rules: &str) -> Result<()> {
    ensure!(lab.command("nft").arg(rules).status()?.success(), "{rules}");
    Ok(())
}

/// Applies the shop as the README does, and waits until every machine serves it.
fn open_shop(lab: &Lab) -> Result<()> {
    lab.machine("m1")?.copy_example("shop")?;
    sh(
        lab.machine("m1")?,
        &format!("fleetctl --strict apply --var password={PASSWORD} /root/units/shop"),
    )?;
    for machine in lab.machines() {
        let front = std::net::SocketAddr::new(machine.address(), 80);
        wait_for_text(&["Anchor"], || {
            outside(lab, &format!("curl -gsSfm 5 {front}"))
        })?;
    }
    Ok(())
}

fn the_database_admits_only_the_cluster(name: &str, uplink: Uplink) -> Result<()> {
    let lab = rent(name, &[uplink; 3])?;
    form(&lab, "")?;
    open_shop(&lab)?;
    let m1 = lab.machine("m1")?;
    expect(m1, "fleetctl list-machines", &[&m1.address().to_string()])?;
    expect(m1, "fleetctl cluster check", &["All 6 paths", ":15432"])?;
    let all = Vec::from_iter(lab.machines().iter().map(|it| it.address().to_string())).join(",");
    let said = outside(
        &lab,
        &format!("! PGPASSWORD={PASSWORD} psql -h {all} -p 15432 -U shop -l 2>&1"),
    )?;
    ensure!(said.contains("no pg_hba.conf entry"), "{said}");
    Ok(())
}

#[test]
fn the_shop_runs_without_a_spare_address() -> Result<()> {
    the_database_admits_only_the_cluster("routed", Uplink::Public)
}

#[test]
fn the_shop_runs_without_ipv4() -> Result<()> {
    the_database_admits_only_the_cluster("ipv6", Uplink::Ipv6)
}

#[test]
fn the_shop_runs_in_a_network_over_ipv6() -> Result<()> {
    let lab = rent("ipv6-network", &[Uplink::Ipv6; 2])?;
    form(&lab, "--network")?;
    open_shop(&lab)?;
    let open = outside(
        &lab,
        "nmap -6 -n -Pn --open -p 80,15432 2001:db8:0:1::2 2001:db8:0:2::2 | grep -o '^[0-9]*/tcp'",
    )?;
    ensure!(open == "80/tcp\n".repeat(2), "{open}");
    Ok(())
}

#[test]
fn the_check_reaches_machines_behind_nat_through_the_network() -> Result<()> {
    let lab = rent(
        "check-nat",
        &[Uplink::Public, Uplink::OneToOne, Uplink::Nat],
    )?;
    sh(
        lab.machine("m2")?,
        "echo public_ip=203.0.113.12 >>/etc/fleet/fleet.conf",
    )?;
    form(&lab, "--network")?;
    start_api(lab.machine("m1")?)?;
    let said = expect(lab.machine("m1")?, "fleetctl cluster check", &[])?;
    ensure!(said == "All 6 paths between the machines work", "{said}");
    Ok(())
}

#[test]
fn one_to_one_nat_works_with_the_commands_that_join_prints() -> Result<()> {
    let lab = rent("one-to-one", &[Uplink::OneToOne; 2])?;
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    sh(m1, "fleetctl cluster init")?;
    let said = join(&lab, m2, "203.0.113.11")?;
    let commands = Vec::from_iter(said.lines().filter(|it| it.contains("public_ip=")));
    ensure!(commands.len() == 2, "{said}");
    sh(m2, commands[0])?;
    expect(m2, "! fleetctl cluster check", &[commands[1].trim()])?;
    sh(m1, commands[1])?;
    start_api(m1)?;
    expect(
        m1,
        "fleetctl cluster check",
        &["All 2 paths", "203.0.113.12:8000"],
    )
    .map(drop)
}

#[test]
fn fleetd_listens_on_one_address() -> Result<()> {
    let lab = rent("listen", &[Uplink::Private; 2])?;
    let m1 = lab.machine("m1")?;
    sh(m1, "echo cluster_listen=10.99.0.11 >>/etc/fleet/fleet.conf")?;
    form(&lab, "")?;
    let open = sh(m1, "ss -Hltn sport 7443 | grep -o '[^ ]*:7443' | sort")?;
    ensure!(open == "10.99.0.11:7443\n127.0.0.1:7443", "{open}");
    expect(m1, "fleetctl cluster check", &["All 2 paths"]).map(drop)
}

#[test]
fn the_check_names_what_a_provider_drops() -> Result<()> {
    let lab = rent("provider", &[Uplink::Public; 2])?;
    let m1 = lab.machine("m1")?;
    form(&lab, "")?;
    start_api(m1)?;
    for (packets, finding) in [
        (
            "tcp dport 8000",
            "m1 cannot reach m2: api.service at 203.0.113.12:8000",
        ),
        (
            "tcp dport != 7443 tcp sport != 7443 meta length > 1400",
            "Large packets are lost on the way from m1 to m2",
        ),
        (
            "tcp dport 7443",
            "m1 cannot reach m2: the cluster's port at 203.0.113.12:7443",
        ),
    ] {
        on_router(
            &lab,
            &format!(
                "flush chain inet router forward; add rule inet router forward oifname m2 {packets} drop"
            ),
        )?;
        expect(m1, "! fleetctl cluster check", &[finding])?;
    }
    Ok(())
}

#[test]
fn why_says_that_a_tunnel_does_not_announce_an_address() -> Result<()> {
    let lab = rent("tunnel", &[Uplink::Public])?;
    let m1 = lab.machine("m1")?;
    sh(
        m1,
        "systemd-run -p Type=forking wireguard-go wg0; ip address add 10.77.0.11/24 dev wg0; ip link set wg0 up",
    )?;
    form(&lab, "")?;
    m1.write_file(
        "/root/kv.service",
        format!("{SLEEP}[X-Fleet]\nAddress=10.77.0.50/24\n"),
    )?;
    sh(m1, "fleetctl start /root/kv.service")?;
    expect(m1, "fleetctl why kv", &["on wg0, a tunnel without ARP"]).map(drop)
}
