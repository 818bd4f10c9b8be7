//! `GET /fleet/v2/problems`: what follows from the conditions of the machines.
//!
//! A condition is the published result of a machine's check, such as whether a program exists or a
//! port answers.
//!
//! The *needs* of a unit are the programs, files, users and groups that it expects on its machine.
//! With `check=needs` the machines first check those again, and with `check=all` the rest too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{Problem, ProblemKind, Problems, Recheck, Severity};
use axum::extract::State;
use axum::http::Request;
use futures_util::future::{OptionFuture, join_all};
use model::condition::{Checks, Subject};
use model::{Cluster, MachineId};
use tokio::time::timeout;
use unitfile::UnitName;

use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Json, NoContent, Opaque};
use crate::selection::Selection;

/// How many machines check for one request. The others contribute their latest results.
const MAX_ASKED: usize = 32;

/// How long a request waits for the machines to check needs.
const NEEDS_PATIENCE: Duration = Duration::from_secs(1);
/// How long it waits for all checks. Finding a blocked port takes two seconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// The units that a request is about.
#[derive(Clone, Default)]
pub(crate) struct Scope {
    selection: Selection,
    set: Option<String>,
}

impl Scope {
    fn is_everything(&self) -> bool {
        self.selection.has_all_units() && self.set.is_none()
    }

    /// Returns the test of a unit's name.
    fn in_cluster(&self, cluster: &Cluster) -> impl Fn(&UnitName) -> bool + use<'_> {
        let of_set = self.set.as_deref().map(|set| {
            let units = cluster
                .units
                .values()
                .filter(|unit| unit.set.as_deref() == Some(set));
            BTreeSet::from_iter(units.map(|unit| unit.name.clone()))
        });
        move |unit| {
            of_set.as_ref().is_none_or(|units| units.contains(unit))
                && self.selection.has_unit(unit)
        }
    }
}

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(
        param::Unit,
        param::Set,
        param::Namespace,
        param::Check,
        param::Machine,
    )>,
) -> Result<Json<Problems>, ApiError> {
    let scope = Scope {
        selection: Selection::parse(&query)?,
        set: query.first(param::Set).map(str::to_owned),
    };
    let unfinished = match query.first(param::Check) {
        None => None,
        Some("needs") => api.recheck(scope.clone(), Recheck::Needs).await,
        Some("all") => api.recheck(scope.clone(), Recheck::All).await,
        Some(other) => {
            return Err(ApiError::bad_request(format!(
                "invalid check {other:?}: expected needs or all"
            )));
        }
    };
    let failures_to_survive = 1;
    let mut problems = api.problems(scope, &reach, failures_to_survive).await?;
    problems.extend(unfinished);
    Ok(Json::of(&Problems { problems }))
}

/// `POST /fleet/v2/cluster/conditions`
pub(crate) async fn check(
    State(api): State<Arc<Api>>,
    body: JsonBody<Opaque>,
) -> Result<NoContent, ApiError> {
    // the caller uses the earlier results of a machine that takes longer
    _ = timeout(PATIENCE, api.check_here(body.read_as().await?)).await;
    Ok(NoContent)
}

impl Api {
    /// Returns the problems of the units in `scope`, and those of the machines. `failures` is the
    /// number of machine failures that the units should survive.
    pub(crate) async fn problems(
        &self,
        scope: Scope,
        reach: &Reach,
        failures: usize,
    ) -> Result<Vec<Problem>, ApiError> {
        let selected = self.query(move |snapshot| {
            let is_selected = scope.in_cluster(snapshot.cluster());
            snapshot.problems(&is_selected, failures)
        });
        let mut problems = selected.await?;
        problems.retain(|problem| problem.units.iter().all(|unit| reach.contains(unit)));
        Ok(problems)
    }

    /// Has the machines check what some units depend on, and waits until the records have the results.
    /// Returns a note if some machines take too long.
    pub(crate) async fn recheck(&self, scope: Scope, depth: Recheck) -> Option<Problem> {
        // without an inspector, which runs this machine's checks, no machine is asked
        self.inspector.as_ref()?;
        let patience = match depth {
            Recheck::Needs => NEEDS_PATIENCE,
            Recheck::All => PATIENCE,
        };
        let lists =
            self.query(move |snapshot| checks_by_machine(snapshot.cluster(), &scope, depth));
        let ask_all = async {
            let lists = lists.await.unwrap_or_default().into_iter().take(MAX_ASKED);
            join_all(lists.map(|(machine, checks)| self.ask_to_check(machine, checks))).await
        };
        let is_in_time = timeout(patience, ask_all).await.is_ok();
        if is_in_time {
            return None;
        }
        let message = "Not all machines have finished their checks yet; some results are older.";
        Some(ProblemKind::Cluster.with(Severity::Pending, message.to_owned()))
    }

    /// Has the machines check the needs of all units again. Call this before units move: a program
    /// may have been installed or removed since the latest check.
    pub(crate) async fn recheck_needs(&self) {
        self.recheck(Scope::default(), Recheck::Needs).await;
    }

    async fn ask_to_check(&self, machine: MachineId, checks: Checks) {
        if self.this_machine().is_ok_and(|(own, _)| *own == machine) {
            self.check_here(checks).await;
        } else if let Some(cluster) = &self.cluster {
            let body = serde_json::to_vec(&checks).unwrap_or_default();
            // ignore errors: the members' reports already show a machine that does not answer
            _ = cluster
                .request(
                    &machine,
                    Request::post("/fleet/v2/cluster/conditions"),
                    body,
                )
                .await;
        }
    }

    async fn check_here(&self, checks: Checks) {
        let has_backup = checks
            .subjects
            .iter()
            .any(|subject| matches!(subject, Subject::Backup(_)));
        let backups = self
            .volumes
            .as_ref()
            .filter(|_| has_backup)
            .map(|volumes| volumes.check_backups());
        let others = self
            .inspector
            .clone()
            .map(|inspector| inspector.check_now(checks));
        tokio::join!(OptionFuture::from(backups), OptionFuture::from(others));
        self.registry.own_conditions().flushed().await;
    }
}

/// Returns what each machine is asked to check now. The machines with checks of their own, such as
/// ports to try, also check the needs. Other machines are added until there are [`MAX_ASKED`].
fn checks_by_machine(
    cluster: &Cluster,
    scope: &Scope,
    depth: Recheck,
) -> BTreeMap<MachineId, Checks> {
    if !cluster.has_checks() {
        return BTreeMap::new();
    }
    let is_selected = scope.in_cluster(cluster);
    let mut lists = match depth {
        Recheck::All => diagnosis::machine_checks(cluster, &is_selected),
        Recheck::Needs => BTreeMap::new(),
    };
    let needs = diagnosis::needs_of(cluster, &is_selected);
    let repeats_backups = depth == Recheck::All && scope.is_everything();
    for id in cluster.machines.keys() {
        if lists.len() >= MAX_ASKED && !lists.contains_key(id) {
            continue;
        }
        let subjects = &mut lists.entry(id.clone()).or_default().subjects;
        subjects.extend(needs.subjects.iter().cloned());
        if repeats_backups && let Some(published) = cluster.conditions.get(id) {
            let backups = published
                .keys()
                .filter(|subject| matches!(subject, Subject::Backup(_)));
            subjects.extend(backups.cloned());
        }
    }
    lists
}
