//! Simulates changes to a cluster: the same planner, on records as they would be.

use std::sync::Arc;

use model::{Change, ChangeSet, EvictionReason, FileRecord};
use model::{
    Cluster, Cordon, DesiredState, LostMachine, Machine, MachineId, RecordChange, UnitRecord,
};
use unitfile::{UnitFile, UnitName};

use crate::{Plan, PlanContext, Planner};

/// A change to simulate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hypothesis {
    /// A machine is lost, and all delays pass. One that is lost already is forgotten.
    Lost(MachineId),
    /// A machine is drained; its sticky units leave only if the flag is set.
    Drained(MachineId, bool),
    /// A machine with the first id joins, with the capacity and metadata of the second.
    Added(MachineId, MachineId),
    /// A unit is submitted or replaced.
    Submitted(UnitName, UnitFile, DesiredState),
}

/// Tells how the leader would carry out one proposal after the other. The work for each follows the
/// proposal and the changes since the previous one, not the size of the cluster.
pub struct Simulator {
    planner: Planner,
    /// Where the records of the next plan may differ from what the planner has seen last.
    unseen: ChangeSet,
}

impl Default for Simulator {
    fn default() -> Self {
        let mut planner = Planner::default();
        planner.ignores_budget = true;
        Simulator {
            planner,
            unseen: ChangeSet::All,
        }
    }
}

impl Simulator {
    /// Notes what has changed in the real records since the previous proposal.
    pub fn note(&mut self, changes: ChangeSet) {
        self.unseen.merge(changes);
    }

    /// Returns the records as they are when the leader has done all that they ask for. `proposed`
    /// are the items in which `cluster` differs from the real records.
    pub fn settled(
        &mut self,
        mut cluster: Cluster,
        proposed: &ChangeSet,
        context: &PlanContext,
    ) -> Cluster {
        self.note(proposed.clone());
        let plan = self.plan(&cluster, context);
        // neither the proposal nor the plan is carried out, so the next plan reads their records again
        self.note(proposed.clone());
        for record in plan.changes.iter().flat_map(Change::record_changes) {
            cluster.apply_tracked(record, &mut self.unseen);
        }
        cluster
    }

    fn plan(&mut self, cluster: &Cluster, context: &PlanContext) -> Plan {
        // after a panic, the next plan begins from nothing
        let unseen = std::mem::replace(&mut self.unseen, ChangeSet::All);
        let plan = self.planner.plan(cluster, &unseen, context);
        self.unseen = ChangeSet::default();
        plan
    }
}

/// Applies the hypotheses to a copy of the cluster, and plans that. Returns both.
pub fn simulate(
    cluster: &Cluster,
    hypotheses: &[Hypothesis],
    context: &PlanContext,
) -> (Cluster, Plan) {
    let mut simulated = cluster.clone();
    for hypothesis in hypotheses {
        for change in record_changes(&simulated, hypothesis) {
            simulated.apply(change);
        }
    }
    let mut plan = Simulator::default().plan(&simulated, context);
    for hypothesis in hypotheses {
        if let Hypothesis::Lost(id) = hypothesis {
            end_global_units(cluster, id, &mut plan.changes);
        }
    }
    (simulated, plan)
}

/// Unassigns the global units that a plan has left on a lost machine. The leader keeps them in the
/// schedule beside a sticky unit, but they end with the machine like any others.
fn end_global_units(cluster: &Cluster, machine: &MachineId, changes: &mut Vec<Change>) {
    let assigned = cluster.schedule.get(machine).into_iter();
    for name in assigned.flat_map(|units| units.keys()) {
        let has_target = cluster.targets.contains_key(name);
        let is_global = (cluster.units.get(name)).is_some_and(|unit| unit.is_global(has_target));
        let is_ended = |change: &Change| matches!(change, Change::Unassign { unit, machine: from, .. } if (unit, from) == (name, machine));
        if !is_global || name.is_template() || changes.iter().any(is_ended) {
            continue;
        }
        // keep the order by name
        let is_later = |change: &Change| change.unit().is_some_and(|unit| unit > name);
        let position = changes.iter().position(is_later).unwrap_or(changes.len());
        let end = Change::Unassign {
            unit: name.clone(),
            machine: machine.clone(),
            reason: EvictionReason::MachineLost,
            clear_target: false,
            order_removal: false,
        };
        changes.insert(position, end);
    }
}

fn record_changes(cluster: &Cluster, hypothesis: &Hypothesis) -> Vec<RecordChange> {
    match hypothesis {
        Hypothesis::Lost(id) if cluster.machines.contains_key(id) => vec![
            RecordChange::Machine(id.clone(), None),
            RecordChange::Lost(id.clone(), Some(LostMachine::long_ago())),
        ],
        Hypothesis::Lost(id) => vec![RecordChange::Forgotten(id.clone(), true)],
        Hypothesis::Drained(id, sticky) => {
            let cordon = Cordon {
                drain: Some(u32::MAX),
                drain_sticky: *sticky,
                ..Cordon::default()
            };
            vec![RecordChange::Cordon(id.clone(), Some(cordon))]
        }
        Hypothesis::Added(id, model) => {
            let added = cluster.machines.get(model).map(|model| Machine {
                id: id.clone(),
                address: String::new(),
                metadata: cluster.effective_metadata(model),
                leaving: false,
                ..model.clone()
            });
            added
                .map(|machine| RecordChange::Machine(id.clone(), Some(machine)))
                .into_iter()
                .collect()
        }
        Hypothesis::Submitted(name, file, desired) => {
            let record = UnitRecord::new(file.hash(), *desired);
            let file = FileRecord {
                file: Arc::new(file.clone()),
                revision: cluster.revision,
            };
            vec![
                RecordChange::File(record.hash, Some(file)),
                RecordChange::Unit(name.clone(), Some(record)),
            ]
        }
    }
}
