//! Tells what the failure of a machine would cost, by planning it.
//!
//! The machine is taken out of a copy of the records, and the stages `retain` and `place` decide as the
//! leader would. The result is then read together with what only the running machine knows, such as the
//! ports on which its units listen.

use std::collections::BTreeMap;

use model::volume::{VolumeName, VolumeRefusal};
use model::{ChangeSet, ChangedItem, Cluster, LostMachine, MachineId, Refusal};
use unitfile::UnitName;

use crate::PlanContext;
use crate::cache::Cache;
use crate::feasible::View;
use crate::snapshot::{MachineKey, UnitKey};

/// The most machines whose refusals are listed to explain why units would stay down.
const MAX_REFUSALS: usize = 32;

/// What would become of some tied units if their machine failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// The units.
    pub units: Vec<UnitName>,
    /// Their machine.
    pub from: MachineId,
    /// Where they would continue.
    pub outcome: FailoverOutcome,
}

/// Where units would continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverOutcome {
    /// On the first of these machines. The others could take them if that one failed as well.
    Moves(Vec<MachineId>),
    /// They would wait for their machine (`Sticky=`).
    Sticky,
    /// They would wait for their machine, which has the only usable state of this volume.
    NoReplica(VolumeName),
    /// The other machines would refuse them, or fail to run them.
    Refused(Vec<(MachineId, Refusal)>),
    /// The unit is global, and no machine would get a further copy.
    Ends,
}

/// What the plan without its machine does with a unit.
struct Decision {
    placement: Placement,
    /// The machines with recent replicas of all its managed volumes; none if it has no such volume.
    replicas: Option<Vec<MachineKey>>,
}

enum Placement {
    /// The unit gets this machine, to which it is not assigned yet.
    Moved(MachineKey),
    /// The unit stays assigned to the failed machine.
    Retained,
    /// The unit gets no machine, because of these refusals. The list is empty for a global unit.
    Pending(Vec<(MachineId, Refusal)>),
}

impl Cache {
    /// Plans the failure of the machine `id`, and then takes the plan back. `cluster` must equal the
    /// records of the latest pass.
    ///
    /// [`FailoverOutcome::Moves`] lists up to `choices` machines. For units with replicated
    /// volumes, it lists all suitable machines with replicas.
    pub(crate) fn forecast(
        &mut self,
        cluster: &Cluster,
        context: &PlanContext,
        id: &MachineId,
        choices: usize,
    ) -> Vec<Failover> {
        let Some(from) = self.snapshot.machines.find(id) else {
            return Vec::new();
        };
        let units = Vec::from_iter(self.placements.units_on(from));
        let mut without = cluster.clone();
        if without.machines.remove(id).is_none() {
            return Vec::new();
        }
        let changes = ChangeSet::Items(vec![ChangedItem::Machine(id.clone())]);
        // date the loss far back, so that waits such as `MoveDelaySec=` are over
        without
            .lost_machines
            .insert(id.clone(), LostMachine::long_ago());
        let decisions = self.decide(&without, &changes, context, &units, from);
        // put the machine back into the cache
        self.retain_only(cluster, &changes, context);
        if units.is_empty() {
            return Vec::new();
        }
        let reader = Reader {
            view: self.view(),
            from,
            decisions,
            choices,
        };
        reader.failovers()
    }

    fn decide(
        &mut self,
        cluster: &Cluster,
        changes: &ChangeSet,
        context: &PlanContext,
        units: &[UnitKey],
        from: MachineKey,
    ) -> BTreeMap<UnitKey, Decision> {
        let mut pass = self.start(cluster, changes, context);
        pass.retain();
        pass.place_pending();
        let decisions = units
            .iter()
            .map(|&unit| (unit, pass.view().decision(unit, from)));
        let decisions = decisions.collect();
        // take the new placements back here: otherwise the next pass would check all units of their machines
        for &unit in &pass.work.units {
            let recorded = pass.snapshot.units[unit].recorded_machines();
            let placed = pass.placements.machines_of(unit);
            for machine in Vec::from_iter(placed.filter(|&machine| !recorded.contains(machine))) {
                pass.placements.evict(pass.snapshot, unit, machine);
            }
        }
        let outcome = pass.finish();
        self.finish(outcome);
        decisions
    }
}

impl View<'_> {
    fn decision(self, unit: UnitKey, from: MachineKey) -> Decision {
        let (entry, machines) = (&self.snapshot.units[unit], &self.snapshot.machines);
        let mut placed = self.placements.machines_of(unit);
        let placement = match placed.find(|&machine| !entry.is_assigned_to(machine)) {
            Some(to) if to != from => Placement::Moved(to),
            _ if entry.is_global() => Placement::Pending(Vec::new()),
            _ if self.placements.is_on(unit, from) => Placement::Retained,
            _ => {
                let refusal = |machine: MachineKey| {
                    Some((
                        machines[machine].id.clone(),
                        self.check(unit, machine).err()?,
                    ))
                };
                Placement::Pending(
                    machines
                        .members()
                        .filter_map(refusal)
                        .take(MAX_REFUSALS)
                        .collect(),
                )
            }
        };
        let has_replicas = |&machine: &MachineKey| self.check_transfers(unit, machine).is_ok();
        let replicas = self
            .snapshot
            .has_managed_volume(unit)
            .then(|| machines.members().filter(has_replicas).collect());
        Decision {
            placement,
            replicas,
        }
    }
}

/// Turns the decisions into outcomes. The machine is back in the snapshot by then, so that its
/// checks are available.
struct Reader<'a> {
    view: View<'a>,
    from: MachineKey,
    decisions: BTreeMap<UnitKey, Decision>,
    choices: usize,
}

impl Reader<'_> {
    /// Returns one `Failover` for the units of each group that have the same outcome. A global unit
    /// is a group of its own.
    fn failovers(&self) -> Vec<Failover> {
        let snapshot = self.view.snapshot;
        let global = self
            .decisions
            .keys()
            .copied()
            .filter(|&unit| snapshot.units[unit].is_global());
        let global = snapshot
            .units
            .sorted_by_name(global)
            .into_iter()
            .map(|unit| vec![unit]);
        let mut failovers = Vec::new();
        for mut group in self
            .view
            .affinity_groups(self.from)
            .into_iter()
            .chain(global)
        {
            group.retain(|unit| self.decisions.contains_key(unit));
            failovers.extend(self.failovers_of_group(&group));
        }
        failovers
    }

    fn failovers_of_group(&self, group: &[UnitKey]) -> Vec<Failover> {
        let snapshot = self.view.snapshot;
        let mut failovers: Vec<Failover> = Vec::new();
        for &unit in group {
            let name = snapshot.units[unit].name.clone();
            let outcome = self.outcome(unit, group);
            match failovers.iter_mut().find(|other| other.outcome == outcome) {
                Some(failover) => failover.units.push(name),
                None => failovers.push(Failover {
                    units: vec![name],
                    from: snapshot.machines[self.from].id.clone(),
                    outcome,
                }),
            }
        }
        failovers
    }

    fn outcome(&self, unit: UnitKey, group: &[UnitKey]) -> FailoverOutcome {
        match self.decisions[&unit].placement {
            Placement::Moved(to) => self.outcome_on(unit, group, to),
            _ if self.view.snapshot.units[unit].is_global() => FailoverOutcome::Ends,
            Placement::Retained => FailoverOutcome::Sticky,
            Placement::Pending(_) => self.cause_of_wait(unit, group),
        }
    }

    /// Returns the outcome for a unit that the plan moves to `to`. It counts as refused if it would
    /// lack a need or a port there.
    fn outcome_on(&self, unit: UnitKey, group: &[UnitKey], to: MachineKey) -> FailoverOutcome {
        let machines = &self.view.snapshot.machines;
        let moving = Vec::from_iter(
            group
                .iter()
                .copied()
                .filter(|member| matches!(self.decisions[member].placement, Placement::Moved(_))),
        );
        let replicas_by_unit = Vec::from_iter(
            moving
                .iter()
                .filter_map(|member| self.decisions[member].replicas.as_ref()),
        );
        let has_volumes = !replicas_by_unit.is_empty();
        let alternatives = machines.members().filter(|machine| {
            let has_all_data = replicas_by_unit
                .iter()
                .all(|replicas| replicas.contains(machine));
            has_all_data && ![self.from, to].contains(machine)
        });
        let check = |machine| match self.view.check_destination(&moving, machine) {
            // a machine with the data takes its units in spite of a cordon
            Err(Refusal::Cordoned(_)) if has_volumes => {
                self.view.check_group_despite_cordon(&moving, machine)
            }
            checked => checked,
        };
        let id = |machine: MachineKey| machines[machine].id.clone();
        if let Err(failure) = self.view.check_start(unit, &moving, to) {
            let refusals =
                alternatives.filter_map(|machine| Some((id(machine), check(machine).err()?)));
            let all = [(id(to), failure)].into_iter().chain(refusals);
            return FailoverOutcome::Refused(all.take(MAX_REFUSALS).collect());
        }
        let count = if has_volumes {
            usize::MAX
        } else {
            self.choices
        };
        let all = [to]
            .into_iter()
            .chain(alternatives.filter(|&machine| check(machine).is_ok()));
        FailoverOutcome::Moves(all.take(count.max(1)).map(id).collect())
    }

    /// Returns why a unit stays pending. A unit that waits for a peer has the outcome of that peer:
    /// if web has `MachineOf=db` and the volume of db has no replica, both get `NoReplica`.
    fn cause_of_wait(&self, unit: UnitKey, group: &[UnitKey]) -> FailoverOutcome {
        let snapshot = self.view.snapshot;
        let stranded_peers = |follower: UnitKey| {
            group.iter().copied().filter(move |&peer| {
                snapshot.follows(follower, peer)
                    && !matches!(self.decisions[&peer].placement, Placement::Moved(_))
            })
        };
        let chain = model::graph::reachable([unit], stranded_peers);
        let chain = snapshot.units.sorted_by_name(chain);
        let decision = &self.decisions[&self.view.leading_unit(&chain).unwrap_or(unit)];
        let Placement::Pending(refusals) = &decision.placement else {
            return FailoverOutcome::Sticky;
        };
        let has_no_replica = decision.replicas.as_ref().is_some_and(Vec::is_empty);
        match refusals
            .iter()
            .find_map(|(_, refusal)| missing_volume(refusal))
        {
            Some(volume) if has_no_replica => FailoverOutcome::NoReplica(volume.clone()),
            _ => FailoverOutcome::Refused(refusals.clone()),
        }
    }
}

fn missing_volume(refusal: &Refusal) -> Option<&VolumeName> {
    let Refusal::Volume(refusal) = refusal else {
        return None;
    };
    match &**refusal {
        VolumeRefusal::HolderOffline(_, volume, _)
        | VolumeRefusal::DataLost(_, volume, _)
        | VolumeRefusal::NoReplica(volume) => Some(volume),
        _ => None,
    }
}
