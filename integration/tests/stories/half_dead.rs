//! Machines that run, but whose disks or links do not work: what the cluster does, and what it says.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine};

use crate::eventually::wait_for_text;
use crate::leader_changes::leader;
use crate::support::{SLEEP, ensure_undisturbed, running_units, stderr_of};

const ADDRESS: &str = "10.99.200.51";

/// Runs a story on three voters. The lease leaves a busy host time for an election; the store's
/// simulation checks the times for the default one.
fn on_three_voters(name: &str, story: fn(&Cluster) -> Result<()>) -> Result<()> {
    let fleet = Fleet::built()?.conf("agent_ttl=12s").conf("verbosity=1");
    let cluster = Cluster::boot(Lab::unique(name)?, 3, Backing::EmbeddedStore, &fleet)?;
    cluster.wait_for_votes()?;
    story(&cluster).with_context(|| cluster.logs())
}

/// The leader of the store, and the two other machines.
fn by_role(cluster: &Cluster) -> Result<[&Machine; 3]> {
    let leader = leader(cluster)?;
    let machines = cluster.lab.machines().iter();
    let others: Vec<&Machine> = machines.filter(|it| it.id() != leader.id()).collect();
    Ok([leader, others[0], others[1]])
}

fn short(machine: &Machine) -> &str {
    &machine.id()[..8]
}

/// Waits until the status on a machine contains all `parts`.
fn wait_for_status(machine: &Machine, parts: &[&str]) -> Result<String> {
    wait_for_text(parts, || machine.read(["fleetctl", "cluster", "status"]))
}

/// Drops the packets of a machine that match a rule of nftables in a hook.
fn drop_packets(machine: &Machine, hook: &str, rule: &str) -> Result<()> {
    let commands = format!(
        "add table inet fault; add chain inet fault {hook} {{ type filter hook {hook} priority 0; }}; \
         add rule inet fault {hook} {rule} drop"
    );
    machine.read(["nft", &commands]).map(drop)
}

#[test]
fn a_broken_link_stops_nothing_and_an_outage_names_what_is_down() -> Result<()> {
    on_three_voters("link", |cluster| {
        let fenced = format!("{SLEEP}[X-Fleet]\nFence=yes\nAddress={ADDRESS}/16\n");
        cluster.start("db.service", &fenced)?;
        let [first, cut_off, third] = by_role(cluster)?;
        cluster.fleetctl(&format!("move db.service {}", cut_off.id()))?;
        let before = running_units(cluster)?;

        drop_packets(cut_off, "input", &format!("ip saddr {}", first.address()))?;
        let broken = format!(
            "{} cannot connect to {} at {}:7443, but {} can",
            short(first),
            short(cut_off),
            cut_off.address(),
            short(third)
        );
        let necessary = format!("No failure tolerated: {} must stay online.", short(third));
        let leads = format!("{}:7443\tleader", third.address());
        wait_for_status(third, &[&leads, &broken, &necessary])?;
        let write = ["fleetctl", "credential", "set", "name", "/etc/machine-id"];
        cut_off.read(write)?;
        ensure_undisturbed(cluster, &before)?;

        third.kill()?;
        let addresses = format!("Addresses that are down without a leader: {ADDRESS}.");
        let units = "Fenced units that are down without a leader: db.service.";
        wait_for_status(first, &[&addresses, units])?;
        let refused = first.run(["fleetctl", "events"])?;
        let log = first.read(["journalctl", "--unit=fleet", "--priority=info"])?;
        let told = stderr_of(&refused) + &log;
        ensure!(
            !refused.status.success() && !told.contains("etcd"),
            "{told}"
        );
        Ok(())
    })
}

mod long {
    use std::process::Command;

    use super::*;
    use crate::support::{start_test_unit, wait_until_moved};

    #[test]
    fn a_blocked_port_and_an_mtu_hole_are_named_on_both_sides() -> Result<()> {
        on_three_voters("diagnosis", |cluster| {
            let [leader, blocked, _] = by_role(cluster)?;
            let ensure_named = |cause: &str| {
                for machine in [leader, blocked] {
                    let status = wait_for_status(machine, &[cause])?;
                    let guesses = ["disk", "removed", "Start ", "recover"];
                    ensure!(!guesses.iter().any(|it| status.contains(it)), "{status}");
                }
                blocked.read(["nft", "delete table inet fault"])?;
                wait_for_status(leader, &["Any 1 of 3 machines may fail"]).map(drop)
            };
            drop_packets(blocked, "input", "tcp dport 7443")?;
            let address = blocked.address();
            ensure_named(&format!("at {address}:7443, although it runs"))?;

            drop_packets(blocked, "input", "meta length > 1400")?;
            drop_packets(blocked, "postrouting", "meta length > 1400")?;
            ensure_named("large ones get lost: check the MTU")
        })
    }

    #[test]
    fn a_leader_whose_disk_hangs_is_replaced() -> Result<()> {
        on_three_voters("hang", |cluster| {
            prepare_hanging_disks(cluster)?;
            start_test_unit(cluster, "web.service")?;
            let [hung, second, third] = by_role(cluster)?;
            cluster.fleetctl(&format!("move web.service {}", hung.id()))?;
            hung.write_file("/run/disk-hangs", "")?;

            // the status itself writes
            let cause = format!("The disk of {} has not finished a write", short(hung));
            let offline = format!("{}:7443\tvoter\tno", hung.address());
            wait_for_status(second, &[&cause, &offline, "No failure tolerated"])?;
            wait_for_status(hung, &[&cause, &offline])?;
            let runs_elsewhere = || {
                let is_active = ["systemctl", "is-active", "web.service"];
                second.read(is_active).or_else(|_| third.read(is_active))
            };
            wait_for_text(&["active"], runs_elsewhere)?;

            third.freeze("fleetd")?;
            wait_for_status(second, &["The cluster is not writable", &cause])?;
            third.thaw("fleetd")?;
            hung.read(["rm", "/run/disk-hangs"])?;
            wait_for_status(second, &["Any 1 of 3 machines may fail"])?;
            cluster.wait_for_members(3)?;
            wait_until_moved(cluster, "web.service", "").map(drop)
        })
    }

    fn prepare_hanging_disks(cluster: &Cluster) -> Result<()> {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stories/hanging_disk.c");
        let library = cluster.machine("m1")?.shared_storage().join("hang.so");
        let mut gcc = Command::new("gcc");
        gcc.args(["-shared", "-fPIC", source, "-o"]).arg(library);
        ensure!(gcc.status()?.success(), "cannot compile {source}");
        for machine in cluster.lab.machines() {
            let drop_in = "[Service]\nEnvironment=LD_PRELOAD=/mnt/shared/hang.so\n";
            machine.write_file("/run/systemd/system/fleet.service.d/hang.conf", drop_in)?;
            machine.read([
                "sh",
                "-c",
                "systemctl daemon-reload && systemctl restart fleet",
            ])?;
            cluster.wait_for_votes()?;
        }
        Ok(())
    }
}
