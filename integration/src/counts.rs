//! Counts what a cluster does for some work. Unlike times, counts hardly depend on the host's load.

use anyhow::{Context, Result};

use crate::{Cluster, Machine};

/// Starts a monitor that logs all calls to systemd in `/run/calls`. Waits for `NameLost`, which the
/// bus sends when a connection has become a monitor.
const MONITOR_BUS: &str =
    "systemd-run --quiet -p StandardOutput=file:/run/calls dbus-monitor --system \
        --profile type=method_call,destination=org.freedesktop.systemd1
    until grep -qs NameLost /run/calls; do sleep 0.05; done";

/// Prints the number of calls in `/run/calls`. The monitor may lag, so the script first sends a
/// ping and waits until that is logged. Pings are not counted.
const COUNT_CALLS: &str = "mark=/mark$(date +%s%N)
    busctl call org.freedesktop.systemd1 $mark org.freedesktop.DBus.Peer Ping
    until grep -q $mark /run/calls; do sleep 0.05; done
    awk '/^mc/ && !/Ping$/ { calls++ } END { print calls + 0 }' /run/calls";

/// What all machines together have done.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Calls to systemd over the bus.
    pub bus_calls: f64,
    /// Transactions that have changed the store.
    pub transactions: f64,
    /// Records that watches have delivered.
    pub watch_events: f64,
    /// Calls of `fsync` and `fdatasync` by fleetd.
    pub flushes: f64,
    /// Allocations of memory by fleetd.
    pub allocations: f64,
}

/// A cluster whose work is counted, which slows it down.
pub struct Counter<'a>(&'a Cluster);

impl<'a> Counter<'a> {
    /// Restarts each fleetd with `counts.c`, and monitors each bus until the machine is shut down.
    ///
    /// # Errors
    /// A command on a machine fails.
    pub fn install(cluster: &'a Cluster) -> Result<Self> {
        cluster.preload("counts", include_str!("counts.c"))?;
        for machine in cluster.lab.machines() {
            machine.read(["sh", "-ec", MONITOR_BUS])?;
        }
        Ok(Counter(cluster))
    }

    /// Runs `work`, and returns what it costs for each of its units.
    ///
    /// # Errors
    /// The work fails, or a count cannot be read.
    pub fn per_unit<T>(&self, units: usize, work: impl FnOnce() -> Result<T>) -> Result<Counts> {
        let before = self.read()?;
        work()?;
        let after = self.read()?;
        let share = |count: fn(&Counts) -> f64| (count(&after) - count(&before)) / units as f64;
        Ok(Counts {
            bus_calls: share(|counts| counts.bus_calls),
            transactions: share(|counts| counts.transactions),
            watch_events: share(|counts| counts.watch_events),
            flushes: share(|counts| counts.flushes),
            allocations: share(|counts| counts.allocations),
        })
    }

    fn read(&self) -> Result<Counts> {
        let Counter(cluster) = self;
        let answer = get(cluster.fleetctl_machine()?, "fleet/v2/revision")?;
        let revision = serde_json::from_str::<serde_json::Value>(&answer)?["revision"].as_f64();
        let mut counts = Counts {
            transactions: revision.with_context(|| format!("no revision in {answer}"))?,
            ..Counts::default()
        };
        for machine in cluster.lab.machines() {
            let number =
                |script| anyhow::Ok(machine.read(["sh", "-ec", script])?.trim().parse::<f64>()?);
            // `counts.c` keeps two 64-bit counters in this file: allocations, then flushes
            counts.allocations += number("od -An -tu8 -N8 /run/fleet/counts")?;
            counts.flushes += number("od -An -tu8 -j8 /run/fleet/counts")?;
            counts.bus_calls += number(COUNT_CALLS)?;
            counts.watch_events += watch_events(machine)?;
        }
        Ok(counts)
    }
}

fn watch_events(machine: &Machine) -> Result<f64> {
    let metrics = get(machine, "metrics")?;
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix("fleet_registry_watch_events_total "));
    Ok(value.context("no metric of watch events")?.parse()?)
}

fn get(machine: &Machine, path: &str) -> Result<String> {
    let url = format!("localhost/{path}");
    machine.read(["curl", "-sSf", "--unix-socket", "/run/fleet.sock", &url])
}
