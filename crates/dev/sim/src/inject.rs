//! Begins and ends each kind of fault.

use anyhow::{Context as _, Result};
use fleetd::daemon::Shutdown;
use testkit::{Rng, determinism};

use crate::cluster::SimCluster;
use crate::fault::{Fault, FaultKind};
use crate::machine::{KEY_PREFIX, SimMachine};
use crate::network::LinkState;

const HOUR_SECONDS: i64 = 3_600;

impl Fault {
    /// Begins the fault.
    pub(crate) async fn begin(&self, cluster: &mut SimCluster) -> Result<()> {
        match self.kind {
            FaultKind::DisconnectStore => {
                update_all_links(cluster, |link| set_disconnected(link, true));
                Ok(())
            }
            FaultKind::KillStore => {
                cluster.store.kill().await;
                Ok(())
            }
            FaultKind::CompactStore | FaultKind::DeposeLeader if !cluster.store.is_running() => {
                Ok(())
            }
            FaultKind::CompactStore => compact_store(cluster).await,
            FaultKind::DeposeLeader => depose_leader(cluster).await,
            FaultKind::SetClock => {
                let forward = cluster.rng.percent(50);
                determinism::step_wall_clock(if forward { HOUR_SECONDS } else { -HOUR_SECONDS });
                Ok(())
            }
            FaultKind::PowerLoss => self.lose_power(cluster).await,
            FaultKind::StopFleetd => self.stop_fleetd(cluster).await,
            FaultKind::ChangeMetadata => self.change_metadata(cluster),
            kind => {
                let mut rng = cluster.rng.fork();
                begin_on_machine(kind, self.machine(cluster)?, &mut rng).await;
                Ok(())
            }
        }
    }

    /// Ends the fault.
    pub(crate) async fn end(&self, cluster: &mut SimCluster) -> Result<()> {
        let reset_connections = cluster.rng.percent(50);
        match self.kind {
            FaultKind::DisconnectStore => {
                update_all_links(cluster, |link| set_disconnected(link, false));
                return Ok(());
            }
            FaultKind::KillStore => return cluster.store.restart().await,
            _ => {}
        }
        let machine = self.machine(cluster)?;
        match self.kind {
            FaultKind::Disconnect | FaultKind::BlockRequests | FaultKind::BlockResponses => {
                machine.link.update(|link| set_disconnected(link, false));
                if reset_connections {
                    machine.link.reset_connections();
                }
            }
            FaultKind::SlowNetwork => machine.link.update(|link| link.max_delay_millis = 0),
            FaultKind::FlakyNetwork => machine.link.update(|link| link.break_percent = 0),
            FaultKind::FreezeFleetd => machine.set_frozen(false),
            FaultKind::SystemdUnreachable => machine.systemd().set_unreachable(false),
            FaultKind::InterruptFleetd if machine.runs_fleetd() => {
                machine.stop_fleetd(Shutdown::KeepUnits).await;
                machine.start_fleetd().await;
            }
            FaultKind::KillFleetd
            | FaultKind::RestartFleetd
            | FaultKind::StopFleetd
            | FaultKind::PowerLoss => {
                machine.start_fleetd().await;
            }
            _ => {}
        }
        Ok(())
    }

    fn machine<'a>(&self, cluster: &'a mut SimCluster) -> Result<&'a mut SimMachine> {
        cluster
            .machines
            .get_mut(&self.machine)
            .with_context(|| format!("the cluster has no machine {}", self.machine))
    }

    async fn lose_power(&self, cluster: &mut SimCluster) -> Result<()> {
        let new_link = cluster.new_link();
        cluster.undisturbed.forget_machine(&self.machine);
        self.machine(cluster)?.lose_power(new_link).await
    }

    async fn stop_fleetd(&self, cluster: &mut SimCluster) -> Result<()> {
        let machine = self.machine(cluster)?;
        if machine.is_frozen() || !machine.runs_fleetd() {
            return Ok(());
        }
        cluster.undisturbed.forget_machine(&self.machine);
        self.machine(cluster)?.stop_fleetd(Shutdown::HandOver).await;
        Ok(())
    }

    fn change_metadata(&self, cluster: &mut SimCluster) -> Result<()> {
        let machine = self.machine(cluster)?;
        let previous = machine.metadata.remove("disk");
        if previous.is_none() {
            machine.metadata.insert("disk".to_owned(), "ssd".to_owned());
        }
        machine.reload_fleetd();
        Ok(())
    }
}

/// Begins a fault that concerns one machine only.
async fn begin_on_machine(kind: FaultKind, machine: &mut SimMachine, rng: &mut Rng) {
    match kind {
        FaultKind::Disconnect => machine.link.update(|link| set_disconnected(link, true)),
        FaultKind::BlockRequests => machine.link.update(|link| link.requests_blocked = true),
        FaultKind::BlockResponses => machine.link.update(|link| link.responses_blocked = true),
        FaultKind::SlowNetwork => {
            let max_delay_millis = rng.range(5..=1_500);
            machine
                .link
                .update(|link| link.max_delay_millis = max_delay_millis);
        }
        FaultKind::FlakyNetwork => machine.link.update(|link| link.break_percent = 5),
        FaultKind::ResetConnections => machine.link.reset_connections(),
        FaultKind::KillFleetd => machine.stop_fleetd(Shutdown::KeepUnits).await,
        FaultKind::RestartFleetd => machine.begin_restart().await,
        FaultKind::InterruptFleetd => machine.hang_after(rng.range(0..=30)),
        FaultKind::ChangeAddress => {
            machine.address = format!("10.0.0.{}", rng.range(1..=9));
            machine.link.reset_connections();
            machine.reload_fleetd();
        }
        FaultKind::FreezeFleetd if machine.runs_fleetd() => machine.set_frozen(true),
        FaultKind::SystemdUnreachable => machine.systemd().set_unreachable(true),
        _ => {}
    }
}

fn set_disconnected(link: &mut LinkState, disconnected: bool) {
    link.requests_blocked = disconnected;
    link.responses_blocked = disconnected;
}

fn update_all_links(cluster: &SimCluster, update: impl Fn(&mut LinkState)) {
    for machine in cluster.machines.values() {
        machine.link.update(&update);
    }
}

/// Compacts at the latest revision: a client whose watch was interrupted cannot resume it.
async fn compact_store(cluster: &mut SimCluster) -> Result<()> {
    let revision = cluster.observer.revision();
    let compacted = cluster.client.compact(revision, None).await;
    // fails if this revision has been compacted before
    let _ = compacted.is_err();
    Ok(())
}

async fn depose_leader(cluster: &mut SimCluster) -> Result<()> {
    let leader_key = format!("{KEY_PREFIX}leader");
    cluster.client.delete(leader_key, None).await?;
    Ok(())
}
