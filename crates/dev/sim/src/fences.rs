//! Tests fencing while an [`Obstacle`] keeps systemd from stopping a fenced unit in time.
//!
//! The unit must never run twice. The fence guard must leave it alone as long as the lease is being
//! renewed, including during a restart of fleetd. Its fencing token must never fall, not even after a
//! restore.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleetd::daemon::Shutdown;
use fleetd::lease::MAX_ABSENCE;
use model::fence::MAX_CLOCK_DRIFT;
use model::{DesiredState, MachineId, Order, UnitRecord, Verb};
use records::{Precondition, Registry, UnitWrite};
use systemd::Systemd as _;
use testkit::Rng;
use tokio::time::{Instant, sleep};
use unitfile::{UnitFile, UnitName};

use crate::cluster::{Layout, SimCluster};
use crate::fault::{Fault, FaultKind};
use crate::invariants::overlapping_invocations;
use crate::machine::{KEY_PREFIX, REQUEST_TIMEOUT};
use crate::planned_stops::launch;
use crate::stats::Stats;
use crate::trace::Trace;
use crate::units::Catalog;

const TTL: Duration = Duration::from_secs(6);
const STEP: Duration = Duration::from_millis(250);

/// Longer than a failover, and shorter than [`WORKER_STOP`].
const OBSERVATION: Duration = Duration::from_secs(40);
const WORKER_STOP: Duration = Duration::from_secs(100);

const WORKER: &str = "app1.service";
const DATABASE: &str = "fenced1.service";
const DATABASE_FILE: &str = "[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep 0.9\nTimeoutStopSec=1\n[X-Fleet]\nFence=yes\n";

/// What happens on the machine of the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The stop job waits for a worker.
    SlowStop,
    /// Start jobs keep replacing the stop job.
    StartJobs,
    /// systemd runs no job.
    SlowReload,
    /// systemd stops all units, the database after the worker.
    Shutdown,
    /// fleetd restarts slowly.
    Restart,
    /// The records return to a backup with an earlier claim.
    Restore,
}

/// Tries each obstacle, mostly together with the loss of the lease.
pub(crate) async fn run(rng: &mut Rng, trace: &Trace, stats: &mut Stats) -> Result<()> {
    for obstacle in [
        Obstacle::SlowStop,
        Obstacle::StartJobs,
        Obstacle::SlowReload,
        Obstacle::Shutdown,
        Obstacle::Restart,
        Obstacle::Restore,
    ] {
        if trace.violation().is_none() {
            Box::pin(try_obstacle(obstacle, rng, trace, stats)).await?;
        }
    }
    Ok(())
}

async fn try_obstacle(
    obstacle: Obstacle,
    rng: &mut Rng,
    trace: &Trace,
    stats: &mut Stats,
) -> Result<()> {
    use FaultKind::{Disconnect, FreezeFleetd, KillFleetd};
    let loss = Some(rng.pick(&[Disconnect, FreezeFleetd, KillFleetd])).filter(|_| rng.percent(70));
    trace.log(format_args!("a fenced unit meets {obstacle:?}"));
    stats.count_fault(&format!("Fenced{obstacle:?}"));
    let layout = Layout {
        machines: 3,
        ttl: TTL,
        catalog: Catalog::choose(rng, 0),
    };
    let mut cluster = Box::pin(SimCluster::new(rng.fork(), trace.clone(), layout)).await?;
    let holder = start_units(&mut cluster, obstacle).await?;
    let played = match (obstacle, loss) {
        (Obstacle::Shutdown, None) => Box::pin(shut_down_cleanly(&mut cluster, &holder)).await,
        (Obstacle::Restart, None) => Box::pin(restart_slowly(&mut cluster, &holder)).await,
        (Obstacle::Restore, _) => Box::pin(restore_twice(&mut cluster, &holder)).await,
        _ => Box::pin(obstruct(&mut cluster, &holder, obstacle, loss)).await,
    };
    if let Err(error) = played {
        trace.record_violation(format_args!("{obstacle:?} with {loss:?}: {error:#}"));
    }
    for machine in cluster.machines.values_mut() {
        machine.stop_fleetd(Shutdown::KeepUnits).await;
        machine.systemd().lose_power();
    }
    cluster.store.kill().await;
    Ok(())
}

/// Starts the fenced database, and a worker that stops slowly if the obstacle needs one. Returns
/// the machine of the database.
async fn start_units(cluster: &mut SimCluster, obstacle: Obstacle) -> Result<MachineId> {
    let registry = Registry::from_channel(
        cluster.store.reliable_channel(),
        KEY_PREFIX,
        REQUEST_TIMEOUT,
    )
    .await?;
    cluster.wait_until_converged().await;
    launch(
        &registry,
        DATABASE.parse()?,
        &UnitFile::parse(DATABASE_FILE.as_bytes())?,
        None,
    )
    .await?;
    if matches!(obstacle, Obstacle::SlowStop | Obstacle::Shutdown) {
        let worker = format!(
            "[Unit]\nRequires={DATABASE}\nAfter={DATABASE}\n\
             [Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep {}\n\
             [X-Fleet]\nMachineOf={DATABASE}\n",
            WORKER_STOP.as_secs()
        );
        launch(
            &registry,
            WORKER.parse()?,
            &UnitFile::parse(worker.as_bytes())?,
            None,
        )
        .await?;
    }
    sleep(cluster.rng.millis(10_000..=15_000)).await;
    machine_of_database(cluster)
}

fn machine_of_database(cluster: &SimCluster) -> Result<MachineId> {
    let found = cluster
        .machines
        .iter()
        .find(|(_, machine)| machine.running().contains_key(DATABASE));
    Ok(found.context("the fenced unit runs nowhere")?.0.clone())
}

/// Causes the obstacle on `holder`, the machine of the database. `loss` is a fault that also ends
/// the machine's lease. With it, the database must move; without it, no unit may stop.
async fn obstruct(
    cluster: &mut SimCluster,
    holder: &MachineId,
    obstacle: Obstacle,
    loss: Option<FaultKind>,
) -> Result<()> {
    let (systemd, end) = (
        cluster.machines[holder].systemd().clone(),
        Instant::now() + OBSERVATION,
    );
    let (before, database) = (systemd.running(), UnitName::parse(DATABASE)?);
    if let Some(kind) = loss {
        cluster
            .inject(
                Fault {
                    kind,
                    machine: holder.clone(),
                },
                end,
            )
            .await?;
    }
    match obstacle {
        Obstacle::SlowStop | Obstacle::StartJobs | Obstacle::Restore => {}
        Obstacle::SlowReload => {
            systemd.set_reloading(true);
            cluster.machines[holder].hang_after(0);
        }
        Obstacle::Shutdown => systemd.begin_shutdown(),
        Obstacle::Restart if loss == Some(FaultKind::Disconnect) => {
            let machine = cluster.machines.get_mut(holder).context("no machine")?;
            machine.begin_restart().await;
        }
        Obstacle::Restart => {}
    }
    while Instant::now() < end {
        sleep(STEP).await;
        if obstacle == Obstacle::StartJobs {
            // it is refused once the unit has been removed
            let _ = systemd.start(&database).await;
        }
        ensure_one_writer(cluster)?;
    }
    match loss {
        Some(_) => ensure!(
            machine_of_database(cluster)? != *holder,
            "the unit has not moved"
        ),
        None => ensure!(systemd.running() == before, "a healthy unit was stopped"),
    }
    Ok(())
}

/// Keeps fleetd down for up to 110 s during a restart, and checks that no unit stops.
async fn restart_slowly(cluster: &mut SimCluster, holder: &MachineId) -> Result<()> {
    let absence = cluster.rng.millis(0..=110_000);
    let machine = cluster.machines.get_mut(holder).context("no machine")?;
    let before = machine.running();
    machine.begin_restart().await;
    sleep(absence).await;
    machine.start_fleetd().await;
    sleep(MAX_ABSENCE).await;
    ensure!(machine.running() == before, "a healthy unit was stopped");
    ensure_one_writer(cluster)
}

/// Lets the database get a later claim than a backup has, on its machine or on another. Then
/// restores that backup twice, and restarts the database each time.
async fn restore_twice(cluster: &mut SimCluster, holder: &MachineId) -> Result<()> {
    let backup = tempfile::NamedTempFile::new()?;
    cluster.store.write_backup(backup.path()).await?;
    cluster.observer.stop();
    if cluster.rng.percent(50) {
        let machine = cluster.machines.get_mut(holder).context("no machine")?;
        machine.stop_fleetd(Shutdown::HandOver).await;
        machine.start_fleetd().await;
    } else {
        request(cluster, DesiredState::Loaded, None).await?;
        sleep(TTL).await;
        request(cluster, DesiredState::Launched, None).await?;
    }
    observe(cluster, OBSERVATION).await?;
    for serial in 1..=2 {
        cluster.store.restore_file(backup.path()).await?;
        observe(cluster, 2 * OBSERVATION).await?;
        let verb = Verb::Restart;
        request(
            cluster,
            DesiredState::Launched,
            Some(Order { verb, serial }),
        )
        .await?;
        observe(cluster, TTL).await?;
    }
    Ok(())
}

/// Writes the record of the database, as the API would.
async fn request(cluster: &SimCluster, desired: DesiredState, order: Option<Order>) -> Result<()> {
    let channel = cluster.store.reliable_channel();
    let registry = Registry::from_channel(channel, KEY_PREFIX, REQUEST_TIMEOUT).await?;
    let file = UnitFile::parse(DATABASE_FILE.as_bytes())?;
    let write = UnitWrite {
        name: DATABASE.parse()?,
        precondition: Precondition::None,
        record: UnitRecord {
            order,
            ..UnitRecord::new(file.hash(), desired)
        },
        file: Some(&file),
        machine: None,
    };
    registry.put_units(&[write]).await?;
    Ok(())
}

/// Checks the database for some time, at the end of which it must run.
async fn observe(cluster: &mut SimCluster, duration: Duration) -> Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        sleep(STEP).await;
        ensure_one_writer(cluster)?;
    }
    machine_of_database(cluster).map(drop)
}

/// Shuts the machine down, and checks that the database runs until the worker has stopped. As with
/// logind, systemd's shutdown may begin at any time while fleetd hands the units over.
async fn shut_down_cleanly(cluster: &mut SimCluster, holder: &MachineId) -> Result<()> {
    let delay = cluster.rng.millis(0..=120_000);
    // the machine's clock may run fast
    let earliest_turn = Instant::now() + WORKER_STOP * (100 - MAX_CLOCK_DRIFT) / 100;
    let machine = cluster.machines.get_mut(holder).context("no machine")?;
    let systemd = machine.systemd().clone();
    let shutdown = async {
        sleep(delay).await;
        systemd.begin_shutdown();
    };
    tokio::join!(machine.stop_fleetd(Shutdown::MachineShutdown), shutdown);
    sleep(OBSERVATION).await;
    ensure_one_writer(cluster)?;
    let end_of = |unit: &str| {
        let mut runs = cluster.machines[holder].history().iter();
        let run = runs.find(|run| run.unit.as_str() == unit);
        run.map(|run| run.ended_at)
            .with_context(|| format!("{unit} has not stopped"))
    };
    ensure!(
        end_of(DATABASE)? > end_of(WORKER)?.max(earliest_turn),
        "the unit was killed before its turn to stop"
    );
    machine_of_database(cluster).map(drop)
}

fn ensure_one_writer(cluster: &mut SimCluster) -> Result<()> {
    let violation = overlapping_invocations(&mut cluster.machines, &cluster.observer);
    let violation = violation.or_else(|| cluster.tokens.check(&cluster.machines));
    violation.map_or(Ok(()), |violation| Err(anyhow::anyhow!(violation)))
}
