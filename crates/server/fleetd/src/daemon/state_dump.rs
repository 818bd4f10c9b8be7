//! The state of a fleetd as JSON, which SIGUSR1 prints.

use std::sync::atomic::{AtomicU64, Ordering};

use agent::Agent;
use model::UnitState;
use records::Membership;
use serde_json::{Map, Value, json};

/// Returns the state in one line of JSON.
pub(crate) fn dump(
    agent: &Agent,
    membership: Option<&Membership>,
    engine: &leader::Status,
    watches: &[String],
) -> String {
    let state = json!({
        "Member": membership.map(dump_membership),
        "Agent": dump_agent(agent),
        "Engine": dump_engine(engine),
        "Watches": watches,
    });
    state.to_string()
}

fn dump_membership(membership: &Membership) -> Value {
    let machine = &membership.machine;
    json!({
        "ID": machine.id.as_str(),
        "PublicIP": machine.address,
        "Metadata": machine.metadata,
        "Version": machine.version,
        "Lease": format!("{:x}", membership.lease),
        "Generation": membership.generation,
    })
}

fn dump_agent(agent: &Agent) -> Value {
    let states: Map<String, Value> = agent
        .states()
        .iter()
        .map(|(name, state)| (name.to_string(), dump_unit_state(state)))
        .collect();
    let unpublished = agent.unpublished();
    let counters = agent.counters();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    json!({
        "States": states,
        "ToPublish": unpublished.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "Starts": count(&counters.starts),
        "Stops": count(&counters.stops),
        "Reloads": count(&counters.reloads),
        "Failures": count(&counters.failures),
    })
}

fn dump_unit_state(state: &UnitState) -> Value {
    json!({
        "LoadState": state.load,
        "ActiveState": state.active,
        "SubState": state.sub,
        "UnitHash": state.hash.to_string(),
        "Current": state.current_state.as_str(),
        "Starting": state.starting,
        "Problem": state.problem,
    })
}

fn dump_engine(engine: &leader::Status) -> Value {
    json!({
        "LeadsForSeconds": engine.leader_since.map(|since| since.elapsed().as_secs()),
        "Elections": engine.elections,
        "Plans": engine.plans,
        "Changes": engine.changes,
        "Failures": engine.commit_failures,
        "Pending": engine.pending.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}
