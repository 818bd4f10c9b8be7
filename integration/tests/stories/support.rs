//! What stories share: clusters, both kinds of store, and checks that units were not disturbed.

mod declare;
pub(crate) mod guide;
pub(crate) mod new_servers;
pub(crate) mod replicated;
pub(crate) mod shared_cluster;

use std::collections::BTreeMap;
use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, wait_for};

pub(crate) use self::declare::{stories, tests};

/// A service that runs until it is stopped.
pub(crate) const SLEEP: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

/// `agent_ttl=` of the clusters.
pub(crate) const TTL: Duration = Duration::from_secs(5);

/// The default `etcd_key_prefix=`.
pub(crate) const KEY_PREFIX: &str = "/_coreos.com/fleet/";

/// Boots a cluster with the given number of machines.
pub(crate) fn cluster(name: &str, machines: usize, backing: Backing) -> Result<Cluster> {
    Cluster::boot(Lab::unique(name)?, machines, backing, &fleet()?)
}

/// fleet with the configuration of the stories.
pub(crate) fn fleet() -> Result<Fleet> {
    Ok(Fleet::built()?.conf("agent_ttl=5s").conf("verbosity=1"))
}

/// Boots a cluster and runs a story.
pub(crate) fn run_story(
    name: &str,
    machines: usize,
    backing: Backing,
    story: fn(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let mut cluster = cluster(&lab_name(name), machines, backing)?;
    run_on(&mut cluster, name, backing, story)
}

/// Runs a story. An error includes the logs of every fleetd.
pub(crate) fn run_on(
    cluster: &mut Cluster,
    name: &str,
    backing: Backing,
    story: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    story(cluster).map_err(|error| anyhow!("{name}, on {backing}: {error:#}\n{}", cluster.logs()))
}

/// Shortens the name of a story to a valid name of a lab: its beginning, a hash, and the letter of
/// the store.
fn lab_name(story: &str) -> String {
    let name = story.replace('_', "-");
    let (full_name, store_letter) = name.split_at(name.len() - 2);
    let beginning = full_name
        .get(..13)
        .unwrap_or(full_name)
        .trim_end_matches('-');
    let hash = full_name.bytes().fold(0_u16, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    format!("{beginning}-{hash:04x}{store_letter}")
}

/// Runs a script on a machine, and returns its output.
pub(crate) fn shell(cluster: &Cluster, machine: &str, script: &str) -> Result<String> {
    cluster.machine(machine)?.read(["sh", "-euc", script])
}

/// Checks that `fleetctl` has returned 1 and printed a message.
pub(crate) fn ensure_failed_with(outcome: &Output, message: &str) -> Result<()> {
    let stderr = stderr_of(outcome);
    let is_expected = outcome.status.code() == Some(1) && stderr.contains(message);
    ensure!(is_expected, "{}: {stderr}", outcome.status);
    Ok(())
}

/// Copies a directory in `unitfiles`, such as `shop`, to the directory in which `fleetctl` runs.
pub(crate) fn copy_unit_files(cluster: &Cluster, directory: &str) -> Result<()> {
    cluster.fleetctl_machine()?.copy_example(directory)
}

/// Gives a new cluster what another one has in `/mnt/shared`.
pub(crate) fn copy_shared_storage(from: &Cluster, to: &Cluster) -> Result<()> {
    let paths = [
        from.machine("m1")?.shared_storage(),
        to.machine("m1")?.shared_storage(),
    ];
    ensure!(
        std::process::Command::new("cp")
            .arg("-aT")
            .args(paths)
            .status()?
            .success()
    );
    Ok(())
}

/// Replaces a text in a file below the directory in which `fleetctl` runs.
pub(crate) fn edit(cluster: &Cluster, name: &str, old: &str, new: &str) -> Result<()> {
    let file = cluster
        .fleetctl_machine()?
        .read_file(format!("/root/units/{name}"))?;
    let text = String::from_utf8(file)?;
    ensure!(text.contains(old), "{name} has no {old:?}:\n{text}");
    cluster.write_unit(name, &text.replace(old, new))
}

/// The machine and the main process of each unit. Equal before and after a fault if no unit was
/// disturbed.
pub(crate) type RunningUnits = BTreeMap<String, (String, String)>;

/// The units that fleet lists, with their main processes as systemd reports them.
pub(crate) fn running_units(cluster: &Cluster) -> Result<RunningUnits> {
    // after a power cut, fleet lists the states of the previous boot until its lease ends
    wait_for("fleet and systemd to agree", TTL * 12, || {
        listed_units(cluster).map_err(|error| format!("{error:#}"))
    })
}

fn listed_units(cluster: &Cluster) -> Result<RunningUnits> {
    let rows = cluster.units()?;
    rows.into_iter()
        .map(|row| {
            let pid = cluster.machine(&row.machine)?.main_pid(&row.unit)?;
            ensure!(row.sub != "running" || pid != "0", "no process: {row:?}");
            Ok((row.unit, (row.machine, pid)))
        })
        .collect()
}

/// Starts `count` units named `job@N.service`.
pub(crate) fn start_jobs(cluster: &Cluster, count: usize) -> Result<RunningUnits> {
    cluster.write_unit("job@.service", SLEEP)?;
    let names: Vec<String> = (1..=count).map(|n| format!("job@{n}.service")).collect();
    cluster.fleetctl(&format!("start {}", names.join(" ")))?;
    running_units(cluster)
}

/// Checks with each machine's systemd that all units still have the same main process.
pub(crate) fn ensure_undisturbed(cluster: &Cluster, before: &RunningUnits) -> Result<()> {
    for (unit, (machine, pid)) in before {
        let current_pid = cluster.machine(machine)?.main_pid(unit)?;
        ensure!(
            current_pid == *pid,
            "{unit} on {machine} had process {pid}, now {current_pid}"
        );
    }
    Ok(())
}

/// Starts a new unit and waits until it is active. The leader and the agent have then processed
/// everything that happened before.
pub(crate) fn start_test_unit(cluster: &Cluster, name: &str) -> Result<String> {
    cluster.start(name, SLEEP)?;
    cluster.wait_active(name)
}

/// Waits until a unit on one machine has this ActiveState.
pub(crate) fn wait_for_state(cluster: &Cluster, unit: &str, active: &str) -> Result<()> {
    cluster.wait_where(unit, &format!("is {active}"), |rows| match rows {
        [row] if row.active == active => Some(()),
        _ => None,
    })
}

/// Waits until a unit is active on another machine than `old`, and on no other. Returns that
/// machine.
pub(crate) fn wait_until_moved(cluster: &Cluster, unit: &str, old: &str) -> Result<String> {
    cluster.wait_where(unit, "runs on another machine only", |rows| match rows {
        [row] if row.machine != old && row.active == "active" => Some(row.machine.clone()),
        _ => None,
    })
}

/// Runs `etcdctl` on the store of the cluster.
pub(crate) fn etcdctl(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = cluster.etcdctl(arguments)?;
    ensure!(
        output.status.success(),
        "etcdctl {arguments:?}: {}",
        stderr_of(&output)
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The standard error of a command as text.
pub(crate) fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Seconds since the host booted. All machines of the lab share this clock.
pub(crate) fn host_uptime() -> Result<f64> {
    parse_uptime(&std::fs::read_to_string("/proc/uptime").context("reading /proc/uptime")?)
}

/// Reads a copy of `/proc/uptime` that a unit's command has made on a machine, which may be off.
pub(crate) fn read_uptime_copy(cluster: &Cluster, machine: &str, path: &str) -> Result<f64> {
    let text = cluster.machine(machine)?.read_file(path)?;
    parse_uptime(&String::from_utf8_lossy(&text))
}

fn parse_uptime(text: &str) -> Result<f64> {
    let seconds = text.split(' ').next().unwrap_or_default();
    seconds
        .parse()
        .with_context(|| format!("/proc/uptime: {text:?}"))
}

/// When a unit last became active, in seconds since the host booted.
pub(crate) fn active_since(cluster: &Cluster, machine: &str, unit: &str) -> Result<f64> {
    let text = cluster
        .machine(machine)?
        .property(unit, "ActiveEnterTimestampMonotonic")?;
    let micros: f64 = text.parse().with_context(|| format!("{unit}: {text:?}"))?;
    Ok(micros / 1e6)
}

/// Makes the store's history grow. Ends with the first write that fails.
pub(crate) fn write_megabytes(cluster: &Cluster, megabytes: u32) -> Result<()> {
    let value = "x".repeat(100_000);
    (0..megabytes * 10).try_for_each(|_| etcdctl(cluster, &["put", "/stuffing", &value]).map(drop))
}
