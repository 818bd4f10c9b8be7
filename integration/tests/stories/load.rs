//! The load of machines and units: `fleetctl top`, and the history that each machine keeps.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};
use serde_json::Value;

use crate::support::{SLEEP, run_story, stories};

const BUSY: &str = "[Service]\nExecStart=/usr/bin/sha256sum /dev/zero\n";

fn load(cluster: &Cluster, query: &str) -> Result<Value> {
    let url = format!("http://fleet/fleet/v2/load?{query}");
    let curl = ["curl", "-sS", "--unix-socket", "/run/fleet.sock", &url];
    Ok(serde_json::from_str(&cluster.machine("m1")?.read(curl)?)?)
}

stories! {
    top_names_the_busy_unit_of_another_machine(2, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.ensure_certificates()?;
        cluster.start("asleep.service", SLEEP)?;
        cluster.start("busy.service", &format!("{BUSY}[X-Fleet]\nMachineMetadata=name=m2\n"))?;
        let top = cluster.fleetctl("top")?;
        let mut rows = top.lines().skip_while(|line| !line.starts_with("UNIT")).skip(1);
        let mut next = || Vec::from_iter(rows.next().unwrap_or_default().split_whitespace());
        ensure!(matches!(next()[..], ["busy.service", "m2", cpu, ..] if cpu != "0%"), "{top}");
        ensure!(matches!(next()[..], ["asleep.service", _, "0%", ..]), "{top}");
        ensure!(next().is_empty(), "the machines' own units are listed: {top}");

        let top = cluster.fleetctl("top busy")?;
        ensure!(top.contains("\nm2 ") && !top.contains("m1") && !top.contains("asleep"), "{top}");
        let refused = load(cluster, "view=all")?;
        ensure!(refused["error"]["code"] == 400, "{refused}");
        Ok(())
    }
}

fn a_machine_keeps_the_history_of_itself_and_its_units() -> Result<()> {
    run_story("load-history", 1, Backing::EmbeddedStore, |cluster| {
        cluster.start("asleep.service", SLEEP)?;
        wait_for("a sample", Duration::from_secs(150), || {
            let load = load(cluster, "unit=asleep.service&view=history")?;
            let sample = &load["machines"][0]["units"][0]["history"][0]["value"];
            ensure!(sample["memoryBytes"].as_u64() > Some(0), "{load}");
            Ok(())
        })?;
        let load = load(cluster, "view=history")?;
        let machine = &load["machines"][0];
        ensure!(machine["history"][0]["time"].is_u64(), "{load}");
        ensure!(machine["units"][0]["history"].is_null(), "{load}");
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_machine_keeps_the_history_of_itself_and_its_units,
    }
}
