//! A new version reaches the instances of a service one after the other.

use std::collections::BTreeSet;
use std::process::Output;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::support::{
    active_since, ensure_failed_with, ensure_undisturbed, run_story, running_units, stderr_of,
    stories,
};

/// `UpdateSettleSec=` of the service, in seconds.
const SETTLE_TIME: f64 = 3.0;
const INSTANCES: &str = "web@1 web@2 web@3";
/// Longer than the election of a leader and the update of all instances.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Writes a version of the template.
fn write_version(cluster: &Cluster, command: &str) -> Result<()> {
    let text = format!(
        "[Service]\nExecStart={command}\n[X-Fleet]\nConflicts=web@*.service\nUpdateSettleSec={SETTLE_TIME}\n"
    );
    cluster.write_unit("web@.service", &text)
}

/// The hashes of the instances' unit files.
fn versions(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let table = cluster.fleetctl("list-unit-files --no-legend --fields=unit,hash")?;
    let is_instance = |row: &&str| row.starts_with("web@") && !row.starts_with("web@.");
    let rows = table.lines().filter(is_instance);
    let hashes = rows.filter_map(|row| row.split_whitespace().nth(1));
    Ok(hashes.map(str::to_owned).collect())
}

fn wait_for_first_update(cluster: &Cluster) -> Result<()> {
    wait_for(
        "the first instance to be updated",
        TIMEOUT,
        || match versions(cluster) {
            Ok(versions) if versions.len() == 2 => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
}

stories! {
    a_release_is_rolled_out_and_a_broken_one_withdrawn(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        write_version(cluster, "/bin/sleep infinity")?;
        cluster.fleetctl(&format!("start {INSTANCES}"))?;

        write_version(cluster, "/bin/sleep 30d")?;
        cluster.fleetctl(&format!("start --replace {INSTANCES}"))?;
        let updated = running_units(cluster)?;
        let mut starts = Vec::new();
        for (unit, (machine, _)) in &updated {
            starts.push(active_since(cluster, machine, unit)?);
        }
        starts.sort_by(f64::total_cmp);
        ensure!(starts.windows(2).all(|pair| pair[1] - pair[0] >= SETTLE_TIME), "{starts:?}");

        for restart in ["no", "always"] {
            let script = "echo the port is in use; sleep 1; exit 1";
            write_version(cluster, &format!("/bin/sh -c \"{script}\"\nRestart={restart}"))?;
            let failed = cluster.try_fleetctl(&format!("start --replace {INSTANCES}"))?;
            let stderr = stderr_of(&failed);
            ensure!(failed.status.code() == Some(1), "{}: {stderr}", failed.status);
            ensure!(stderr.contains("web@1.service") && stderr.contains("the port is in use"), "{stderr}");
            ensure!(versions(cluster)?.len() == 1, "{stderr}");
            ensure!(cluster.fleetctl("cat web@1")?.contains("sleep 30d"));
            cluster.wait_active("web@1.service")?;
            let mut others = updated.clone();
            others.remove("web@1.service");
            ensure_undisturbed(cluster, &others)?;
        }

        let history = cluster.fleetctl("history web@2")?;
        ensure!(history.lines().count() == 3 && history.contains("root@m1"), "{history}");
        // the last change was withdrawn: only --to goes back further
        cluster.fleetctl("undo web@")?;
        ensure!(cluster.fleetctl("cat web@2")?.contains("sleep 30d"));
        let first = history.lines().last().and_then(|line| line.split('\t').next());
        cluster.fleetctl(&format!("undo web@ --to {}", first.unwrap_or_default()))?;
        ensure!(versions(cluster)?.len() == 1);
        ensure!(cluster.fleetctl("cat web@2")?.contains("sleep infinity"));
        Ok(())
    }
}

#[test]
fn a_release_repairs_a_service_that_keeps_crashing() -> Result<()> {
    run_story("rollout-repair-s", 1, Backing::EmbeddedStore, |cluster| {
        let version = |command: &str| {
            format!(
                "[Service]\nExecStart={command}\nRestart=always\n[X-Fleet]\nUpdateSettleSec=1\n"
            )
        };
        let broken = version("/bin/sh -c \"echo the port is in use; sleep 1; exit 1\"");
        cluster.write_unit("web@.service", &broken)?;
        // a busy machine may report the first crash as a failed start
        cluster.fleetctl("start --no-block web@1 web@2")?;
        for unit in ["web@1.service", "web@2.service"] {
            let machine = cluster.machine("m1")?;
            wait_for("systemd to restart the unit", TIMEOUT, || {
                match machine.property(unit, "NRestarts") {
                    Ok(count) if count != "0" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })?;
        }
        cluster.write_unit("web@.service", &version("/bin/sleep infinity"))?;
        cluster.fleetctl("start --replace web@1 web@2")?;
        ensure!(cluster.fleetctl("cat web@2")?.contains("sleep infinity"));
        Ok(())
    })
}

/// Writes a version of an application with three instances on different machines.
fn write_app(cluster: &Cluster, command: &str) -> Result<()> {
    let text = format!(
        "[Service]\nExecStart={command}\n\
         [X-Fleet]\nInstances=3\nConflicts=web@*.service\nUpdateSettleSec=5\n"
    );
    cluster.write_unit("app/web@.service", &text)
}

/// Checks that a unit runs on so many machines, and everywhere with this command.
fn ensure_runs(cluster: &Cluster, unit: &str, machines: usize, command: &str) -> Result<()> {
    let rows = cluster.units()?.into_iter().filter(|row| row.unit == unit);
    let rows: Vec<_> = rows.collect();
    ensure!(rows.len() == machines, "{rows:?}");
    for row in &rows {
        let machine = cluster.machine(&row.machine)?;
        let started = machine.property(unit, "ExecStart")?;
        ensure!(
            row.active == "active" && started.contains(command),
            "{row:?}: {started}"
        );
    }
    Ok(())
}

/// Applies the application. When the first instance has the new version, calls `fault`. Returns the
/// outcome of the command.
fn apply_during(cluster: &Cluster, fault: impl FnOnce() -> Result<()>) -> Result<Output> {
    thread::scope(|scope| {
        let command = scope.spawn(|| cluster.try_fleetctl("apply app"));
        wait_for_first_update(cluster)?;
        fault()?;
        let outcome = command.join();
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn a_global_unit_is_updated_machine_by_machine() -> Result<()> {
    run_story("rollout-global-s", 3, Backing::EmbeddedStore, |cluster| {
        let write = |command: &str| {
            let text = format!(
                "[Service]\nExecStart={command}\n[X-Fleet]\nGlobal=true\nUpdateSettleSec=2\n"
            );
            cluster.write_unit("node.service", &text)
        };
        write("/bin/sleep infinity")?;
        cluster.fleetctl("start node.service")?;
        cluster.wait_where("node.service", "runs on all machines", |rows| {
            let all_run = rows.len() == 3 && rows.iter().all(|row| row.active == "active");
            all_run.then_some(())
        })?;

        write("/bin/sleep 30d")?;
        let updated = cluster.fleetctl("start --replace node.service")?;
        ensure!(updated.contains("launched on 3 machines"), "{updated}");
        ensure_runs(cluster, "node.service", 3, "sleep 30d")?;

        write("/bin/sh -c \"echo the port is in use; exit 1\"")?;
        let withdrawn = cluster.try_fleetctl("start --replace node.service")?;
        ensure_failed_with(&withdrawn, "the port is in use")?;
        ensure_runs(cluster, "node.service", 3, "sleep 30d")
    })
}

fn an_interrupted_rollout_ends_in_one_version() -> Result<()> {
    run_story("rollout-faults-s", 3, Backing::EmbeddedStore, |cluster| {
        write_app(cluster, "/bin/sleep infinity")?;
        cluster.fleetctl("apply app")?;

        write_app(cluster, "/bin/sleep 10d")?;
        let replaced = apply_during(cluster, || {
            write_app(cluster, "/bin/sleep 20d")?;
            cluster.fleetctl("apply app").map(drop)
        })?;
        ensure_failed_with(&replaced, "Deployment 2 of set app was replaced")?;
        for unit in INSTANCES.split(' ') {
            ensure_runs(cluster, &format!("{unit}.service"), 1, "sleep 20d")?;
        }

        // an instance that has not had its turn, on another machine than fleetctl
        let running = running_units(cluster)?;
        let waiting = ["web@3.service", "web@2.service"].into_iter();
        let (unit, machine) = waiting
            .map(|unit| (unit, running[unit].0.as_str()))
            .find(|(_, machine)| *machine != "m1")
            .context("two instances on m1")?;
        let machine = cluster.machine(machine)?;
        write_app(cluster, "/bin/sleep 30d")?;
        let without_machine = apply_during(cluster, || machine.kill())?;
        ensure_failed_with(
            &without_machine,
            &format!("Unable to start {unit}: no machine"),
        )?;
        ensure!(versions(cluster)?.len() == 1);

        machine.boot()?;
        cluster.wait_active(unit)?;
        for unit in INSTANCES.split(' ') {
            ensure_runs(cluster, &format!("{unit}.service"), 1, "sleep 30d")?;
        }
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_global_unit_is_updated_machine_by_machine,
        an_interrupted_rollout_ends_in_one_version,
    }
}
