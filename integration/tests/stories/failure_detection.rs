//! With `agent_ttl=auto`, members end the lease of a machine that is off the network.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab};

use crate::eventually::wait_for_text;
use crate::leader_changes::leader;
use crate::support::{start_test_unit, wait_until_moved};

const ENDED: &str = "ended the lease of a machine that no member reaches";

#[test]
fn a_lease_ends_early_after_a_power_cut_but_not_for_a_frozen_fleetd() -> Result<()> {
    let fleet = Fleet::built()?.conf("verbosity=1");
    let cluster = Cluster::boot(Lab::unique("probes")?, 3, Backing::EmbeddedStore, &fleet)?;
    cluster.machine("m3")?.freeze("fleetd")?;
    cluster.wait_for_members(2)?;
    cluster.machine("m3")?.thaw("fleetd")?;
    cluster.wait_for_members(3)?;
    let logs = cluster.logs();
    ensure!(
        logs.contains("own=Reachable") && !logs.contains(ENDED),
        "{logs}"
    );

    start_test_unit(&cluster, "web.service")?;
    cluster.wait_for_votes()?;
    let victim = leader(&cluster)?;
    cluster.fleetctl(&format!("move web.service {}", victim.id()))?;
    victim.kill()?;
    wait_until_moved(&cluster, "web.service", victim.name())?;
    wait_for_text(&[ENDED], || Ok(cluster.logs())).map(drop)
}
