//! Hostnames in place of machine IDs.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::support::run_story;

/// Maximum time until a machine without power counts as lost.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What a command prints on a terminal of the first machine.
fn on_terminal(cluster: &Cluster, command: &str) -> Result<String> {
    let machine = cluster.machine("m1")?;
    machine.read(["script", "-qec", command, "/dev/null"])
}

#[test]
fn machines_are_known_by_their_names_even_without_power() -> Result<()> {
    run_story("names-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.fleetctl("cordon m2")?;
        let machines = on_terminal(cluster, "fleetctl list-machines")?;
        let has = |text: &str, name: &str, state: &str| {
            let mut lines = text.lines();
            lines.any(|line| line.contains(name) && line.contains(state))
        };
        ensure!(has(&machines, "m1 ", " online"), "{machines}");
        ensure!(has(&machines, "m2 ", " cordoned"), "{machines}");
        let in_pipe = cluster.fleetctl("list-machines --no-legend --fields=machine")?;
        ensure!(!in_pipe.contains('m'), "not only IDs: {in_pipe}");
        let in_pipe = cluster.fleetctl("cluster status")?;
        ensure!(!in_pipe.contains("m2"), "not only IDs: {in_pipe}");

        cluster.machine("m3")?.kill()?;
        wait_for("the loss of m3", TIMEOUT, || {
            let list = on_terminal(cluster, "fleetctl list-machines");
            match list {
                Ok(list) if has(&list, "m3 ", " off") || has(&list, "m3 ", " lost") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        cluster.fleetctl("cluster remove m3")?;
        let status = on_terminal(cluster, "fleetctl cluster status")?;
        ensure!(status.contains("m2") && !status.contains("m3"), "{status}");
        Ok(())
    })
}
