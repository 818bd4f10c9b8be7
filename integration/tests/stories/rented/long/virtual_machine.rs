//! The cluster's network with the kernel's WireGuard.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, VirtualMachine};

use super::expect;
use crate::eventually::wait_for_text;
use crate::support::run_story;

const SERVER: &str = "[Service]\nExecStart=/usr/bin/python3 -m http.server -d /etc 8000\n\
                      [X-Fleet]\nPort=8000\nMachineMetadata=kernel=own\n";

#[test]
fn the_kernels_wireguard_joins_and_returns_at_boot() -> Result<()> {
    run_story("network-vm", 1, Backing::EmbeddedStore, |cluster| {
        cluster.fleetctl("cluster network enable --yes")?;
        // an emulated machine needs many seconds to renew its lease while systemd reloads
        let fleet = Fleet::built()?
            .conf("agent_ttl=40s")
            .conf("metadata=kernel=own");
        let guest = VirtualMachine::create(&cluster.lab, &fleet.disabled())?;
        tell(cluster, &guest).with_context(|| {
            guest
                .read("journalctl --unit='fleet*'")
                .unwrap_or_else(|_| guest.console())
        })
    })
}

fn tell(cluster: &Cluster, guest: &VirtualMachine) -> Result<()> {
    let m1 = cluster.machine("m1")?;
    guest.read(cluster.fleetctl("cluster token")?.trim())?;
    wait_for_text(&["fleet0"], || guest.read("ip link show type wireguard"))?;
    cluster.start("api.service", SERVER)?;
    expect(m1, "fleetctl resolve api", &["10.213.0.2"])?;
    expect(m1, "curl -sSm 5 10.213.0.2:8000/hostname", &["m2"])?;
    expect(m1, "fleetctl cluster check", &["All 2 paths"])?;
    let stranger = cluster
        .lab
        .command("curl")
        .args(["-sm", "5", "--noproxy", "*", "10.99.0.12:8000"])
        .output()?;
    ensure!(stranger.status.code() == Some(28), "{stranger:?}");

    println!("the network returns at boot, even without fleetd");
    guest.read("systemctl disable fleet.service fleet.socket")?;
    guest.shut_down("reboot")?;
    guest.boot()?;
    expect(
        m1,
        "busybox ping -c1 -W2 -s1252 10.213.0.2",
        &["1 packets received"],
    )
    .map(drop)
}
