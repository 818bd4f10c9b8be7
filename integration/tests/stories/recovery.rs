//! A cluster is recovered with one machine, and the others were not lost after all.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{
    ensure_undisturbed, run_story, running_units, start_jobs, start_test_unit, stderr_of,
    wait_until_moved,
};

/// Maximum time for the machines to notice each other.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `fleetctl cluster status` on a machine contains a text.
fn wait_for_status(machine: &Machine, text: &str) -> Result<()> {
    wait_for_text(&[text], || machine.read(["fleetctl", "cluster", "status"])).map(drop)
}

/// The jobs that run on a machine, according to its systemd.
fn running_jobs(machine: &Machine) -> Result<Vec<String>> {
    let list = [
        "systemctl",
        "list-units",
        "--plain",
        "--no-legend",
        "--state=active,activating",
    ];
    let units = machine.read(list.into_iter().chain(["job@*"]))?;
    let names = units
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    Ok(names.map(str::to_owned).collect())
}

/// The administrator does what the guide says, and then the power returns on both machines at once.
fn removed_machines_start_nothing_when_their_power_returns() -> Result<()> {
    run_story("power-back-s", 3, Backing::EmbeddedStore, |cluster| {
        let before = start_jobs(cluster, 6)?;
        let (survivor, others) = (cluster.machine("m1")?, ["m2", "m3"]);
        for name in others {
            cluster.machine(name)?.kill()?;
        }
        wait_for_status(survivor, "The cluster is not writable")?;
        cluster.fleetctl("cluster recover --yes")?;
        for name in others {
            cluster.fleetctl(&format!("cluster remove {}", cluster.machine(name)?.id()))?;
        }
        for (unit, (machine, _)) in &before {
            if machine != "m1" {
                wait_until_moved(cluster, unit, machine)?;
            }
        }
        let staying = running_units(cluster)?;

        for name in others {
            cluster.machine(name)?.boot()?;
        }
        for name in others {
            let machine = cluster.machine(name)?;
            wait_for_status(
                machine,
                "This machine was removed from the cluster, which continues at",
            )?;
            ensure!(
                running_jobs(machine)?.is_empty(),
                "{name} has started units"
            );
        }
        // it remembers that when it cannot ask any more
        survivor.cut()?;
        for name in others {
            cluster
                .machine(name)?
                .read(["systemctl", "restart", "fleet.service"])?;
        }
        for name in others {
            let machine = cluster.machine(name)?;
            wait_for_status(
                machine,
                "This machine was removed from the cluster, which continues at",
            )?;
            ensure!(
                running_jobs(machine)?.is_empty(),
                "{name} has started units"
            );
        }
        survivor.heal()?;
        let join = cluster.fleetctl("cluster token")?;
        cluster.machine("m2")?.read(["sh", "-c", join.trim()])?;
        cluster.wait_for_members(2)?;
        ensure_undisturbed(cluster, &staying)
    })
}

#[test]
fn machines_whose_power_returns_join_the_recovered_cluster() -> Result<()> {
    run_story("rejoin-s", 3, Backing::EmbeddedStore, |cluster| {
        let mut staying = start_jobs(cluster, 6)?;
        staying.retain(|_, (machine, _)| machine == "m1");
        let survivor = cluster.machine("m1")?;
        for name in ["m2", "m3"] {
            cluster.machine(name)?.kill()?;
        }
        wait_for_status(survivor, "The cluster is not writable")?;
        let refused = cluster.try_fleetctl("stop job@1.service")?;
        ensure!(!refused.status.success(), "a write without a majority");
        cluster.fleetctl("cluster recover --yes")?;
        start_test_unit(cluster, "alone.service")?;
        for name in ["m2", "m3"] {
            cluster.machine(name)?.boot()?;
        }
        cluster.wait_for_members(3)?;
        wait_for_status(
            cluster.machine("m2")?,
            "Its previous store is in /var/lib/fleet/store.old-1",
        )?;
        wait_for_status(survivor, "Any 1 of 3 machines may fail")?;
        ensure_each_runs_once(cluster)?;
        ensure_undisturbed(cluster, &staying)
    })
}

/// The others were only cut off, so that they have continued as well.
fn two_clusters_become_one_when_they_meet() -> Result<()> {
    run_story("meet-s", 3, Backing::EmbeddedStore, |cluster| {
        let mut staying = start_jobs(cluster, 6)?;
        staying.retain(|_, (machine, _)| machine == "m1");
        let survivor = cluster.machine("m1")?;
        survivor.cut()?;
        wait_for_status(survivor, "The cluster is not writable")?;
        cluster.fleetctl("cluster recover --yes")?;
        start_test_unit(cluster, "alone.service")?;
        wait_for_status(cluster.machine("m2")?, "The cluster is writable")?;

        survivor.heal()?;
        cluster.wait_for_members(3)?;
        wait_for_status(survivor, "Any 1 of 3 machines may fail")?;
        ensure_each_runs_once(cluster)?;
        ensure_undisturbed(cluster, &staying)
    })
}

fn a_machine_that_knows_no_member_finds_the_cluster_and_is_not_recovered() -> Result<()> {
    run_story("stale-s", 2, Backing::EmbeddedStore, |cluster| {
        cluster.machine("m2")?.kill()?;
        cluster.wait_for_members(1)?;
        cluster.grow(5, &crate::support::fleet()?)?;
        cluster.wait_for_votes()?;
        cluster.machine("m1")?.kill()?;
        let (stale, member) = (cluster.machine("m2")?, cluster.machine("m3")?);
        stale.boot()?;
        wait_for_status(stale, "have joined while this machine was off")?;
        let recovered = stale.run(["fleetctl", "cluster", "recover", "--yes"])?;
        crate::support::ensure_failed_with(&recovered, "The cluster continues at")?;
        let join = member.read(["fleetctl", "cluster", "token"])?;
        stale.read(["sh", "-c", join.trim()])?;
        wait_for_status(stale, "The cluster is writable")
    })
}

/// The survivor has given up its store after a restore, and the others are lost before it gets a new one.
fn a_survivor_between_two_stores_says_how_to_recover() -> Result<()> {
    run_story("between-s", 3, Backing::EmbeddedStore, |cluster| {
        let mut staying = start_jobs(cluster, 6)?;
        staying.retain(|_, (machine, _)| machine == "m1");
        let (survivor, restoring) = (cluster.machine("m1")?, cluster.machine("m2")?);
        let pause_between_stores = "cd /run/systemd/system && mkdir -p fleet.service.d && \
            printf '[Service]\nExecStartPre=sh -c \"until test -e /run/go; do sleep 0.2; done\"\n' \
            >fleet.service.d/pause.conf && systemctl daemon-reload";
        survivor.read(["sh", "-c", pause_between_stores])?;
        let restore = "fleetctl cluster backup saved && fleetctl cluster restore --yes saved 2>&1";
        let said = restoring.read(["sh", "-c", restore])?;
        ensure!(said.contains("is on only 2 of 3 machines"), "{said}");
        for name in ["m2", "m3"] {
            cluster.machine(name)?.kill()?;
        }
        survivor.read(["touch", "/run/go"])?;

        let remedy =
            "mv -T /var/lib/fleet/store.old-1 /var/lib/fleet/store && systemctl restart fleet";
        wait_for_text(&[remedy], || {
            Ok(stderr_of(&cluster.try_fleetctl("cluster recover --yes")?))
        })?;
        survivor.read(["sh", "-c", remedy])?;
        let journal = survivor.journal("fleet.service")?;
        ensure!(!journal.contains("timed out. Killing"), "{journal}");
        cluster.fleetctl("cluster recover --yes")?;
        cluster.fleetctl("cluster remove m2 m3")?;
        wait_for_text(&["6"], || Ok(running_jobs(survivor)?.len().to_string()))?;
        ensure_undisturbed(cluster, &staying)
    })
}

/// Waits until each job runs on one machine, according to their systemds.
fn ensure_each_runs_once(cluster: &Cluster) -> Result<()> {
    wait_for("each job to run once", TIMEOUT, || {
        let mut jobs = Vec::new();
        for machine in cluster.lab.machines() {
            jobs.extend(running_jobs(machine).map_err(|error| format!("{error:#}"))?);
        }
        jobs.sort();
        let expected: Vec<String> = (1..=6)
            .map(|number| format!("job@{number}.service"))
            .collect();
        if jobs == expected {
            Ok(())
        } else {
            Err(format!("{jobs:?}"))
        }
    })
}

mod long {
    crate::support::tests! {
        removed_machines_start_nothing_when_their_power_returns,
        two_clusters_become_one_when_they_meet,
        a_survivor_between_two_stores_says_how_to_recover,
        a_machine_that_knows_no_member_finds_the_cluster_and_is_not_recovered,
    }
}
