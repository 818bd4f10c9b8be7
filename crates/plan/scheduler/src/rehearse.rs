//! Rehearses the failure of each machine: where would its units continue?

use model::volume::VolumeMode;
use model::{MachineId, Refusal};
use unitfile::UnitName;

use crate::cache::Cache;
use crate::feasible::View;
use crate::snapshot::{MachineKey, Snapshot, UnitKey};

/// What would become of units that share a machine if that machine failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// The units that move together.
    pub units: Vec<UnitName>,
    /// Their machine.
    pub from: MachineId,
    /// Where they would continue.
    pub outcome: FailoverOutcome,
}

/// Where units would continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverOutcome {
    /// On the first of these machines, or on the next one if that fails as well.
    Moves(Vec<MachineId>),
    /// They would wait for their machine (`Sticky=`).
    Sticky,
    /// They would wait for their machine, which has the only usable state of a volume.
    NoReplica,
    /// Each other machine would refuse them, or fail to run them.
    Refused(Vec<(MachineId, Refusal)>),
}

impl Cache {
    /// Finds up to `choices` machines for each group. The units of one machine compete for the room on
    /// the others, so they are placed there for the time of that machine's rehearsal.
    pub(crate) fn rehearse_failures(
        &mut self,
        is_selected: &dyn Fn(&MachineId) -> bool,
        choices: usize,
    ) -> Vec<Failover> {
        let Cache {
            snapshot,
            placements,
            ..
        } = self;
        let (snapshot, mut failovers) = (&*snapshot, Vec::new());
        for from in snapshot
            .machines
            .members()
            .filter(|&machine| is_selected(&snapshot.machines[machine].id))
        {
            let mut placed = Vec::new();
            for group in (View {
                snapshot,
                placements,
            })
            .affinity_groups(from)
            {
                let outcome = View {
                    snapshot,
                    placements,
                }
                .rehearse(&group, from, choices);
                if let FailoverOutcome::Moves(machines) = &outcome
                    && let Some(to) = machines.first().and_then(|id| snapshot.machines.find(id))
                {
                    for &unit in &group {
                        placements.place(snapshot, unit, to);
                        placed.push((unit, to));
                    }
                }
                failovers.push(Failover {
                    units: group
                        .iter()
                        .map(|&unit| snapshot.units[unit].name.clone())
                        .collect(),
                    from: snapshot.machines[from].id.clone(),
                    outcome,
                });
            }
            for (unit, machine) in placed {
                placements.evict(snapshot, unit, machine);
            }
        }
        failovers
    }
}

impl View<'_> {
    fn rehearse(self, group: &[UnitKey], from: MachineKey, choices: usize) -> FailoverOutcome {
        let machines = &self.snapshot.machines;
        if group
            .iter()
            .any(|&unit| self.snapshot.units[unit].is_sticky())
        {
            return FailoverOutcome::Sticky;
        }
        let successors = self.snapshot.successors_of(group);
        if successors.as_ref().is_some_and(Vec::is_empty) {
            return FailoverOutcome::NoReplica;
        }
        let is_candidate = |machine: MachineKey| {
            machine != from
                && successors
                    .as_ref()
                    .is_none_or(|ids| ids.contains(&&machines[machine].id))
        };
        let check = |machine| match self.check_destination(group, machine) {
            // a machine with the data takes its units in spite of a cordon
            Err(Refusal::Cordoned(_)) if successors.is_some() => {
                self.check_group_despite_cordon(group, machine)
            }
            checked => checked,
        };
        let mut chosen: Vec<MachineId> = Vec::new();
        while chosen.len() < choices
            && let Some(leading) = self.leading_unit(group)
            && let Some(next) = self.best_machine_where(leading, |machine| {
                is_candidate(machine)
                    && !chosen.contains(&machines[machine].id)
                    && !self.has_conflict(leading, machine)
                    && check(machine).is_ok()
            })
        {
            chosen.push(machines[next].id.clone());
        }
        if !chosen.is_empty() {
            return FailoverOutcome::Moves(chosen);
        }
        let candidates = machines.members().filter(|&machine| is_candidate(machine));
        let refusals = candidates
            .filter_map(|machine| Some((machines[machine].id.clone(), check(machine).err()?)));
        FailoverOutcome::Refused(refusals.take(MAX_REFUSALS).collect())
    }
}

/// The most machines whose refusals are listed to explain why units would stay down.
const MAX_REFUSALS: usize = 32;

impl Snapshot {
    /// The machines with recent replicas of all managed volumes of a group; `None` if it has no such volume.
    fn successors_of(&self, group: &[UnitKey]) -> Option<Vec<&MachineId>> {
        let managed = group
            .iter()
            .filter_map(|&unit| self.units[unit].requirements()?.managed_volumes());
        let each = managed.flat_map(|volumes| {
            volumes.names.iter().map(|name| match volumes.mode {
                VolumeMode::Replicate { max_loss, .. } => {
                    self.volumes
                        .records
                        .successors(name, max_loss, self.departures.now)
                }
                _ => Vec::new(),
            })
        });
        each.reduce(|mut common, others| {
            common.retain(|id| others.contains(id));
            common
        })
    }
}
