//! Gives units back to a machine that returns from a short outage.
//!
//! The leader replaces a silent machine within seconds, because it cannot tell an outage from a power cut.
//! If the machine is back soon, that is undone, and the processes that it still has keep running:
//!
//! | unit | returns |
//! |---|---|
//! | with replicated volumes | unless another machine has taken a volume over |
//! | with `Fence=yes` or `Address=` | never: the machine has given it up |
//! | any other | within [`SHORT_OUTAGE`], unless the machine has rebooted or sets `agent_ttl` |
//!
//! This must precede the plan that confirms the machine's schedule, with which it would stop the units.

use std::time::Duration;

use model::volume::VolumeName;
use model::{Change, ChangeSet, Cluster, EvictionReason, Machine, MachineId};
use unitfile::UnitName;

use crate::{PlanContext, Planner};

/// For how long after its loss a machine gets its plain units back.
pub(crate) const SHORT_OUTAGE: Duration = Duration::from_secs(10);

/// Returns the moves that undo the failovers of machines that have just returned.
pub fn recall(cluster: &Cluster, context: &PlanContext) -> Vec<Change> {
    let mut moves = Vec::new();
    for (id, loss) in &cluster.lost_machines {
        let has_just_returned = |machine: &&Machine| {
            cluster.scheduled_generations.get(id) != Some(&machine.generation) && !machine.leaving
        };
        let Some(machine) = cluster.machines.get(id).filter(has_just_returned) else {
            continue;
        };
        let absence = context.now.abs_diff(loss.since);
        // each unit that was moved away has left an order to remove it from this machine
        let units = cluster.removals.get(id).into_iter().flatten();
        let units = units.filter(|unit| still_has(cluster, machine, unit, absence));
        moves.extend(units.filter_map(|unit| move_back(cluster, unit, id)));
    }
    // repeat, because dropping one move may leave another unit without its peer
    while drop_evicted(cluster, context, &mut moves) {}
    moves
}

/// Whether a unit returns to a machine, by the table at the top of this file.
fn still_has(cluster: &Cluster, machine: &Machine, unit: &UnitName, absence: Duration) -> bool {
    let unit = cluster.units.get(unit);
    let Some(requirements) = unit.and_then(|unit| unit.requirements.as_deref()) else {
        return false;
    };
    let is_replicated = |name: &&VolumeName| {
        let record = cluster.volumes.managed(name);
        requirements.replicated_volumes().contains(name)
            || record.is_some_and(|record| record.has_image())
    };
    let replicated_volumes =
        Vec::from_iter(requirements.volume_names().iter().filter(is_replicated));
    match &replicated_volumes[..] {
        [] => {
            // `rejoined`: the machine has not rebooted. `early_expiry`: it sets no `agent_ttl`.
            let has_claim = requirements.fence || !requirements.addresses.is_empty();
            !has_claim && machine.rejoined && machine.early_expiry && absence <= SHORT_OUTAGE
        }
        volumes => volumes.iter().all(|name| {
            let record = cluster.volumes.managed(name);
            record.is_some_and(|record| {
                record.machine == machine.id && !record.lost && !record.released
            })
        }),
    }
}

fn move_back(cluster: &Cluster, unit: &UnitName, to: &MachineId) -> Option<Change> {
    let from = cluster.targets.get(unit).filter(|from| *from != to)?;
    Some(Change::Move {
        unit: unit.clone(),
        from: from.clone(),
        to: to.clone(),
        assignment: cluster.schedule.get(from)?.get(unit)?.clone(),
        reason: EvictionReason::PredecessorReturned,
        order_removal: true,
    })
}

/// Drops the moves that the next plan would undo, such as that of a unit whose `MachineOf=` stays away.
/// Returns whether there were any.
fn drop_evicted(cluster: &Cluster, context: &PlanContext, moves: &mut Vec<Change>) -> bool {
    let count = moves.len();
    if count == 0 {
        return false;
    }
    let mut after = cluster.clone();
    for record in moves.iter().flat_map(Change::record_changes) {
        after.apply(record);
    }
    let mut planner = Planner::default();
    planner.ignores_budget = true;
    for change in planner.plan(&after, &ChangeSet::All, context).changes {
        if matches!(change, Change::Move { .. } | Change::Unassign { .. }) {
            moves.retain(|back| back.unit() != change.unit());
        }
    }
    moves.len() < count
}
