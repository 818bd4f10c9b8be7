//! The status says where a unit without a `VolumeMode=` has left its writes.

use anyhow::{Result, ensure};
use integration::{Backing, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output};
use crate::support::{SLEEP, run_story, shell};

#[test]
fn the_status_names_the_machine_with_writes_that_a_unit_has_left() -> Result<()> {
    run_story("left-behind", 2, Backing::EmbeddedStore, |cluster| {
        cluster.fleetctl("cordon m1")?;
        for name in ["site", "idle"] {
            let unit = format!("{SLEEP}StateDirectory={name}\n");
            cluster.start(&format!("{name}.service"), &unit)?;
        }
        cluster.fleetctl("uncordon m1")?;
        shell(cluster, "m2", "echo order >/var/lib/site/orders")?;
        cluster.fleetctl("move idle m1")?;
        cluster.fleetctl("move site m1")?;

        let report = "site.service has left data in /var/lib/site on";
        wait_for_output(cluster, "cluster status", report)?;
        // it is no fault, and the verdict stays in the last line
        let status = cluster.fleetctl("--strict cluster status")?;
        let verdict = status.lines().last().unwrap_or_default();
        ensure!(verdict.starts_with("The cluster is writable"), "{status}");
        ensure!(!status.contains("idle.service has left"), "{status}");

        let mut quoted = status.split('"');
        let remedy = quoted.find_map(|text| text.strip_prefix("fleetctl volume remove"));
        cluster.fleetctl(&format!(
            "volume remove --yes {}",
            remedy.unwrap_or_default()
        ))?;
        wait_for("the end of the report", TIMEOUT, || {
            match cluster.fleetctl("cluster status") {
                Ok(status) if !status.contains(report) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    })
}
