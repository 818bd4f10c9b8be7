//! Clusters in which earlier releases and this one run side by side, as during an upgrade of one
//! machine after the other, and back.

mod replicas;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, Version, wait_for};

use crate::eventually::TIMEOUT;
use crate::support::{
    KEY_PREFIX, RunningUnits, SLEEP, ensure_failed_with, ensure_undisturbed, etcdctl,
    read_uptime_copy, running_units,
};

/// How long fleetd may be away without an effect on its machine's units, as the manual says.
const SAFE_ABSENCE: Duration = Duration::from_millis(2500);

/// Notes when it has stopped, by the clock that all machines share.
const FENCED: &str = "[Service]\nExecStart=/bin/sleep infinity\nExecStopPost=/bin/cp /proc/uptime /root/down\n\
                      TimeoutStopSec=1\n[X-Fleet]\nFence=yes\n";

#[test]
fn machines_are_upgraded_from_the_previous_release() -> Result<()> {
    run(
        "upgrade",
        Version::PREVIOUS,
        Backing::EmbeddedStore,
        upgrade_and_return,
    )
}

/// Nothing keeps the lease of a release before 1.5.0.
fn a_slow_upgrade_restarts_only_fenced_units() -> Result<()> {
    run(
        "slow-upgrade",
        Version::V1_4,
        Backing::EmbeddedStore,
        |cluster, _| {
            let (m2, mut before) = (cluster.machine("m2")?, start_pinned_units(cluster)?);
            let fenced = before["fenced-m2.service"].clone();
            m2.write_file(
            "/etc/systemd/system/fleet.service.d/slow.conf",
            "[Service]\nExecStartPre=/bin/sh -c 'while systemctl -q is-active fenced-m2; do sleep 0.2; done'\n",
        )?;
            install_beside_units(cluster, m2, &present()?, &mut before)?;
            ensure!(before["fenced-m2.service"] != fenced);
            Ok(())
        },
    )
}

fn three_releases_work_in_one_cluster() -> Result<()> {
    run(
        "three",
        Version::V1_0,
        Backing::EmbeddedStore,
        |cluster, _| {
            install(cluster, cluster.machine("m1")?, &present()?)?;
            install(cluster, cluster.machine("m2")?, &released(Version::V1_1)?)?;
            let refused = cluster.try_fleetctl("cluster replace-ca --yes")?;
            ensure_failed_with(&refused, "upgrade it first")?;
            ["m1", "m2", "m3"]
                .into_iter()
                .try_for_each(|leader| exercise(cluster, leader))
        },
    )
}

fn deployments_of_1_2_continue_in_a_mixed_cluster() -> Result<()> {
    run(
        "mixed-sets",
        Version::V1_2,
        Backing::EmbeddedStore,
        |cluster, _| {
            let (old, new) = (cluster.machine("m1")?, cluster.machine("m2")?);
            let web = format!(
                "{SLEEP}LoadCredential=key\nEnvironment=TAG={{{{tag}}}}\n\
             [X-Fleet]\nInstances=3\nUpdateSettleSec=0\nFiles=page\n"
            );
            for machine in [old, new] {
                machine.write_file("/root/app/web@.service", &web)?;
                machine.write_file("/root/app/page", "hello")?;
                machine.write_file("/root/app/credentials/key", "{{tag}}")?;
            }
            fleetctl(old, "apply --var tag=1 app")?;
            let before = running_units(cluster)?;
            install(cluster, new, &present()?)?;
            fleetctl(new, "apply --dry-run --var tag=1 app")?;
            ensure_undisturbed(cluster, &before)?;

            // this release's fleetctl with the fleetd of 1.2.0
            fleetctl(new, "cluster user add ci --role operator")?;
            let mut user: serde_json::Value =
                serde_json::from_slice(&new.read_file("/root/ci.json")?)?;
            user["members"] = serde_json::json!([format!("{}:7443", old.address())]);
            new.write_file("/root/ci.json", user.to_string())?;
            // fleetctl would remember the other members, and might choose one of them
            let through_old = |line: &str| {
                let script =
                    format!("cd /root; rm -rf .local; fleetctl --cluster ./ci.json {line}");
                new.run(["sh", "-c", &script])
            };
            for (line, code) in [
                ("apply --dry-run --var tag=1 app", 0),
                ("apply --dry-run --var tag=2 app", 2),
                ("apply --var tag=2 app", 0),
            ] {
                let output = through_old(line)?;
                ensure!(output.status.code() == Some(code), "{line}: {output:?}");
            }
            let refused = through_old("undo --set app --keep-credentials")?;
            ensure_failed_with(&refused, "needs fleetd 1.3.0")?;

            for (leader, client) in [("m1", new), ("m2", old)] {
                elect(cluster, leader)?;
                fleetctl(client, "undo --set app")?;
            }
            fleetctl(new, "apply --dry-run --var tag=2 app").map(drop)
        },
    )
}

fn what_1_0_has_left_on_a_machine_does_no_harm() -> Result<()> {
    run(
        "leftovers",
        Version::V1_0,
        Backing::EmbeddedStore,
        |cluster, first| {
            let m1 = cluster.machine("m1")?;
            let on_m1 = format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m1\n");
            cluster.start("db.service", &format!("{on_m1}Fence=yes\n"))?;
            cluster.write_unit(
                "app/gpu.service",
                &format!("{on_m1}[Unit]\nConditionPathExists=/missing\n"),
            )?;
            cluster.fleetctl("start app/gpu.service")?;

            install(cluster, m1, &present()?)?;
            cluster.start("first.service", &on_m1)?;
            ensure!(m1.property("db.service", "NeedDaemonReload")? == "no");
            let activity = cluster.fleetctl("list-units --no-legend --fields=activity gpu")?;
            ensure!(
                ["finished", "skipped"].contains(&activity.trim()),
                "{activity}"
            );

            // 1.0.0 does not know the drop-in that keeps a fenced unit from starting without a claim
            install(cluster, m1, &released(first)?)?;
            cluster.write_unit("db.service", &on_m1)?;
            cluster.fleetctl("unload db")?;
            cluster.fleetctl("destroy db")?;
            let drop_in = "/etc/systemd/system/db.service.d/zz-fleet-fence.conf";
            m1.read_file(drop_in)?;
            install(cluster, m1, &present()?)?;
            cluster.start("second.service", &on_m1)?;
            ensure!(m1.read_file(drop_in).is_err(), "{drop_in} is still there");
            cluster.fleetctl("start db").map(drop)
        },
    )
}

/// Boots three machines with a released version.
pub(crate) fn run(
    name: &str,
    version: Version,
    backing: Backing,
    story: fn(&Cluster, Version) -> Result<()>,
) -> Result<()> {
    let cluster = Cluster::boot(Lab::unique(name)?, 3, backing, &released(version)?)?;
    story(&cluster, version)
        // the cause comes first: CI shows the beginning of a long error
        .map_err(|error| anyhow!("on {backing}: {error:#}\n{}", cluster.logs()))
}

/// A released version with its own default for `agent_ttl`, as [`present`] has.
fn released(version: Version) -> Result<Fleet> {
    Ok(Fleet::released(version)?.conf("verbosity=1"))
}

pub(crate) fn present() -> Result<Fleet> {
    Ok(Fleet::built()?.conf("verbosity=1"))
}

/// Gives each machine a unit with a fence, and one without.
fn start_pinned_units(cluster: &Cluster) -> Result<RunningUnits> {
    for machine in cluster.lab.machines() {
        let name = machine.name();
        let pinned = format!("{SLEEP}[X-Fleet]\nMachineMetadata=name={name}\n");
        cluster.start(&format!("stays-{name}.service"), &pinned)?;
        cluster.start(
            &format!("fenced-{name}.service"),
            &format!("{pinned}Fence=yes\n"),
        )?;
    }
    running_units(cluster)
}

fn upgrade_and_return(cluster: &Cluster, version: Version) -> Result<()> {
    let (previous, present) = (&released(version)?, &present()?);
    let mut before = start_pinned_units(cluster)?;
    let mut first_upgraded = None;
    for machine in cluster.lab.machines() {
        install_beside_units(cluster, machine, present, &mut before)?;
        let upgraded = *first_upgraded.get_or_insert(machine);
        if machine.name() != "m3" {
            // one leader of each release
            for leader in [upgraded.name(), "m3"] {
                exercise(cluster, leader)
                    .with_context(|| format!("{} upgraded, {leader} leads", machine.name()))?;
            }
            start_in_mixed_cluster(cluster, version)?;
        }
    }
    ensure_undisturbed(cluster, &before)?;
    exercise(cluster, "m2").context("all upgraded")?;
    start_again(cluster)?;
    for machine in cluster.lab.machines() {
        install_beside_units(cluster, machine, previous, &mut before)?;
        for leader in ["m1", "m3"] {
            exercise(cluster, leader)
                .with_context(|| format!("{} downgraded, {leader} leads", machine.name()))?;
        }
    }
    // 1.0.0 does not know that the unit was started again
    cluster.fleetctl("restart fails.service")?;
    ensure_undisturbed(cluster, &before)
}

/// Replaces fleet on one machine, with the configuration that the cluster has given it.
pub(crate) fn install(cluster: &Cluster, machine: &Machine, fleet: &Fleet) -> Result<()> {
    let config = machine.read_file("/etc/fleet/fleet.conf")?;
    let config = String::from_utf8_lossy(&config).into_owned();
    let lines = config.lines().filter(|line| {
        let is_set = |name: &str| line.starts_with(name);
        is_set("metadata") || is_set("etcd_servers")
    });
    let fleet = lines.fold(fleet.clone().disabled(), Fleet::conf);
    machine.replace_fleet(&fleet)?;
    cluster.wait_for_members(3)
}

/// As [`install`]. All units keep their processes. Only the machine's fenced unit must stop if a busy host
/// takes longer than [`SAFE_ABSENCE`] and the lease ends; it then returns.
fn install_beside_units(
    cluster: &Cluster,
    machine: &Machine,
    fleet: &Fleet,
    before: &mut RunningUnits,
) -> Result<()> {
    let fenced = format!("fenced-{}.service", machine.name());
    install(cluster, machine, fleet)?;
    // once this runs, the new fleetd has renewed the lease for the fenced units
    let witness = format!(
        "{SLEEP}[X-Fleet]\nFence=yes\nMachineMetadata=name={}\n",
        machine.name()
    );
    cluster.start("witness.service", &witness)?;
    cluster.fleetctl("destroy witness.service")?;
    let left = time_of(machine, "fleet.service", "ActiveExit")?;
    let was_slow = time_of(machine, "fleet.service", "ActiveEnter")? - left > SAFE_ABSENCE;
    // systemd forgets the times of a unit once it has stopped
    let was_stopped = time_of(machine, &fenced, "ActiveExit")? > left
        || machine.main_pid(&fenced)? != before[&fenced].1;
    if was_slow && was_stopped {
        let pid = wait_for(&format!("{fenced} to return"), TIMEOUT, || {
            match machine.main_pid(&fenced) {
                Ok(pid) if pid != "0" && pid != before[&fenced].1 => Ok(pid),
                other => Err(format!("{other:?}")),
            }
        })?;
        before.insert(fenced, (machine.name().to_owned(), pid));
    }
    ensure_undisturbed(cluster, before)
}

/// When a unit has last made this transition.
fn time_of(machine: &Machine, unit: &str, transition: &str) -> Result<Duration> {
    let micros = machine.property(unit, &format!("{transition}TimestampMonotonic"))?;
    Ok(Duration::from_micros(micros.parse()?))
}

/// Makes a machine the leader.
fn elect(cluster: &Cluster, name: &str) -> Result<()> {
    let id = cluster.machine(name)?.id();
    let key = format!("{KEY_PREFIX}leader");
    wait_for(&format!("{name} to lead"), Duration::from_secs(120), || {
        let failed = |error: anyhow::Error| format!("{error:#}");
        let leader = etcdctl(cluster, &["get", "--print-value-only", &key]).map_err(failed)?;
        if leader.contains(id) {
            return Ok(());
        }
        if !leader.trim().is_empty() {
            etcdctl(cluster, &["del", &key]).map_err(failed)?;
        }
        Err(leader)
    })
}

/// Sends all commands to a machine of each release, for units on every machine.
fn exercise(cluster: &Cluster, leader: &str) -> Result<()> {
    elect(cluster, leader)?;
    for client in ["m1", "m3"] {
        let client = cluster.machine(client)?;
        let names: Vec<String> = (1..=3)
            .map(|number| format!("unit-m{number}.service"))
            .collect();
        for (machine, unit) in cluster.lab.machines().iter().zip(&names) {
            let text = format!(
                "{SLEEP}[X-Fleet]\nMachineMetadata=name={}\n",
                machine.name()
            );
            client.write_file(format!("/root/{unit}"), text)?;
        }
        let units = names.join(" ");
        let states = |expected: &str| ensure_states(cluster, &names, expected);
        for (command, expected) in [
            ("start", "active"),
            ("stop", "inactive"),
            ("start", "active"),
            ("unload", "inactive"),
            ("start", "active"),
            ("destroy", "inactive"),
        ] {
            fleetctl(client, &format!("{command} {units}"))?;
            states(expected).with_context(|| format!("{command} on {}", client.name()))?;
        }
        move_fenced_unit(cluster, client)?;
    }
    Ok(())
}

/// Runs fleetctl on a machine. A command that hangs fails.
fn fleetctl(machine: &Machine, line: &str) -> Result<String> {
    let script = format!("cd /root && exec timeout 120 fleetctl {line}");
    machine.read(["sh", "-c", &script])
}

/// Waits until systemd says on each machine that its unit has this state.
fn ensure_states(cluster: &Cluster, units: &[String], expected: &str) -> Result<()> {
    for (machine, unit) in cluster.lab.machines().iter().zip(units) {
        let what = format!("{unit} to be {expected} on {}", machine.name());
        wait_for(&what, Duration::from_secs(60), || {
            let state = machine
                .property(unit, "ActiveState")
                .map_err(|error| format!("{error:#}"))?;
            if state == expected {
                Ok(())
            } else {
                Err(state)
            }
        })?;
    }
    Ok(())
}

/// A fenced unit visits every machine, and never runs on two of them.
fn move_fenced_unit(cluster: &Cluster, client: &Machine) -> Result<()> {
    client.write_file("/root/db.service", FENCED)?;
    fleetctl(client, "start db.service")?;
    for target in cluster.lab.machines() {
        let previous = cluster.wait_active("db.service")?;
        if previous == target.name() {
            continue;
        }
        fleetctl(client, &format!("move db.service {}", target.id()))?;
        let what = format!("db.service runs on {} only", target.name());
        cluster.wait_where("db.service", &what, |rows| match rows {
            [row] if row.machine == target.name() && row.active == "active" => Some(()),
            _ => None,
        })?;
        let stopped = read_uptime_copy(cluster, &previous, "/root/down")?;
        let started = target.property("db.service", "ExecMainStartTimestampMonotonic")?;
        let started = started.parse::<f64>()? / 1e6;
        ensure!(
            stopped < started,
            "db.service stopped on {previous} at {stopped} s and started on {} at {started} s",
            target.name()
        );
    }
    fleetctl(client, "destroy db.service").map(drop)
}

/// A fenced service whose process was killed, on m3.
fn fail(cluster: &Cluster) -> Result<()> {
    let pinned = format!("{SLEEP}[X-Fleet]\nFence=yes\nMachineMetadata=name=m3\n");
    cluster.start("fails.service", &pinned)?;
    cluster.wait_active("fails.service")?;
    let kill = ["systemctl", "kill", "--signal=KILL", "fails.service"];
    cluster.machine("m3")?.read(kill)?;
    crate::support::wait_for_state(cluster, "fails.service", "failed")
}

/// What 1.0.0 does not know waits for the last upgrade, and says so.
fn start_in_mixed_cluster(cluster: &Cluster, previous: Version) -> Result<()> {
    fail(cluster)?;
    if previous == Version::V1_0 {
        let outcome = cluster.try_fleetctl("start fails.service")?;
        ensure_failed_with(&outcome, "before all machines are upgraded")?;
        cluster.fleetctl("restart fails.service")?;
    } else {
        cluster.fleetctl("start fails.service")?;
    }
    cluster.fleetctl("destroy fails.service").map(drop)
}

/// The unit stays for the way back.
fn start_again(cluster: &Cluster) -> Result<()> {
    fail(cluster)?;
    cluster.fleetctl("start fails.service").map(drop)
}

mod long {
    use super::*;

    macro_rules! upgrades {
        ($($test:ident: $version:ident, $backing:ident;)+) => {$(
            #[test]
            fn $test() -> Result<()> {
                run("upgrade", Version::$version, Backing::$backing, upgrade_and_return)
            }
        )+};
    }

    upgrades! {
        from_1_0_on_the_embedded_store: V1_0, EmbeddedStore;
        from_1_1_on_the_embedded_store: V1_1, EmbeddedStore;
        from_1_2_on_the_embedded_store: V1_2, EmbeddedStore;
        from_1_3_on_the_embedded_store: V1_3, EmbeddedStore;
        from_1_4_on_the_embedded_store: V1_4, EmbeddedStore;
        from_1_5_on_the_embedded_store: V1_5, EmbeddedStore;
        from_1_0_on_etcd: V1_0, Etcd;
        from_1_1_on_etcd: V1_1, Etcd;
        from_1_2_on_etcd: V1_2, Etcd;
        from_1_3_on_etcd: V1_3, Etcd;
        from_1_4_on_etcd: V1_4, Etcd;
        from_1_5_on_etcd: V1_5, Etcd;
        from_1_6_on_etcd: V1_6, Etcd;
    }

    crate::support::tests! {
        a_slow_upgrade_restarts_only_fenced_units,
        three_releases_work_in_one_cluster,
        deployments_of_1_2_continue_in_a_mixed_cluster,
        what_1_0_has_left_on_a_machine_does_no_harm,
    }
}
