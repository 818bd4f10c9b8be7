//! The stage `place`: finds machines for pending units.
//!
//! A *follower* is a unit that names a *peer* in `MachineOf=`. *Sharers* are units with the same
//! managed volume. A *selector* is what a unit requires and prefers of a machine's metadata.

mod dead_ends;
mod sharers;

pub(crate) use dead_ends::Choices;

use crate::equivalence::EquivalenceClass;
use crate::feasible::View;
use crate::pass::Pass;
use crate::placements::RankedGroup;
use crate::score::{Failures, Score};
use crate::snapshot::{MachineKey, PatternKey, SelectorKey, UnitKey};

/// How many further machines are tried for an instance whose best machine so far has a sibling.
/// Without a limit, each instance of a template with more instances than machines would try them all.
const SIBLING_LOOKAHEAD: usize = 32;

impl Pass<'_> {
    /// Looks for a machine for every queued unit, global units first, then in order of name.
    ///
    /// Placing a unit may evict others and let its followers come, so there may be several rounds.
    /// They end because units never replace one another in a circle.
    pub(crate) fn place_pending(&mut self) {
        for _ in 0..=self.snapshot.units.len() {
            let has_work = self.work.queue.start_round()
                || (self.leave_dead_ends() && self.work.queue.start_round());
            if !has_work {
                break;
            }
            self.place_round();
        }
        self.choices = Choices::default();
        self.reopened_machines.clear();
        self.unschedulable_classes.clear();
    }

    fn place_round(&mut self) {
        let mut vacated = Vec::new();
        while let Some(unit) = self.work.queue.pop(self.snapshot) {
            self.place_unit(unit);
            vacated.extend(self.reopen_vacated_machines());
        }
        for machine in vacated {
            self.evict_abandoned_followers(machine);
        }
        self.reopen_vacated_machines();
    }

    /// Offers the machines that units have left to all pending and global units.
    pub(crate) fn reopen_vacated_machines(&mut self) -> Vec<MachineKey> {
        let vacated: Vec<MachineKey> = std::mem::take(&mut self.vacated_machines)
            .into_iter()
            .collect();
        self.reopen_machines(vacated.iter().copied());
        vacated
    }

    /// Offers machines to all pending and global units again.
    pub(crate) fn reopen_machines(&mut self, machines: impl IntoIterator<Item = MachineKey>) {
        let members: Vec<MachineKey> = machines
            .into_iter()
            .filter(|&machine| self.snapshot.machines[machine].is_member())
            .collect();
        if members.is_empty() {
            return;
        }
        self.reopened_machines.extend(members);
        self.unschedulable_classes.clear();
        let pending = self.placements.pending().iter();
        for &unit in pending.chain(&self.snapshot.global_units) {
            self.work.queue.push(self.snapshot, unit);
        }
    }

    fn place_unit(&mut self, unit: UnitKey) {
        match &self.snapshot.units[unit].spec {
            Some(spec) if spec.global => self.place_global_unit(unit),
            Some(_) if !self.placements.is_placed(unit) => self.place_on_best_machine(unit),
            _ => {}
        }
    }

    fn place_global_unit(&mut self, unit: UnitKey) {
        let is_new = self.work.new_global_units.remove(&unit);
        let candidates: Vec<MachineKey> = self
            .snapshot
            .machines
            .members()
            .filter(|machine| is_new || self.reopened_machines.contains(machine))
            .collect();
        for machine in candidates {
            if !self.placements.is_on(unit, machine) && self.view().check(unit, machine).is_ok() {
                self.place(unit, machine);
            }
        }
    }

    fn place_on_best_machine(&mut self, unit: UnitKey) {
        if let Some(machine) = self.requested_machine(unit) {
            return self.place(unit, machine);
        }
        if let Some((group, machine)) = self.view().place_for_sharers(unit) {
            for member in group {
                self.place(member, machine);
            }
            return;
        }
        // skip the search if it has just failed for an equivalent unit
        let is_unschedulable = !self.unschedulable_classes.is_empty()
            && EquivalenceClass::new(self.snapshot, unit)
                .is_some_and(|class| self.unschedulable_classes.contains(&class));
        if is_unschedulable {
            return self.choices.note_failure(unit);
        }
        match self.view().best_machine(unit) {
            Some(machine) => {
                self.choices.note_placement(unit);
                self.place(unit, machine);
            }
            None => {
                self.choices.note_failure(unit);
                let class = EquivalenceClass::new(self.snapshot, unit);
                self.unschedulable_classes.extend(class);
            }
        }
    }

    /// The machine that an operator wants the unit on, if it is feasible.
    fn requested_machine(&self, unit: UnitKey) -> Option<MachineKey> {
        let id = self.snapshot.move_requests.get(&unit)?;
        let machine = self.snapshot.machines.find(id)?;
        let is_feasible =
            self.snapshot.machines[machine].is_member() && self.view().check(unit, machine).is_ok();
        is_feasible.then_some(machine)
    }
}

impl View<'_> {
    /// The feasible machine with the lowest score. A machine with the unit's data comes first. A
    /// machine on which systemd has skipped the unit for an unmet condition is the last resort.
    fn best_machine(self, unit: UnitKey) -> Option<MachineKey> {
        let fits = |machine| {
            !self.has_conflict(unit, machine) && self.check_placement(unit, machine).is_ok()
        };
        let with_data = self.snapshot.machines_with_data(unit).into_iter();
        let with_data = with_data.filter(|&machine| self.check(unit, machine).is_ok());
        let best = with_data
            .min_by_key(|&machine| self.score(unit, machine))
            .or_else(|| {
                self.best_machine_where(unit, |machine| {
                    fits(machine) && self.check_conditions(unit, machine).is_ok()
                })
            });
        if best.is_some() || self.snapshot.units[unit].failed_attempts.is_empty() {
            return best;
        }
        self.best_machine_where(unit, fits)
    }

    /// The machine with the lowest score among those that meet the unit's selector and that
    /// `is_feasible` accepts.
    pub(crate) fn best_machine_where(
        self,
        unit: UnitKey,
        is_feasible: impl Fn(MachineKey) -> bool,
    ) -> Option<MachineKey> {
        let spec = self.snapshot.units[unit].spec.as_ref()?;
        let requirements = spec.requirements.as_ref()?;
        if requirements.machine_id.is_some() || !spec.peers.is_empty() {
            let candidates = self.named_machines(unit).into_iter();
            return candidates
                .filter(|&machine| self.check_machine(unit, machine).is_ok())
                .filter(|&machine| is_feasible(machine))
                .min_by_key(|&machine| self.score(unit, machine));
        }
        self.best_ranked_machine(unit, spec.selector?, is_feasible)
    }

    /// Finds the machine with the lowest score without scoring all machines.
    ///
    /// The machines of a group have the same penalty from the unit's preferences, and are ranked by
    /// load. The other parts of a score can only make it worse. So if m1 is the first of the best
    /// group and has no other drawback, no further machine is scored. If m1 has the unit's port in
    /// use, the search continues with m2. If m1 only has a sibling of the unit, the search ends
    /// after [`SIBLING_LOOKAHEAD`] machines.
    fn best_ranked_machine(
        self,
        unit: UnitKey,
        selector: SelectorKey,
        is_feasible: impl Fn(MachineKey) -> bool,
    ) -> Option<MachineKey> {
        let mut groups: Vec<(i64, &RankedGroup)> = self
            .placements
            .ranked(selector)
            .filter(|group| !group.machines.is_empty())
            .map(|group| (self.traits_penalty(unit, &group.traits), group))
            .collect();
        groups.sort_by_key(|(penalty, _)| *penalty);
        let mut best: Option<(Score, MachineKey)> = None;
        for (penalty, group) in groups {
            let mut lookahead = 0..SIBLING_LOOKAHEAD;
            for (rank, &machine) in &group.machines {
                if let Some((best, _)) = &best
                    && best.failures == Failures::NONE
                    && !best.is_port_taken
                    && !best.is_unstable
                    && best.penalty <= penalty
                {
                    // whether `best` is at least as good as this machine with so many siblings
                    let beats = |siblings| {
                        (best.penalty, best.siblings, &best.rank) <= (penalty, siblings, rank)
                    };
                    // the rest of the group ranks lower still
                    if beats(0) || lookahead.next().is_none() {
                        break;
                    }
                    if beats(self.siblings_on(unit, machine)) {
                        continue;
                    }
                }
                if !is_feasible(machine) {
                    continue;
                }
                let score = Score {
                    failures: self.snapshot.failures_on(unit, machine),
                    is_port_taken: self.is_port_taken(unit, machine),
                    is_unstable: self.snapshot.is_unstable(machine),
                    penalty: penalty + self.avoided_units_penalty(unit, machine),
                    siblings: self.siblings_on(unit, machine),
                    rank: rank.clone(),
                };
                if best.as_ref().is_none_or(|(best, _)| score < *best) {
                    best = Some((score, machine));
                }
            }
        }
        best.map(|(_, machine)| machine)
    }

    /// The only candidates for a unit with `MachineOf=` or `MachineID=`: the members that have its
    /// first peer, or else those with that ID.
    fn named_machines(self, unit: UnitKey) -> Vec<MachineKey> {
        let machines = &self.snapshot.machines;
        let unit = &self.snapshot.units[unit];
        if let Some((pattern, _)) = unit.peers().next() {
            let peers = pattern.into_iter();
            return peers
                .flat_map(|pattern| self.placements.machines_matching(pattern))
                .map(|(machine, _)| machine)
                .filter(|&machine| machines[machine].is_member())
                .collect();
        }
        let requirements = unit.requirements();
        let id = requirements.and_then(|requirements| requirements.machine_id.as_deref());
        id.map_or(Vec::new(), |id| machines.members_with_prefix(id).collect())
    }

    /// The units on a machine that a pattern matches.
    pub(crate) fn matching_units_on(
        self,
        pattern: PatternKey,
        machine: MachineKey,
    ) -> Vec<UnitKey> {
        if self.placements.matches(pattern, machine).matching == 0 {
            return Vec::new();
        }
        let units = self.placements.units_on(machine);
        let pattern = &self.snapshot.patterns[pattern].pattern;
        units
            .filter(|&unit| pattern.matches(self.snapshot.units[unit].name.as_str()))
            .collect()
    }
}
