//! The death of clients and leaders changes no outcome of a deployment.
//!
//! Two clusters get the same directories, with versions that crash, migrations that fail and services
//! that are renamed. In one of them the client dies while it records a deployment, and sends it again;
//! then leaders are killed until the deployment has ended. Both clusters must end with the same
//! outcome, records and running units, and must have run the migration equally often.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use deployment_plan::{DesiredUnit, Origin, Request};
use fleetd::daemon::Shutdown;
use futures_util::poll;
use model::requirements::instance_file;
use model::{DesiredState, MachineId};
use records::Registry;
use testkit::Rng;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use unitfile::{UnitFile, UnitName};

use crate::at_rest::{Appearance, find_change};
use crate::cluster::{Layout, SimCluster};
use crate::machine::SimMachine;
use crate::stats::Stats;
use crate::trace::Trace;
use crate::units::Catalog;

const SET: &str = "shop";
const MIGRATION: &str = "shop-migrate.service";
const DEPLOYMENTS: u64 = 5;
/// How many leaders one deployment loses at most.
const MAX_KILLS: usize = 4;
const TTL: Duration = Duration::from_secs(5);
/// The longest time that a deployment may take.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Compares the two clusters after each deployment.
pub(crate) async fn run(rng: &mut Rng, trace: &Trace, stats: &mut Stats) -> Result<()> {
    trace.log("two clusters with the same deployments");
    let layout = Layout {
        machines: 3,
        ttl: TTL,
        catalog: Catalog::choose(rng, 2),
    };
    let same = rng.fork();
    let boot = |name| {
        Box::pin(SimCluster::new(
            same.clone(),
            trace.labeled(name),
            layout.clone(),
        ))
    };
    let (mut steady, mut killed) = (boot("steady").await?, boot("killed").await?);
    tokio::join!(steady.wait_until_converged(), killed.wait_until_converged());
    let mut directory = Directory::default();
    for number in 1..=DEPLOYMENTS {
        if trace.violation().is_some() {
            break;
        }
        directory.change(rng, number);
        let request = directory.request(rng.percent(30))?;
        trace.log(format_args!(
            "deploying {directory:?}, atomic: {}",
            request.atomic
        ));
        let runs_before = [&mut steady, &mut killed].map(migration_runs);
        send(api(&steady)?, &request, &format!("{number}")).await?;
        if interrupt(
            send(api(&killed)?, &request, &format!("{number}-lost")),
            rng,
        )
        .await
        {
            stats.count_fault("KillClient");
        }
        send(api(&killed)?, &request, &format!("{number}")).await?;
        let disturbed = async {
            let has_lost_machine = kill_leaders(&mut killed, rng, stats).await;
            wait_for_end(&mut killed).await;
            has_lost_machine
        };
        let ((), has_lost_machine) = tokio::join!(wait_for_end(&mut steady), disturbed);
        let mut outcomes = [&steady, &killed].map(outcome);
        // a job runs again if its machine is lost, and races with the failure of an unrelated service
        if !has_lost_machine && !request.atomic {
            for (index, cluster) in [&mut steady, &mut killed].into_iter().enumerate() {
                let runs = migration_runs(cluster) - runs_before[index];
                outcomes[index].insert("the number of migrations".to_owned(), runs.to_string());
            }
        }
        if let Some(change) = find_change(&outcomes[0], &outcomes[1]) {
            trace.record_violation(format_args!("because clients and leaders died, {change}"));
        }
    }
    for cluster in [&mut steady, &mut killed] {
        for machine in cluster.machines.values_mut() {
            machine.stop_fleetd(Shutdown::KeepUnits).await;
        }
        cluster.observer.stop();
    }
    Ok(())
}

/// A database, its migration, web servers, and a service that has nothing to do with them.
#[derive(Debug, Default)]
struct Directory {
    /// For the database, the migration, the web servers and the unrelated service: the version, and
    /// whether that version fails.
    versions: [(u64, bool); 4],
    instances: u64,
    /// The number in the name of the unrelated service.
    renames: u64,
}

impl Directory {
    /// The first directory works. Each further one changes some files, and repairs the others.
    fn change(&mut self, rng: &mut Rng, number: u64) {
        for (version, fails) in &mut self.versions {
            if number == 1 || *fails || rng.percent(60) {
                (*version, *fails) = (number, number > 1 && rng.percent(25));
            }
        }
        self.instances = rng.range(1..=3);
        self.renames += u64::from(rng.percent(40));
    }

    fn request(&self, atomic: bool) -> Result<Request> {
        let [db, migration, web, other] = self.versions;
        let file = |(version, fails), working_command: &str, more: &str| {
            let command = if fails { "/bin/false" } else { working_command };
            let text = format!(
                "[Service]\nEnvironment=VERSION={version}\nExecStart={command}\n\
                 [X-Fleet]\nUpdateSettleSec=2\n{more}\n"
            );
            UnitFile::parse(text.as_bytes())
        };
        let forever = "/bin/sleep infinity";
        let job = "[Service]\nType=oneshot\n[Unit]\nAfter=shop-db.service";
        let instances = format!("Instances={}\n[Unit]\nAfter={MIGRATION}", self.instances);
        let template = file(web, forever, &instances)?;
        let mut files = vec![
            ("shop-db.service".to_owned(), file(db, forever, "")?),
            (MIGRATION.to_owned(), file(migration, "/bin/sleep 2", job)?),
            (
                format!("shop-api{}.service", self.renames),
                file(other, forever, "Port=80")?,
            ),
        ];
        let instance = |number| {
            (
                format!("shop-web@{number}.service"),
                instance_file(&template),
            )
        };
        files.extend((1..=self.instances).map(instance));
        files.push(("shop-web@.service".to_owned(), template));
        let mut units = BTreeMap::new();
        for (name, file) in files {
            let (name, file) = (UnitName::parse(&name)?, Arc::new(file));
            let state = if name.is_template() {
                Some(DesiredState::Inactive)
            } else {
                Some(DesiredState::Launched)
            };
            units.insert(name, DesiredUnit { file, state });
        }
        Ok(Request {
            set: SET.into(),
            units,
            prune: true,
            is_set_given: true,
            atomic,
            ..Request::default()
        })
    }
}

fn api(cluster: &SimCluster) -> Result<&Registry> {
    let api = cluster.machines.values().find_map(SimMachine::api);
    api.context("no fleetd answers")
}

/// Records a deployment in the way the API does.
async fn send(registry: &Registry, request: &Request, id: &str) -> Result<()> {
    for attempt in 1.. {
        // fail during an outage, as the API does
        registry.ping().await?;
        let cluster = registry.mirror().await.cluster().clone();
        let origin = Origin {
            id: format!("{id}.{attempt}").into(),
            ..Origin::default()
        };
        let request = Request {
            origin,
            ..request.clone()
        };
        let plan =
            deployment_plan::plan(&cluster, &request).map_err(|errors| anyhow!("{errors:?}"))?;
        if registry
            .record_deployment(&plan, &cluster, &[])
            .await?
            .is_some()
        {
            break;
        }
    }
    Ok(())
}

/// Drops a request at a random point. Returns false if it has ended before.
async fn interrupt(request: impl Future<Output = Result<()>>, rng: &mut Rng) -> bool {
    let mut request = Box::pin(request);
    for _ in 0..rng.range(0..=10) {
        if poll!(&mut request).is_ready() {
            return false;
        }
        yield_now().await;
    }
    true
}

/// Kills leaders while the deployment is in progress. Returns whether one was down for so long that
/// its machine was lost, and another one took the lead.
async fn kill_leaders(cluster: &mut SimCluster, rng: &mut Rng, stats: &mut Stats) -> bool {
    let mut has_lost_machine = false;
    for _ in 0..MAX_KILLS {
        if rng.percent(50) {
            sleep(rng.millis(0..=4_000)).await;
        } else {
            // between the transactions of a step, which take no simulated time
            cluster.wait_for_write(Duration::from_secs(4)).await;
            for _ in 0..rng.range(0..=40) {
                yield_now().await;
            }
        }
        let leader: Option<MachineId> = cluster.records().leader.clone();
        let Some(leader) = leader.and_then(|id| cluster.machines.get_mut(&id)) else {
            continue;
        };
        cluster
            .trace
            .log(format_args!("killing the leader {}", leader.id));
        stats.count_fault("KillDeploymentLeader");
        leader.stop_fleetd(Shutdown::KeepUnits).await;
        let is_lost = rng.percent(20);
        has_lost_machine |= is_lost;
        sleep(rng.millis(0..=1_500) + TTL * 2 * u32::from(is_lost)).await;
        leader.start_fleetd().await;
        cluster.catch_up().await;
        if !is_deploying(cluster) {
            break;
        }
    }
    has_lost_machine
}

fn is_deploying(cluster: &SimCluster) -> bool {
    let set = cluster.records().sets.get(SET);
    set.is_none_or(|set| set.active().is_some())
}

/// Waits until the deployment has ended, and no record has changed for a lease.
async fn wait_for_end(cluster: &mut SimCluster) {
    let (start, mut revision) = (Instant::now(), 0);
    loop {
        sleep(TTL).await;
        let previous = std::mem::replace(&mut revision, cluster.catch_up().await);
        if previous == revision && !is_deploying(cluster) {
            return;
        }
        if start.elapsed() > TIMEOUT {
            let set = cluster.records().sets.get(SET).and_then(|set| set.latest());
            let violation = format_args!("the deployment has not ended: {set:?}");
            return cluster.trace.record_violation(violation);
        }
    }
}

fn migration_runs(cluster: &mut SimCluster) -> u32 {
    let runs = |machine: &mut SimMachine| {
        machine.take_ended_invocations();
        machine.ended_runs().get(MIGRATION).copied().unwrap_or(0)
    };
    cluster.machines.values_mut().map(runs).sum()
}

fn outcome(cluster: &SimCluster) -> Appearance {
    let records = cluster.records();
    let latest = records.sets.get(SET).and_then(|set| set.latest());
    let phase = latest.map(|deployment| deployment.phase);
    let mut outcome = Appearance::from([("the outcome".to_owned(), format!("{phase:?}"))]);
    for unit in records.units.values() {
        let record = format!("{} {}", unit.hash.short(), unit.desired);
        outcome.insert(format!("the record of {}", unit.name), record);
    }
    for unit in cluster
        .machines
        .values()
        .flat_map(|it| it.running().into_keys())
    {
        *outcome.entry(format!("the state of {unit}")).or_default() += "running ";
    }
    outcome
}
