//! The metrics of the whole cluster and of its jobs. Only the leader serves them, so that the records
//! are read once for each round of scrapes.

use std::collections::BTreeSet;

use api_types::v2::{ManifestCopies, NetworkMachine, Problem, ProblemKind, Volume};
use model::run::{Run, RunResult};
use model::{Activity, Cluster, DesiredState, MachineId, Unit, UnitState};
use unitfile::UnitName;

use super::Page;
use super::sets::SetMetrics;
use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::jobs::{self, JobHistory};
use crate::reach::Reach;
use crate::selection::Selection;
use crate::v2::cluster::diagnose::Diagnosis;
use crate::v2::cluster::network;
use crate::v2::cluster::status;
use crate::v2::problems::Scope;

/// What the records say about the cluster.
pub(super) struct ClusterMetrics {
    machines: usize,
    unstable_machines: usize,
    down_units: Vec<UnitName>,
    /// All jobs, including those that have no history.
    job_names: BTreeSet<UnitName>,
    jobs: Vec<JobHistory>,
    manifests: Vec<ManifestCopies>,
    sets: SetMetrics,
    volumes: Vec<Volume>,
    network: Vec<NetworkMachine>,
    faults: Vec<Problem>,
}

impl ClusterMetrics {
    pub(super) async fn read(api: &Api) -> Result<Self, ApiError> {
        let jobs = jobs::histories(api, Selection::default()).await?;
        let manifests = api.manifest_copies().await?;
        let all = Reach::default();
        let failures_to_survive = 1;
        let mut faults = match status::describe(api, &all, Some(Diagnosis::Recent)).await {
            Ok(status) => diagnosis::status::faults(&status, str::to_owned),
            // machines without certificates have no status
            Err(_) => {
                api.problems(Scope::default(), &all, failures_to_survive)
                    .await?
            }
        };
        faults.retain(Problem::is_fault);
        let members = api.network_members();
        api.query(|snapshot| {
            let volumes = snapshot.volumes();
            let cluster = snapshot.cluster();
            let down = cluster.units.values().filter(|unit| is_down(cluster, unit));
            let mut job_names = jobs::selected_jobs(cluster, &Selection::default());
            job_names.retain(|job| cluster.units.contains_key(job) && !job.is_template());
            let is_unstable =
                |id: &&MachineId| cluster.instability(id, clock::unix_time()).is_some();
            ClusterMetrics {
                job_names,
                machines: cluster.machines.len(),
                unstable_machines: cluster.losses.keys().filter(is_unstable).count(),
                down_units: down.map(|unit| unit.name.clone()).collect(),
                jobs,
                manifests,
                faults,
                network: members.map_or_else(Vec::new, |members| {
                    network::describe(&members, cluster).machines
                }),
                sets: SetMetrics::new(cluster),
                volumes,
            }
        })
        .await
    }

    pub(super) fn write(&self, page: &Page) {
        let count = |kind| {
            self.faults
                .iter()
                .filter(|fault| fault.kind == kind)
                .count() as f64
        };
        page.gauges(
            "fleet_cluster_problems",
            "Warnings of \"fleetctl cluster status\"",
            &["kind"],
            ProblemKind::ALL.map(|(kind, name)| ([name], count(kind))),
        );
        page.gauge(
            "fleet_cluster_machines",
            "Machines that are online",
            self.machines as f64,
        );
        page.gauge(
            "fleet_cluster_machines_unstable",
            "Machines that were lost several times within minutes",
            self.unstable_machines as f64,
        );
        page.gauge(
            "fleet_cluster_units_down",
            "Units that should run and do not",
            self.down_units.len() as f64,
        );
        page.gauges(
            "fleet_cluster_unit_down",
            "1 for each unit that should run and does not",
            &["unit"],
            self.down_units.iter().map(|unit| ([unit.as_str()], 1.0)),
        );
        let manifests = self.manifests.iter();
        page.gauge(
            "fleet_cluster_files_lacking_copies",
            "Versions whose files are on fewer machines than they should",
            manifests
                .clone()
                .filter(|copies| copies.lacks_copies())
                .count() as f64,
        );
        page.gauge(
            "fleet_cluster_files_unavailable",
            "Versions whose files are on no machine that is online",
            manifests
                .filter(|copies| copies.machines.is_empty())
                .count() as f64,
        );
        page.gauges(
            "fleet_network_machine_broken",
            "1 if the cluster's network does not work on a machine",
            &["machine"],
            self.network.iter().map(|machine| {
                (
                    [machine.machine_id.as_str()],
                    (!machine.problem.is_empty()).into(),
                )
            }),
        );
        page.gauges(
            "fleet_network_path_broken",
            "1 for each machine that does not answer another one through the network",
            &["from", "to"],
            self.network.iter().flat_map(|from| {
                from.unreachable
                    .iter()
                    .map(|to| ([from.machine_id.as_str(), to.as_str()], 1.0))
            }),
        );
        self.sets.write(page);
        super::volumes::write(&self.volumes, page);
        let with_runs = self.jobs.iter().filter(|job| last_run(job).is_some());
        let with_runs: BTreeSet<&UnitName> = with_runs.map(|job| &job.unit).collect();
        page.gauges(
            "fleet_job_has_run",
            "1 if a run of a job is over; 0 before that",
            &["unit"],
            self.job_names
                .iter()
                .map(|job| ([job.as_str()], with_runs.contains(job).into())),
        );
        let gauges = |name, help, value: fn(&JobHistory) -> Option<f64>| {
            let rows = self.jobs.iter().filter_map(|job| {
                let machine = job.machine.as_ref().map_or("", MachineId::as_str);
                Some(([job.unit.as_str(), machine], value(job)?))
            });
            page.gauges(name, help, &["unit", "machine"], rows);
        };
        gauges(
            "fleet_job_last_run_failed",
            "1 if the last run of a job failed or was lost",
            |job| Some(last_run(job)?.result.is_failure().into()),
        );
        gauges(
            "fleet_job_last_run_timestamp_seconds",
            "Unix time at which the last run of a job began",
            |job| Some(seconds(last_run(job)?.started)),
        );
        gauges(
            "fleet_job_last_run_duration_seconds",
            "Duration of the last run of a job",
            |job| last_run(job)?.duration().map(seconds),
        );
        gauges(
            "fleet_job_last_success_timestamp_seconds",
            "Unix time at which a job last succeeded; 0 if never",
            |job| last_run(job).map(|_| seconds(job.last_success.unwrap_or(0))),
        );
    }
}

/// Whether a launched unit is on no machine, or is down on one. Failed jobs have metrics of their own.
fn is_down(cluster: &Cluster, unit: &Unit) -> bool {
    let is_job = unit
        .requirements
        .as_ref()
        .is_some_and(|requirements| requirements.is_job);
    let is_down = |state: &UnitState| {
        let activity = state.activity();
        let is_failed_job = is_job && state.active_state() == model::ActiveState::Failed;
        (activity.readiness() == model::Readiness::Down && !is_failed_job)
            || activity == Activity::Waiting
            || state.will_not_elapse
    };
    let states = cluster.unit_states.get(&unit.name);
    unit.desired == DesiredState::Launched
        && states.is_none_or(|states| states.values().any(is_down))
}

/// The latest run that is over. A failure is therefore reported until the next run has succeeded.
fn last_run(job: &JobHistory) -> Option<&Run> {
    let mut runs = job.runs.iter().map(|(_, run)| run);
    runs.find(|run| run.result != RunResult::Running)
}

fn seconds(millis: u64) -> f64 {
    millis as f64 / 1000.0
}
