//! Updates, rollbacks, restarts, moves, evictions, drains, reboots and faults hit one small service and
//! the unit that it requires, all at the same time. [`LastReady`] checks what systemd does.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use fleetd::daemon::Shutdown;
use model::maintenance::Reboot;
use model::rollout::{TargetId, TargetUpdate};
use model::{Cluster, Cordon, DesiredState, MachineId, Order, Rollout, UnitRecord, Verb};
use records::{MetadataChange, Precondition, Registry, UnitWrite};
use testkit::Rng;
use tokio::time::{Instant, sleep};
use unitfile::{UnitFile, UnitName};

use crate::cluster::{Layout, SimCluster};
use crate::fault::{Fault, FaultKind};
use crate::invariants::LastReady;
use crate::machine::{KEY_PREFIX, REQUEST_TIMEOUT};
use crate::stats::Stats;
use crate::trace::Trace;
use crate::units::{Catalog, STORE_AGENT, STORE_START};

const SERVICE: &str = "store@.service";
const TTL: Duration = Duration::from_secs(5);
const MAX_PAUSE_MILLIS: u64 = 12_000;
const DURATION: Duration = Duration::from_secs(360);

/// The faults of one machine.
const FAULTS: [FaultKind; 8] = [
    FaultKind::Disconnect,
    FaultKind::SlowNetwork,
    FaultKind::KillFleetd,
    FaultKind::RestartFleetd,
    FaultKind::StopFleetd,
    FaultKind::FreezeFleetd,
    FaultKind::PowerLoss,
    FaultKind::DeposeLeader,
];

/// What an operator asks for.
#[derive(Debug)]
enum Request {
    Release {
        fails: bool,
    },
    Restart,
    /// A new version of the unit that the instances require.
    ReleaseAgent,
    /// A new version of all instances without a rollout, as through API v1.
    Replace,
    /// Takes the label that the instances need from this machine, and gives it to all others.
    Unlabel(MachineId),
    /// Starts a unit with `Replaces=` on this machine, or destroys it.
    Displace(MachineId),
    Move(UnitName, MachineId),
    Drain(MachineId),
    Uncordon(MachineId),
    Reboot(MachineId),
}

/// Sends random requests and injects faults.
pub(crate) async fn run(rng: &mut Rng, trace: &Trace, stats: &mut Stats) -> Result<()> {
    trace.log("planned stops at the same time");
    let layout = Layout {
        machines: 4,
        ttl: TTL,
        catalog: Catalog::choose(rng, 0),
    };
    let mut cluster = Box::pin(SimCluster::new(rng.fork(), trace.clone(), layout)).await?;
    let channel = cluster.store.reliable_channel();
    let registry = Registry::from_channel(channel, KEY_PREFIX, REQUEST_TIMEOUT).await?;
    let mut invariant = LastReady::default();
    cluster.wait_until_converged().await;
    label_all_but(&registry, cluster.records(), None).await?;
    launch(&registry, STORE_AGENT.parse()?, &agent_file(0)?, None).await?;
    let instances = create_instances(&registry, rng.range(2..=3)).await?;
    let machines = Vec::from_iter(cluster.machines.keys().cloned());
    let (end, mut serial) = (Instant::now() + DURATION, 0);
    while Instant::now() < end && trace.violation().is_none() {
        sleep(rng.millis(0..=MAX_PAUSE_MILLIS)).await;
        invariant.note_step();
        cluster.end_expired_faults().await?;
        cluster.check_invariants().await;
        match invariant.check(&cluster.machines) {
            Ok(stops) => stats.planned_stops += stops,
            Err(violation) => trace.record_violation(violation),
        }
        reboot_when_told(&mut cluster).await?;
        let machine = rng.pick(&machines);
        let request = match rng.range(0..=15) {
            0 | 1 => Request::Release {
                fails: rng.percent(50),
            },
            2 => Request::Restart,
            3 => Request::Move(rng.pick(&instances), machine),
            4 | 5 => Request::Drain(machine),
            6..=9 => Request::Uncordon(machine),
            10 => Request::Reboot(machine),
            11 => Request::ReleaseAgent,
            12 => Request::Replace,
            13 => Request::Unlabel(machine),
            14 => Request::Displace(machine),
            _ => {
                let (kind, until) = (rng.pick(&FAULTS), Instant::now() + rng.millis(0..=20_000));
                stats.count_fault(&kind.name());
                // a fault ends with the first step after its time
                invariant.note_fault(
                    machine.clone(),
                    until + Duration::from_millis(MAX_PAUSE_MILLIS),
                );
                cluster.inject(Fault { kind, machine }, until).await?;
                continue;
            }
        };
        trace.log(format_args!("{request:?}"));
        serial += 1;
        request.send(&registry, cluster.records(), serial).await?;
    }
    for machine in cluster.machines.values_mut() {
        machine.stop_fleetd(Shutdown::KeepUnits).await;
    }
    cluster.observer.stop();
    Ok(())
}

async fn label_all_but(
    registry: &Registry,
    records: &Cluster,
    except: Option<&MachineId>,
) -> Result<()> {
    let changes = records.machines.keys().map(|machine| MetadataChange {
        machine: machine.clone(),
        key: "store".to_owned(),
        value: (Some(machine) != except).then(|| "yes".to_owned()),
    });
    Ok(registry.change_metadata(&Vec::from_iter(changes)).await?)
}

/// Launches a unit with a file, whether or not it exists.
pub(crate) async fn launch(
    registry: &Registry,
    name: UnitName,
    file: &UnitFile,
    machine: Option<MachineId>,
) -> Result<()> {
    let snapshot = registry.unit_snapshot(std::slice::from_ref(&name)).await?;
    let revision = snapshot.revisions.get(&name).copied();
    let write = UnitWrite {
        name,
        record: UnitRecord::new(file.hash(), DesiredState::Launched),
        file: Some(file),
        precondition: revision.map_or(Precondition::Absent, Precondition::Revision),
        machine,
    };
    registry.put_units(&[write]).await?;
    Ok(())
}

async fn create_instances(registry: &Registry, count: u64) -> Result<Vec<UnitName>> {
    let file = unit_file(0, false)?;
    let names = (1..=count).map(|it| UnitName::parse(&SERVICE.replace('@', &format!("@{it}"))));
    let names: Vec<UnitName> = names.collect::<Result<_, _>>()?;
    for name in &names {
        launch(registry, name.clone(), &file, None).await?;
    }
    Ok(names)
}

fn unit_file(version: u64, fails: bool) -> Result<UnitFile> {
    let command = if fails {
        "/bin/false"
    } else {
        "/bin/sleep infinity"
    };
    let start = STORE_START.as_secs();
    let text = format!(
        "[Unit]\nRequires={STORE_AGENT}\nAfter={STORE_AGENT}\n\
         [Service]\nEnvironment=VERSION={version}\nExecStartPre=/bin/sleep {start}\nExecStart={command}\n\
         [X-Fleet]\nUpdateSettleSec=3\nMachineMetadata=store=yes\n"
    );
    Ok(UnitFile::parse(text.as_bytes())?)
}

fn agent_file(version: u64) -> Result<UnitFile> {
    let text = format!(
        "[Service]\nEnvironment=VERSION={version}\nExecStart=/bin/sleep infinity\n\
         [X-Fleet]\nGlobal=yes\nUpdateSettleSec=1\n"
    );
    Ok(UnitFile::parse(text.as_bytes())?)
}

/// Reboots the machine that a requested reboot takes down now, if it still has its earlier boot ID.
/// The fake systemd runs no commands, so the job of the reboot cannot do that.
async fn reboot_when_told(cluster: &mut SimCluster) -> Result<()> {
    let reboot = cluster.records().reboot.as_ref();
    let told = reboot.and_then(|it| Some((it.machine()?, it.turn.as_ref()?, it)));
    let told = told.filter(|(machine, turn, reboot)| {
        reboot.takes_down(machine)
            && cluster.machines[*machine].registration().boot_id == turn.boot_id
    });
    if let Some(machine) = told.map(|(machine, ..)| machine.clone()) {
        let until = Instant::now() + TTL * 2;
        for kind in [FaultKind::StopFleetd, FaultKind::PowerLoss] {
            let machine = machine.clone();
            cluster.inject(Fault { kind, machine }, until).await?;
        }
    }
    Ok(())
}

impl Request {
    /// Writes what the API would write. A request that the API would refuse writes nothing.
    async fn send(self, registry: &Registry, records: &Cluster, serial: u64) -> Result<()> {
        let service = UnitName::parse(match self {
            Request::ReleaseAgent => STORE_AGENT,
            _ => SERVICE,
        })?;
        let previous = records.rollouts.get(&service);
        let revision = previous.map_or(0, |it| it.revision);
        let mut rollout = Rollout::new(serial.to_string().into(), "".into(), serial);
        let instances = records
            .units
            .values()
            .filter(|it| Rollout::service(&it.name) == service);
        match self {
            Request::Replace => {
                for unit in instances {
                    launch(
                        registry,
                        unit.name.clone(),
                        &unit_file(serial, false)?,
                        None,
                    )
                    .await?;
                }
            }
            Request::Unlabel(machine) => label_all_but(registry, records, Some(&machine)).await?,
            Request::Displace(machine) => {
                let name = UnitName::parse("big.service")?;
                let text =
                    b"[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nReplaces=store@*\n";
                if !registry.destroy_unit(&name).await? {
                    launch(registry, name, &UnitFile::parse(text)?, Some(machine)).await?;
                }
            }
            Request::Release { .. } | Request::ReleaseAgent => {
                let file = match self {
                    Request::Release { fails } => unit_file(serial, fails)?,
                    _ => agent_file(serial)?,
                };
                for unit in instances {
                    rollout.add_update(records, unit, (file.hash(), Some(&file)), previous);
                }
                previous
                    .into_iter()
                    .for_each(|it| rollout.continue_from(it));
                let files = BTreeMap::from([(file.hash(), &file)]);
                registry
                    .put_rollout(&service, revision, &rollout, &files)
                    .await?;
            }
            Request::Restart if previous.is_some_and(Rollout::is_active) => {}
            Request::Restart => {
                let verb = Verb::Restart;
                (rollout.order, rollout.parallelism) = (Some(Order { verb, serial }), 1);
                rollout.targets.extend(instances.map(|it| {
                    let (unit, machine) = (it.name.clone(), None);
                    (
                        TargetId { unit, machine },
                        TargetUpdate::new(it.hash, it.hash),
                    )
                }));
                registry
                    .put_rollout(&service, revision, &rollout, &BTreeMap::new())
                    .await?;
            }
            Request::Move(unit, machine) => {
                registry.request_move(&unit, &machine.into(), "").await?
            }
            Request::Drain(machine) => {
                let cordon = Cordon {
                    drain: Some(2),
                    ..Cordon::default()
                };
                registry.cordon(&machine, Some(&cordon), "").await?;
            }
            Request::Uncordon(machine) => registry.cordon(&machine, None, "").await?,
            Request::Reboot(_) if records.reboot.iter().any(|it| it.machine().is_some()) => {}
            Request::Reboot(machine) => {
                let reboot = Reboot {
                    id: serial.to_string(),
                    timeout: Duration::from_secs(120),
                    machines: vec![machine],
                    revision: records.reboot.as_ref().map_or(0, |it| it.revision),
                    ..Reboot::default()
                };
                registry.put_reboot(&reboot).await?;
            }
        }
        Ok(())
    }
}
