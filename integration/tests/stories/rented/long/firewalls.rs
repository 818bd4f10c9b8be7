//! `docs/guides/firewall.md` with the real programs, which exist only on the machines.

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine, Uplink};

use super::{boot_rented, expect, form, open_shop, outside, rent, sh};
use crate::support::guide;

/// The firewalls of `m1` to `m3`, and what stands in for the scripts of their packages.
const FIREWALLS: [(&str, &str); 3] = [
    (
        "ufw",
        "cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
         for name in iptables ip6tables iptables-restore ip6tables-restore; do
             ln -sf xtables-nft-multi /usr/sbin/$name
         done",
    ),
    (
        "firewalld",
        "policy=/usr/share/polkit-1/actions/org.fedoraproject.FirewallD1
         cp $policy.server.policy.choice $policy.policy; systemctl reload dbus",
    ),
    ("nftables", "true"),
];

/// For each firewall, commands that leave only the cluster's port open to the other machines.
const ONLY_CLUSTER_PORT: [&str; 3] = [
    "ufw allow 7443; ufw delete allow from 203.0.113.12; ufw delete allow from 203.0.113.13",
    "firewall-cmd --permanent --add-port=7443/tcp --add-port=7443/udp
     firewall-cmd --permanent --zone=trusted --remove-source=203.0.113.11; firewall-cmd --reload",
    "sed -i 's/ip saddr .*/th dport 7443 accept/' /etc/nftables.conf; systemctl reload nftables",
];

/// For each firewall, a command that reloads it. The last is that of Debian's own `nftables.conf`.
const RELOADS: [&str; 3] = [
    "ufw reload",
    "firewall-cmd --reload",
    "sed -i '1i flush ruleset' /etc/nftables.conf; systemctl restart nftables",
];

/// A container on each machine, which serves the machine's name.
const BOX: &str = "[Service]\nType=notify\nNotifyAccess=all\n\
    ExecStart=/usr/bin/podman run --rm --replace --name box --sdnotify=conmon --hostname %H \
    --publish ${PORT_HTTP}:80 --rootfs /srv/box /bin/busybox httpd -f -h /etc\nTimeoutStopSec=2\n\
    [X-Fleet]\nGlobal=yes\nPort=http:auto\nDomain=http://box.test\nDomainBalance=spread\nUpdateSettleSec=0\n";

fn with_firewalls(name: &str) -> Result<Lab> {
    install_firewalls(rent(name, &[Uplink::Public; 3])?)
}

fn install_firewalls(lab: Lab) -> Result<Lab> {
    for (machine, (firewall, set_up)) in lab.machines().iter().zip(FIREWALLS) {
        machine.unpack("netbase")?;
        machine.unpack(firewall)?;
        sh(machine, set_up)?;
        guide::follow_on(&lab, machine, &format!("guides/firewall.md#{firewall}"))?;
    }
    Ok(lab)
}

#[test]
fn the_shop_runs_behind_them_and_the_check_repairs_them() -> Result<()> {
    let lab = with_firewalls("firewalls")?;
    form(&lab, "")?;
    open_shop(&lab)?;
    let open = outside(
        &lab,
        "nmap -n -Pn --open -p 80,7443,15432 203.0.113.11-13 | grep -o '^[0-9]*/tcp'",
    )?;
    ensure!(open == "80/tcp\n".repeat(3), "{open}");

    for (machine, mistake) in lab.machines().iter().zip(ONLY_CLUSTER_PORT) {
        sh(machine, mistake)?;
        let blocked = format!("cannot reach {}: the ports for units", machine.name());
        let said = expect(machine, "! fleetctl cluster check", &[&blocked])?;
        let remedy = said.lines().find_map(|it| it.split_once("run: "));
        sh(machine, remedy.context(said.clone())?.1)?;
        expect(machine, "fleetctl cluster check", &["All 6 paths"])?;
    }
    Ok(())
}

#[test]
fn the_network_needs_only_the_clusters_port() -> Result<()> {
    let lab = with_firewalls("firewalls-network")?;
    for (machine, commands) in lab.machines().iter().zip(ONLY_CLUSTER_PORT) {
        sh(machine, commands)?;
    }
    form(&lab, "--network")?;
    open_shop(&lab)?;
    expect(
        lab.machine("m1")?,
        "fleetctl cluster check",
        &["All 6 paths"],
    )
    .map(drop)
}

#[test]
fn containers_work_behind_them_and_after_their_reloads() -> Result<()> {
    let lab = Lab::unique("firewalls-box")?.with_docker()?;
    let lab = install_firewalls(boot_rented(lab, &[Uplink::Public; 3])?)?;
    let m1 = lab.machine("m1")?;
    let readme = include_str!("../../../../../README.md").lines();
    let rules = readme.filter_map(|line| {
        line.strip_prefix("    all# ")
            .filter(|it| it.contains("ufw"))
    });
    let rules = Vec::from_iter(rules).join("\n");
    sh(
        m1,
        &format!("ufw --force reset\n{rules}\nufw --force enable"),
    )?;
    for (machine, commands) in lab.machines().iter().zip(ONLY_CLUSTER_PORT).skip(1) {
        sh(machine, commands)?;
    }
    lab.machines().iter().try_for_each(Machine::unpack_podman)?;
    form(&lab, "--network --closed")?;
    m1.write_file("/root/box/box.service", BOX)?;
    sh(
        m1,
        "fleetctl cluster front enable --authority https://127.0.0.1:9/dir; fleetctl apply /root/box",
    )?;
    let check = || {
        lab.machines().iter().try_for_each(|machine| {
            let visit = "curl -sf --noproxy '*' -m 3 -H Host:box.test localhost/hostname?[1-6]";
            expect(machine, visit, &["m1", "m2", "m3"])?;
            let from_inside = "for endpoint in $(fleetctl list-endpoints box --no-legend --fields=endpoint); do
                timeout 3 podman exec box /bin/busybox wget -qO- http://$endpoint/hostname || echo no $endpoint
            done";
            let others = lab.machines().iter().filter(|other| other.id() != machine.id());
            expect(machine, from_inside, &Vec::from_iter(others.map(Machine::name))).map(drop)
        })
    };
    check().context("before the reloads")?;
    for (machine, reload) in lab.machines().iter().zip(RELOADS) {
        sh(machine, reload)?;
    }
    check()
}
