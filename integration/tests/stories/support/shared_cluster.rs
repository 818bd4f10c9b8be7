//! Clusters that stories use one after the other, instead of booting their own.
//!
//! Such a story causes no fault and changes nothing but units and files in `/root`. Both are removed
//! after it. Journals and events stay, so it does not count their entries.

use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use integration::{Backing, Cluster, wait_for};

use super::{cluster, run_on};
use crate::eventually::TIMEOUT;

/// The clusters of one and of two machines. The lab's guard removes them when this process ends.
static CLUSTERS: [Mutex<Option<Cluster>>; 2] = [const { Mutex::new(None) }; 2];

const BACKING: Backing = Backing::EmbeddedStore;

const DESTROY_ALL: &str =
    "fleetctl list-unit-files --no-legend --fields=unit | xargs -r -d '\\n' fleetctl destroy";

/// Waits for the cluster with this number of machines, and runs a story on it.
pub(crate) fn run_story(
    name: &str,
    machines: usize,
    story: fn(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let shared = CLUSTERS.get(machines - 1);
    let shared = shared.context("shared clusters have one or two machines")?;
    let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
    // a story that fails does not put the cluster back, and the next one boots another
    let mut cluster = match shared.take() {
        Some(cluster) => cluster,
        None => cluster(&format!("shared-{machines}"), machines, BACKING)?,
    };
    run_on(&mut cluster, name, BACKING, |cluster| {
        story(cluster)?;
        clean(cluster).context("cleaning the shared cluster")
    })?;
    *shared = Some(cluster);
    Ok(())
}

fn clean(cluster: &Cluster) -> Result<()> {
    let machine = cluster.fleetctl_machine()?;
    machine.read(["sh", "-c", DESTROY_ALL])?;
    wait_for("all units to be gone", TIMEOUT, || match cluster.units() {
        Ok(rows) if rows.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    for machine in cluster.lab.machines() {
        machine.read(["find", "/root", "-mindepth", "1", "-delete"])?;
    }
    Ok(())
}
