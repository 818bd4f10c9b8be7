//! Global units and `Conflicts=`.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use integration::{Cluster, Row};

use crate::eventually::wait_until_destroyed;
use crate::support::{SLEEP, stories};

/// The machines of a unit, once it is active on `count` of them.
fn active_machines(rows: &[Row], count: usize) -> Option<BTreeSet<String>> {
    let active: BTreeSet<String> = rows
        .iter()
        .filter(|row| row.active == "active")
        .map(|row| row.machine.clone())
        .collect();
    (active.len() == count && rows.len() == count).then_some(active)
}

stories! {
    global_units_run_on_every_machine(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let printed = cluster.start("everywhere.service", &format!("{SLEEP}[X-Fleet]\nGlobal=true\n"))?;
        ensure!(printed.contains("Triggered global unit everywhere.service start"), "{printed}");
        cluster.wait_where("everywhere.service", "runs on both machines", |rows| active_machines(rows, 2))?;

        let fleet = integration::Fleet::built()?.conf("agent_ttl=5s");
        cluster.grow(3, &fleet)?;
        cluster.wait_where("everywhere.service", "runs on the new machine too", |rows| active_machines(rows, 3))?;

        cluster.fleetctl("stop everywhere.service")?;
        cluster.wait_where("everywhere.service", "is stopped everywhere", |rows| {
            rows.iter().all(|row| row.active == "inactive").then_some(())
        })?;
        cluster.fleetctl("destroy everywhere.service")?;
        wait_until_destroyed(cluster, "everywhere.service")
    }

    conflicting_instances_run_on_different_machines(2, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("web@.service", &format!("{SLEEP}[X-Fleet]\nConflicts=web@*.service\n"))?;
        cluster.fleetctl("submit web@.service")?;
        cluster.fleetctl("start web@1 web@2")?;
        let (one, two) = (cluster.wait_active("web@1.service")?, cluster.wait_active("web@2.service")?);
        ensure!(one != two, "both are on {one}");

        let output = cluster.try_fleetctl("start web@3")?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success() && stderr.contains("conflicting unit web@"), "{stderr}");

        cluster.fleetctl("destroy web@1")?;
        ensure!(cluster.wait_active("web@3.service")? == one, "the pending instance runs where the conflict has ended");
        Ok(())
    }
}
