//! The machines watch what "What each machine reads" in `docs/internals/architecture.md` says.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use super::deploy_with_all_features;
use crate::support::{SLEEP, run_story};

const ARCHITECTURE: &str = include_str!("../../../../docs/internals/architecture.md");

/// How the watch of all records is listed.
const MIRROR: &str = "";

/// Has fleetd log its state, and prints that line.
const DUMP_STATE: &str = r#"dumps() { journalctl -u fleet -o cat | grep '^{"'; }
    before=$(dumps | wc -l)
    kill -USR1 $(systemctl show -P MainPID fleet)
    until [ $(dumps | wc -l) -gt $before ]; do sleep 0.05; done
    dumps | tail -1"#;

#[test]
fn machines_watch_only_their_own_records_and_those_in_the_table() -> Result<()> {
    run_story("costs-reads", 3, Backing::EmbeddedStore, |cluster| {
        deploy_with_all_features(cluster)?;
        let with_data = format!("{SLEEP}StateDirectory=db\n[X-Fleet]\nVolumeMode=follow\n");
        cluster.start("db.service", &with_data)?;
        wait_for("the watches", std::time::Duration::from_secs(60), || {
            check_watches(cluster).map_err(|error| format!("{error:#}"))
        })
    })
}

fn check_watches(cluster: &Cluster) -> Result<()> {
    let (listed, mut unused) = (listed_keys()?, listed_keys()?);
    for machine in cluster.lab.machines() {
        let (watches, leads) = watches(machine)?;
        let mirrors = watches.iter().filter(|key| *key == MIRROR).count();
        // the machine with fleetctl keeps its mirror for a while after each command
        let has_requests = machine.id() == cluster.fleetctl_machine()?.id();
        ensure!(
            mirrors == usize::from(leads) || (has_requests && mirrors == 1),
            "{} has {mirrors} mirrors",
            machine.name()
        );
        let mut unlisted = watches.clone();
        unlisted.retain(|key| key != MIRROR && !key.contains(machine.id()));
        unlisted.retain(|key| !listed.contains(&key.as_str()));
        ensure!(
            leads || unlisted.is_empty(),
            "{} watches {unlisted:?}",
            machine.name()
        );
        unused.retain(|key| leads || !watches.iter().any(|watched| watched == key));
    }
    // this cluster has no fence command, and does not know which machine gets the volume
    unused.retain(|key| !["lost/", "set/"].contains(key));
    ensure!(unused.is_empty(), "no machine watches {unused:?}");
    Ok(())
}

/// The keys in the last column of the table.
fn listed_keys() -> Result<Vec<&'static str>> {
    let (_, section) = ARCHITECTURE
        .split_once("## What each machine reads")
        .context("the section is missing")?;
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let cells = lines.filter_map(|line| line.strip_suffix('|')?.rsplit('|').next());
    Ok(cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect())
}

/// How the keys of each watch of a machine begin, and whether the machine leads.
fn watches(machine: &Machine) -> Result<(Vec<String>, bool)> {
    let state: serde_json::Value = serde_json::from_str(&machine.read(["sh", "-c", DUMP_STATE])?)?;
    let leads = !state["Engine"]["LeadsForSeconds"].is_null();
    Ok((serde_json::from_value(state["Watches"].clone())?, leads))
}
