//! The same with the programs that manage networks and upgrades on real machines.

use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Cluster, Fleet, Machine};

use super::{
    SERVICE, ensure_ipv6_route_lasts, ensure_m2_is_intact, run, set_option, shell, start_on_m2,
    wait_until_own_address_leads,
};
use crate::eventually::wait_for_text;
use crate::support::{ensure_undisturbed, running_units, stderr_of};

/// Unpacks a Debian package and its dependencies on a machine. On the host, a network manager or
/// needrestart would act on the host.
fn unpack(machine: &Machine, package: &str) -> Result<()> {
    let folder = machine.shared_storage().join(package);
    std::fs::create_dir_all(folder.join("partial"))?;
    let output = Command::new("apt-get")
        .args([
            "install",
            "--yes",
            "--download-only",
            "--reinstall",
            "--no-install-recommends",
        ])
        .args(["-o", "Debug::NoLocking=1", "-o"])
        .arg(format!("Dir::Cache::archives={}", folder.display()))
        .arg(package)
        .output()?;
    ensure!(output.status.success(), "{}", stderr_of(&output));
    let script = format!(
        "for file in /mnt/shared/{package}/*.deb; do
             dpkg-deb --fsys-tarfile $file | tar --extract --keep-directory-symlink --directory /
         done
         systemctl daemon-reload; systemctl reload dbus"
    );
    shell(machine, &script).map(drop)
}

/// A lease that outlasts the work of a network manager on a busy host.
fn patient_fleet() -> Result<Fleet> {
    Ok(Fleet::built()?.conf("agent_ttl=30s").conf("verbosity=1"))
}

/// Lets a network manager configure `host0` of m2 again and again, and then moves the unit away.
fn reconfigure(cluster: &Cluster, scripts: &[&str]) -> Result<()> {
    let m2 = start_on_m2(
        cluster,
        &["10.99.200.50/16", "fd99::50/64 host0", "10.98.0.50/24"],
    )?;
    let before = running_units(cluster)?;
    for script in scripts.repeat(3) {
        shell(m2, script)?;
        wait_until_own_address_leads(m2)?;
        wait_for_text(&["fd99::50/128"], || shell(m2, "ip address show host0"))?;
        wait_for_text(&["fd99::/64"], || shell(m2, "ip -6 route"))?;
    }
    ensure_undisturbed(cluster, &before)?;
    cluster.fleetctl(&format!("move front {}", cluster.machine("m1")?.id()))?;
    ensure_m2_is_intact(cluster)
}

#[test]
fn with_ifupdown() -> Result<()> {
    run("address-ifupdown", patient_fleet()?, |cluster| {
        let m2 = cluster.machine("m2")?;
        unpack(m2, "ifupdown")?;
        m2.write_file(
            "/etc/network/interfaces",
            "iface host0 inet static\n address 10.99.0.12/16\n gateway 10.99.0.1\n",
        )?;
        shell(
            m2,
            "mkdir -p /run/network; ip address flush dev host0 scope global; ifup host0",
        )?;
        reconfigure(cluster, &["ifdown host0; ifup host0"])
    })
}

#[test]
fn with_systemd_networkd() -> Result<()> {
    run("address-networkd", patient_fleet()?, |cluster| {
        let m2 = cluster.machine("m2")?;
        m2.write_file(
            "/etc/systemd/network/10-host0.network",
            "[Match]\nName=host0\n[Network]\nAddress=fd99::12/64\nGateway=10.99.0.1\n\
             IPv6AcceptRA=no\n[Address]\nAddress=10.99.0.12/16\nBroadcast=no\n",
        )?;
        shell(
            m2,
            "ip address flush dev host0 scope global
             systemctl unmask systemd-networkd.service systemd-networkd.socket",
        )?;
        let wait = "/lib/systemd/systemd-networkd-wait-online --interface host0";
        let restart = format!("systemctl restart systemd-networkd; {wait}");
        shell(m2, &restart)?;
        reconfigure(
            cluster,
            &[&restart, &format!("networkctl reconfigure host0; {wait}")],
        )
    })
}

#[test]
fn with_network_manager() -> Result<()> {
    run("address-nm", patient_fleet()?, |cluster| {
        let m2 = cluster.machine("m2")?;
        unpack(m2, "network-manager")?;
        m2.write_file(
            "/etc/NetworkManager/NetworkManager.conf",
            "[main]\nplugins=keyfile\nauth-polkit=false\nno-auto-default=*\n\
             [keyfile]\nunmanaged-devices=except:interface-name:host0\n",
        )?;
        shell(
            m2,
            "systemctl start NetworkManager; nm-online --wait-for-startup --quiet
             nmcli connection add con-name lab type ethernet ifname host0 ipv6.method link-local \\
                 ipv4.method manual ipv4.addresses 10.99.0.12/16 ipv4.gateway 10.99.0.1
             nmcli connection up lab",
        )?;
        let scripts = [
            "nmcli connection down lab; nmcli connection up lab",
            "nmcli device reapply host0",
            "systemctl restart NetworkManager; nm-online --wait-for-startup --quiet",
        ];
        reconfigure(cluster, &scripts)
    })
}

#[test]
fn an_upgrade_with_needrestart_disturbs_no_unit() -> Result<()> {
    let previous = Fleet::previous()?.conf("agent_ttl=30s");
    run("address-upgrade", previous, |cluster| {
        let m2 = start_on_m2(cluster, &["10.99.200.50/16", "fd99::50/64"])?;
        unpack(m2, "needrestart")?;
        set_option(cluster, m2, "ip_nonlocal_bind=1")?;
        let before = running_units(cluster)?;

        let present = patient_fleet()?.conf("public_ip=").conf("metadata=name=m2");
        m2.replace_fleet(&present)?;
        let needrestart = "needrestart -l -r a 2>&1";
        shell(m2, needrestart)?;
        wait_until_own_address_leads(m2)?;
        wait_for_text(&["10.99.0.12"], || cluster.fleetctl("list-machines"))?;
        wait_for_text(&["noprefixroute"], || {
            shell(m2, "ip address show to fd99::50")
        })?;
        wait_for_text(&["lasts"], || {
            ensure_ipv6_route_lasts(m2).map(|()| "lasts".to_owned())
        })?;
        ensure_undisturbed(cluster, &before)?;

        // the next upgrade
        shell(
            m2,
            "cd /usr/local/bin; cp fleetd fleetd.new; mv fleetd.new fleetd",
        )?;
        let output = shell(m2, needrestart)?;
        ensure!(
            output.contains(SERVICE),
            "needrestart has not seen it: {output}"
        );
        cluster.wait_for_members(2)?;
        ensure_undisturbed(cluster, &before)?;
        cluster.fleetctl(&format!("move front {}", cluster.machine("m1")?.id()))?;
        ensure_m2_is_intact(cluster)
    })
}

/// With a long lifetime, the kernel may delete the address seconds late.
#[test]
fn address_is_removed_before_a_long_lease_ends() -> Result<()> {
    run("address-long-lease", patient_fleet()?, |cluster| {
        let m2 = start_on_m2(cluster, &["10.99.200.50/16"])?;
        let witness = crate::addresses::Witness::start(cluster, "10.99.200.50")?;
        witness.wait_for_owner("m2")?;
        m2.freeze("fleetd")?;
        crate::support::wait_until_moved(cluster, "front.service", "m2")?;
        // only now is the grant final: the lease service extends it for a stalled fleetd
        let grant = m2.read_file("/run/fleet/addresses/10.99.200.50")?;
        let until = &serde_json::from_slice::<serde_json::Value>(&grant)?["until"];
        let part = |name: &str| until[name].as_f64().unwrap_or_default();
        let until = part("secs") + part("nanos") / 1e9;
        witness.wait_for_owner("m1")?;
        let owners = witness.owners()?;
        let is_on_time = |(time, _): &(f64, _)| (until - 2.0..until).contains(time);
        ensure!(
            owners.get(1).is_some_and(is_on_time),
            "granted until {until}: {owners:?}"
        );
        witness.ensure_never_two()
    })
}
