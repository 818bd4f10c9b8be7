//! `GET /fleet/v2/units/NAME/why`: explains why a unit is on its machine, or on none.

use std::sync::Arc;

use api_types::v2::{self, Explanation, FenceClaim, MachineFit, StickyUnit};
use axum::extract::{Path, State};
use model::event::EventKind;
use model::rollout::TargetUpdate;
use model::{Cluster, MachineId, Phase, Progress, Refusal, Rollout, requirements};
use records::Registry;
use unitfile::UnitName;

use super::cluster::network::problems_of_unit;
use super::machines::address;
use super::unit_status::unit_status;
use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::response::Json;
use crate::snapshot::Snapshot;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<Explanation>, ApiError> {
    let name = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let fence_problem = api.etcd_problems.borrow().fencing.clone();
    let network = api.network_members();
    let members = api.members();
    // a cluster without certificates has no list of members, so every machine counts as one
    let is_member = move |id: &MachineId| members.is_empty() || members.contains_key(id);
    let explanation = api.query(move |snapshot| {
        let mut explanation = explain(snapshot, &name, is_member)?;
        explanation.network_problems =
            problems_of_unit(network.as_ref(), snapshot.cluster(), &name);
        let unit = snapshot.cluster().units.get(&name);
        let requirements = unit.and_then(|unit| unit.requirements.as_ref());
        if requirements.is_some_and(|requirements| requirements.fence) {
            explanation.fence_problem = fence_problem;
        }
        Some(explanation)
    });
    let mut explanation = explanation.await?.ok_or_else(ApiError::no_such_unit)?;
    if let Some(claim) = explanation.claim.as_mut().filter(|claim| !claim.live) {
        let failure = fence_failure(&api.registry, &claim.machine_id).await;
        claim.fence_failure = failure.unwrap_or_default();
    }
    Ok(Json::of(&explanation))
}

/// Returns `None` if the unit does not exist.
fn explain(
    snapshot: &mut Snapshot,
    name: &UnitName,
    is_member: impl Fn(&MachineId) -> bool,
) -> Option<Explanation> {
    let status = unit_status(snapshot, name.as_str());
    let (cluster, explainer) = snapshot.explain();
    let unit = cluster.units.get(name)?;
    let mut refusals = explainer.all_refusals(name);
    for refusal in refusals.iter_mut().flat_map(|(_, of_machine)| of_machine) {
        if let Refusal::Volume(refusal) = refusal {
            refusal.note_removal(&is_member);
        }
    }
    let drained_machine = cluster.targets.get(name).filter(|id| {
        let cordon = cluster.cordons.get(*id);
        cordon.is_some_and(|cordon| cordon.drain.is_some())
    });
    let drain_blocked = drained_machine.and_then(|id| explainer.drain_blocked(id).remove(name));
    let machine = cluster.targets.get(name).into_iter();
    let group = machine.flat_map(|id| explainer.affinity_group(name, id));
    Some(Explanation {
        status,
        requirements: requirement_lines(cluster, unit),
        machines: refusals
            .iter()
            .map(|(id, refusals)| machine_fit(cluster, unit, id, refusals))
            .collect(),
        // suggest no other machine while the unit waits for its own machine to return
        closest_machine_id: match cluster.awaited_machine(name) {
            Some(_) => String::new(),
            None => closest_machine(&refusals),
        },
        claim: foreign_claim(cluster, name),
        rollout: describe_rollout(cluster, name).unwrap_or_default(),
        drain_blocked: drain_blocked.unwrap_or_default(),
        stop_wait: super::stop_wait::of_unit(cluster, explainer, name),
        fence_problem: String::new(),
        network_problems: Vec::new(),
        sticky_units: group
            .filter_map(|unit| StickyUnit::find(cluster, unit))
            .collect(),
    })
}

/// How the unfinished rollout of its service concerns the unit, in one sentence.
fn describe_rollout(cluster: &Cluster, name: &UnitName) -> Option<String> {
    let service = Rollout::service(name);
    let rollout = cluster.rollouts.get(&service)?;
    let (_, target) = rollout.open_targets_of(name).next()?;
    let updated = |target: &&TargetUpdate| target.state == Progress::Done;
    let (updated, total) = (
        rollout.targets.values().filter(updated).count(),
        rollout.targets.len(),
    );
    if let Some(order) = rollout.order {
        let (verb, done) = (order.verb, order.verb.participle());
        return Some(format!(
            "The {verb} of {service} is in progress: {updated} of {total} {done}"
        ));
    }
    let next = rollout.next_version(name)?.short();
    Some(match (rollout.phase, target.state) {
        (Phase::Restoring, _) => {
            format!("{service} returns to its previous version, for this unit {next}")
        }
        (_, Progress::Waiting) if rollout.is_paused() => {
            format!(
                "Version {next} waits for \"fleetctl promote\": only the canary of {service} runs it"
            )
        }
        (_, Progress::Done) if rollout.is_paused() => {
            format!("It is the canary of {service}, with version {next}")
        }
        (_, Progress::Waiting) => format!(
            "Version {next} waits for its turn in the rollout of {service}: {updated} of {total} updated"
        ),
        (_, Progress::InProgress) => format!(
            "Version {next} is being checked in the rollout of {service}: {updated} of {total} updated"
        ),
        _ => return None,
    })
}

/// The options of the unit's `[X-Fleet]` section.
fn requirement_lines(cluster: &Cluster, unit: &model::Unit) -> Vec<String> {
    let Some(record) = cluster.files.get(&unit.hash) else {
        return Vec::new();
    };
    let options = record.file.section(requirements::SECTION);
    options
        .map(|option| format!("{}={}", option.name, option.value))
        .collect()
}

/// The machine that needs the fewest changes to take the unit. Empty if a machine can take it as it
/// is.
fn closest_machine(refusals: &[(MachineId, Vec<Refusal>)]) -> String {
    match model::closest_machine(refusals) {
        Some((id, refusals)) if !refusals.is_empty() => id.to_string(),
        _ => String::new(),
    }
}

fn machine_fit(
    cluster: &Cluster,
    unit: &model::Unit,
    id: &MachineId,
    refusals: &[Refusal],
) -> MachineFit {
    let schedule = cluster.schedule.get(id);
    let reschedule = cluster.reschedules.get(&unit.name);
    MachineFit {
        machine_id: id.to_string(),
        primary_ip: address(cluster, id),
        scheduled: schedule.is_some_and(|units| units.contains_key(&unit.name)),
        units: schedule.map_or(0, |units| {
            units.keys().filter(|unit| !unit.is_template()).count()
        }),
        failed: reschedule
            .is_some_and(|reschedule| reschedule.hash == unit.hash && reschedule.has_failed_on(id)),
        unstable: v2::Instability::of(cluster, id, clock::unix_time()),
        refusals: refusals
            .iter()
            .map(|refusal| v2::Refusal {
                reason: refusal.to_string(),
                remedy: refusal.remedy(),
            })
            .collect(),
    }
}

/// The claim of another machine that may still run this fenced unit.
fn foreign_claim(cluster: &Cluster, name: &UnitName) -> Option<FenceClaim> {
    let claim = cluster.claims.get(name)?;
    if cluster.targets.get(name) == Some(&claim.machine) {
        return None;
    }
    let live = cluster.machines.contains_key(&claim.machine);
    let lost = cluster.lost_machines.get(&claim.machine);
    let time_left = match lost {
        Some(lost) if !live => lost.time_left(claim.stopped_after, clock::unix_time()),
        // the machine is registered, or it was lost too long ago to have a record: this is an upper
        // bound
        _ => claim.stopped_after,
    };
    Some(FenceClaim {
        machine_id: claim.machine.to_string(),
        live,
        expiry_seconds: time_left.as_secs(),
        fence_failure: String::new(),
    })
}

/// The latest failure of `fence_command` since a machine was lost; none if the events cannot be read.
async fn fence_failure(registry: &Registry, machine: &str) -> Option<String> {
    let mut list = registry.list_events().await.ok()?;
    while let Some(records) = list.next_page().await.ok()? {
        let events = records.iter().flat_map(|record| &record.events).rev();
        for event in events.filter(|event| {
            event
                .machine
                .as_ref()
                .is_some_and(|id| id.as_str() == machine)
        }) {
            match event.kind {
                EventKind::FenceFailed => return Some(event.reason.clone()),
                EventKind::MachineLost | EventKind::MachineLeaving => return None,
                _ => {}
            }
        }
    }
    None
}
