//! `POST /fleet/v2/simulate`: what the leader would do if machines were lost, drained or added, or
//! if units were submitted. Nothing is changed.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2::{ClusterStatus, PlannedMove, RetainedUnit, Simulation, SimulationRequest};
use axum::extract::State;
use model::{Change, Cluster, MachineId, RecordChange};
use scheduler::{Explainer, Hypothesis, Plan, PlanContext, Retention};
use unitfile::UnitName;

use super::cluster::local_status::describe_store;
use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::request::JsonBody;
use crate::response::Json;
use crate::rules::{UnitChange, UnitRequest};
use crate::worker;

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    body: JsonBody<SimulationRequest>,
) -> Result<Json<Simulation>, ApiError> {
    let request = body
        .read_with(model::limits::REQUEST_BODY.max, |body| {
            json::decode(body).map_err(ApiError::undecodable_body)
        })
        .await?;
    let hypotheses = worker::compute(move || hypotheses(request)).await??;
    api.recheck_needs().await;
    let (cluster, context) = api.planner_input().await?;
    let store = api
        .cluster
        .as_ref()
        .and_then(|cluster| Some(describe_store(cluster, cluster.store.as_deref()?)));
    let simulation = worker::plan(move || {
        check_machines(&cluster, &hypotheses).map_err(ApiError::bad_request)?;
        Ok::<_, ApiError>(simulate(
            &cluster,
            store.unwrap_or_default(),
            &hypotheses,
            &context,
        ))
    });
    Ok(Json::of(&simulation.await??))
}

/// Translates a request. Units are validated like those of a `PUT`.
fn hypotheses(request: SimulationRequest) -> Result<Vec<Hypothesis>, ApiError> {
    let max_machines = SimulationRequest::MAX_ADDED_MACHINES;
    if request.add > max_machines {
        let message = format!("add: must be {max_machines} or less");
        return Err(ApiError::bad_request(message));
    }
    let mut hypotheses = Vec::new();
    for id in &request.lose {
        hypotheses.push(Hypothesis::Lost(parse_machine(id)?));
    }
    for id in &request.drain {
        hypotheses.push(Hypothesis::Drained(parse_machine(id)?, request.sticky));
    }
    for number in 1..=request.add {
        let id = parse_machine(&format!("new-{number}"))?;
        hypotheses.push(Hypothesis::Added(id, parse_machine(&request.like)?));
    }
    for unit in request.units {
        let name = unit.name.clone();
        let request = UnitRequest::new(&name, unit)?;
        if let UnitChange::PutFile(_, file, desired) = request.to_change(None)? {
            hypotheses.push(Hypothesis::Submitted(request.name, file, desired));
        }
    }
    Ok(hypotheses)
}

fn parse_machine(id: &str) -> Result<MachineId, ApiError> {
    MachineId::parse(id).map_err(ApiError::bad_request)
}

/// Checks that the machines of the hypotheses exist. Losing a machine that is already lost means
/// forgetting it.
fn check_machines(cluster: &Cluster, hypotheses: &[Hypothesis]) -> Result<(), String> {
    for hypothesis in hypotheses {
        match hypothesis {
            Hypothesis::Lost(id)
                if !cluster.machines.contains_key(id)
                    && !cluster.lost_machines.contains_key(id) =>
            {
                return Err(format!("machine {id} is neither a member nor lost"));
            }
            Hypothesis::Drained(id, _) | Hypothesis::Added(_, id)
                if !cluster.machines.contains_key(id) =>
            {
                return Err(format!("machine {id} does not exist"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Describes the outcome of the hypotheses. It asks the scheduler about three states of the
/// cluster: `present` is the real one, `supposed` has the hypotheses, and `settled` also has the
/// moves that follow from them.
fn simulate(
    cluster: &Cluster,
    mut store: ClusterStatus,
    hypotheses: &[Hypothesis],
    context: &PlanContext,
) -> Simulation {
    let (simulated, plan) = scheduler::simulate(cluster, hypotheses, context);
    let supposed = Explainer::new(&simulated, context);
    // a unit may be pending because of where the others have gone
    let settled = LazyCell::new(|| {
        let mut settled = simulated.clone();
        plan.changes
            .iter()
            .flat_map(Change::record_changes)
            .for_each(|record| settled.apply(record));
        Explainer::new(&settled, context)
    });
    let pending = plan.pending.iter().map(|unit| {
        let refusals = settled.refusals(unit);
        let reason = model::pending_reason(&refusals, simulated.machines.len());
        (unit.to_string(), reason)
    });
    let current_plan = scheduler::plan(cluster, context);
    let pending_now: BTreeSet<&UnitName> = current_plan.pending.iter().collect();
    let already_pending = plan
        .pending
        .iter()
        .filter(|unit| pending_now.contains(unit));
    let mut present = Explainer::new(cluster, context);
    let drain_blocked = drain_blocked_units(cluster, hypotheses, &present, &supposed);
    let mut moves = planned_moves(&plan);
    moves.retain(|planned| !drain_blocked.contains_key(&planned.unit));
    let lost = Vec::from_iter(hypotheses.iter().filter_map(|hypothesis| match hypothesis {
        Hypothesis::Lost(id) => Some(id.as_str()),
        _ => None,
    }));
    // where the store does not know whether a member is online, its registration decides
    for member in &mut store.members {
        member
            .online
            .get_or_insert(cluster.machines.contains_key(member.machine_id.as_str()));
    }
    let volumes = diagnosis::volumes(cluster, &mut present, context.now);
    Simulation {
        outage: diagnosis::status::outage_without(&store, &lost).unwrap_or_default(),
        data_at_risk: volumes
            .iter()
            .filter_map(|volume| volume.describe_loss(&lost))
            .collect(),
        problems: diagnosis::problems_after_moves(cluster, &simulated, &arrivals(&plan)),
        moves,
        pending: pending.collect(),
        already_pending: already_pending.map(ToString::to_string).collect(),
        retained: retained_units(cluster, hypotheses, context),
        drain_blocked,
    }
}

/// Returns the units that would stay on the drained machines, each with the reason.
fn drain_blocked_units(
    cluster: &Cluster,
    hypotheses: &[Hypothesis],
    present: &Explainer,
    supposed: &Explainer,
) -> BTreeMap<String, String> {
    let mut blocked = BTreeMap::new();
    for hypothesis in hypotheses {
        let Hypothesis::Drained(id, _) = hypothesis else {
            continue;
        };
        // the simulated drain is forced, so only the present records show what a real one waits for
        for (unit, wait) in present.drain_waits(cluster, id) {
            if wait.is_stalled() {
                let reason = format!("the drain would wait for {wait}; --deadline ends the wait");
                blocked.insert(unit.to_string(), reason);
            }
        }
        for (unit, reason) in supposed.drain_blocked(id) {
            blocked.insert(unit.to_string(), reason);
        }
    }
    blocked
}

fn arrivals(plan: &Plan) -> Vec<(&UnitName, &MachineId)> {
    let arrivals = plan.changes.iter().filter_map(|change| match change {
        Change::Assign { machine, .. } | Change::Move { to: machine, .. } => {
            Some((change.unit()?, machine))
        }
        _ => None,
    });
    arrivals.collect()
}

fn planned_moves(plan: &Plan) -> Vec<PlannedMove> {
    let planned_move = |change: &Change| {
        let unit = change.unit()?.to_string();
        let (from, to, reason) = match change {
            Change::Assign { machine, .. } => (String::new(), machine.to_string(), String::new()),
            Change::Move {
                from, to, reason, ..
            } => (from.to_string(), to.to_string(), reason.to_string()),
            Change::Unassign {
                machine, reason, ..
            } => (machine.to_string(), String::new(), reason.to_string()),
            _ => return None,
        };
        Some(PlannedMove {
            unit,
            from,
            to,
            reason,
        })
    };
    plan.changes.iter().filter_map(planned_move).collect()
}

/// The units that would wait for the machines that are supposed to be lost. Machines that are lost
/// already are forgotten in the simulation, so that no unit waits for them.
fn retained_units(
    cluster: &Cluster,
    hypotheses: &[Hypothesis],
    context: &PlanContext,
) -> Vec<RetainedUnit> {
    let newly_lost: BTreeSet<&MachineId> = hypotheses
        .iter()
        .filter_map(|hypothesis| match hypothesis {
            Hypothesis::Lost(id) if cluster.machines.contains_key(id) => Some(id),
            _ => None,
        })
        .collect();
    if newly_lost.is_empty() {
        return Vec::new();
    }
    let after_loss = without_machines(cluster, &newly_lost, context);
    let mut retained = Vec::new();
    for machine in newly_lost {
        for unit in cluster
            .schedule
            .get(machine)
            .into_iter()
            .flat_map(|units| units.keys())
        {
            // global units are assigned to no single machine, and wait for none
            if cluster.targets.get(unit) != Some(machine) {
                continue;
            }
            let retention = scheduler::retention(&after_loss, unit.as_str(), machine, context.now);
            if let Some(retention) = retention {
                retained.push(retained_unit(machine, unit, retention, context));
            }
        }
    }
    retained
}

/// The cluster as the leader sees it when it has marked the machines as lost, and has done nothing
/// else yet.
fn without_machines(
    cluster: &Cluster,
    machines: &BTreeSet<&MachineId>,
    context: &PlanContext,
) -> Cluster {
    let mut after_loss = cluster.clone();
    for id in machines {
        after_loss.apply(RecordChange::Machine((*id).clone(), None));
    }
    for change in scheduler::plan(&after_loss, context).changes {
        if let Change::MarkLost { machine, record } = change {
            after_loss.apply(RecordChange::Lost(machine, Some(record)));
        }
    }
    after_loss
}

fn retained_unit(
    machine: &MachineId,
    unit: &UnitName,
    retention: Retention,
    context: &PlanContext,
) -> RetainedUnit {
    let (end, reason) = match retention {
        Retention::MoveDelay(end) => (Some(end), "MoveDelaySec="),
        Retention::Grace(end) => (Some(end), "announced absence"),
        Retention::Sticky => (None, "Sticky="),
        Retention::MassFailure(end) => (end, "mass-failure protection"),
    };
    RetainedUnit {
        unit: unit.to_string(),
        machine_id: machine.to_string(),
        remaining_seconds: end.map(|end| end.saturating_sub(context.now).as_secs()),
        reason: reason.to_owned(),
    }
}
