//! A renamed template takes over instance by instance, so that the others keep serving.
//!
//! For example, `old@1` stops, `new@1` starts and becomes healthy, and then `old@2` stops. The old
//! instances are the *predecessors* of the new template's group. They are *pruned*: the deployment
//! removes them.

use std::collections::{BTreeMap, BTreeSet};

use disruption_budget::Cause;
use model::deployment::DeployedUnit;
use model::requirements::UpdatePolicy;
use model::{DesiredState, Requirements, Rollout};

use super::forward::Setback;
use super::run::Run;
use crate::observe::Verdict;

/// A new instance, and the pruned one whose place it takes.
struct Pair<'a> {
    old: &'a DeployedUnit,
    new: &'a DeployedUnit,
    policy: UpdatePolicy,
}

impl<'a> Run<'a, '_> {
    /// Replaces instances at the pace of a rollout. Returns whether all that have a counterpart are
    /// healthy.
    pub(super) fn hand_over_instances(&mut self, group: usize) -> Result<bool, Setback> {
        let mut pairs = self.pairs(group).unwrap_or_default();
        // take the pairs that have begun first, then the pairs whose old instance is not ready
        pairs.sort_by_cached_key(|pair| (self.is_launched(pair.old), self.is_ready(pair.old)));
        let at_a_time = pairs
            .first()
            .map_or(1, |pair| pair.policy.parallelism as usize);
        // if `UpdateParallelism=` covers all of several instances, the disruption budget is skipped
        let is_all_at_once = at_a_time >= pairs.len().max(2);
        for batch in pairs.chunks(at_a_time) {
            let mut is_complete = true;
            for pair in batch {
                if !is_all_at_once && !self.admit(pair.old) {
                    is_complete = false;
                    continue;
                }
                match self.hand_over(pair) {
                    Verdict::Healthy => {}
                    Verdict::Unsettled => is_complete = false,
                    // try once more, after stopping the other pruned services on its machines
                    Verdict::Failed(_) if self.displace(group) => return Ok(false),
                    Verdict::Failed(failure) | Verdict::Pending(failure) => {
                        return Err(Setback {
                            group,
                            failures: vec![failure],
                            withdraws: true,
                        });
                    }
                }
            }
            if !is_complete {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Rolls a rename back: at once where the new instance is not ready, and otherwise one instance
    /// at a time. Returns whether all old instances are back.
    pub(super) fn hand_back_instances(&mut self, group: usize) -> bool {
        let mut pairs = self.pairs(group).unwrap_or_default();
        pairs.sort_by_cached_key(|pair| self.is_ready(pair.new));
        let mut is_complete = true;
        for Pair { old, new, .. } in pairs {
            if self.is_ready(new) {
                let are_earlier_pairs_back = is_complete;
                let may_stop = are_earlier_pairs_back && self.admit(new);
                if !may_stop {
                    return false;
                }
            }
            let is_gone = self.destroy(&new.name);
            is_complete &= is_gone && self.restart_predecessor(old);
        }
        is_complete
    }

    /// Asks the disruption budget whether the unit may stop now.
    fn admit(&mut self, unit: &DeployedUnit) -> bool {
        let machine = self.cluster.targets.get(&unit.name);
        machine.is_none_or(|machine| self.observer.admit(machine, &unit.name, Cause::Rename))
    }

    fn is_launched(&self, unit: &DeployedUnit) -> bool {
        let record = self.cluster.units.get(&unit.name);
        record.is_some_and(|record| record.desired == DesiredState::Launched)
    }

    fn is_ready(&self, unit: &DeployedUnit) -> bool {
        self.is_launched(unit)
            && self
                .observer
                .states(&unit.name)
                .any(|(_, state)| state.is_ready())
    }

    /// Takes one pair a step further: stops the old instance, launches the new one, and judges it.
    /// Each step must have taken effect before a later plan takes the next.
    fn hand_over(&mut self, Pair { old, new, policy }: &Pair<'a>) -> Verdict {
        let has_stopped = self.stop(old);
        if !has_stopped {
            return Verdict::Unsettled;
        }
        let Some(unit) = self.cluster.units.get(&new.name) else {
            self.create(new, DesiredState::Launched);
            return Verdict::Unsettled;
        };
        let was_launched = self.set_desired(unit, DesiredState::Launched);
        if !was_launched {
            return Verdict::Unsettled;
        }
        self.observer.judge(unit, policy.settle_time)
    }

    /// Pairs the instances of one new and one pruned template by their instance names. `None` if a new
    /// instance may need more than the place of its counterpart: then all old ones stop first.
    /// For example, if `new@1` has another port than `old@1`, `old@2` may be using that port.
    fn pairs(&self, group: usize) -> Option<Vec<Pair<'a>>> {
        let predecessors = self.predecessors(group);
        let service = Rollout::service(&predecessors.first()?.name);
        // `unloads` means that a stop is not enough: the unit must leave its machine
        let is_stoppable_instance =
            |old: &&DeployedUnit| !old.unloads && Rollout::service(&old.name) == service;
        let is_one_to_one = self.layout.services(group).count() == 1
            && predecessors.iter().all(is_stoppable_instance);
        // a second attempt follows a failure, and first stops all that may have been in the way
        if !is_one_to_one || self.is_second_attempt(group) {
            return None;
        }
        let was_launched = |old: &&&DeployedUnit| {
            old.before
                .as_ref()
                .is_some_and(|before| before.state == DesiredState::Launched)
        };
        let running = predecessors.iter().filter(was_launched);
        let running =
            BTreeMap::from_iter(running.filter_map(|old| Some((old.name.instance()?, *old))));
        let mut pairs = Vec::new();
        for new in self.layout.units(group) {
            let old = new
                .name
                .instance()
                .and_then(|instance| running.get(instance));
            let Some(&old) = old.filter(|_| new.state == DesiredState::Launched) else {
                continue;
            };
            let stored = self.cluster.units.get(&new.name);
            let is_new =
                new.before.is_none() && stored.is_none_or(|stored| stored.hash == new.hash);
            let file = self.file(new.hash)?;
            let of_old = self.cluster.units.get(&old.name)?.requirements.as_deref()?;
            if !is_new || !takes_same_place(of_old, &Requirements::from_unit_file(&new.name, file))
            {
                return None;
            }
            let policy = UpdatePolicy::from_unit_file(&new.name, file);
            pairs.push(Pair { old, new, policy });
        }
        Some(pairs)
    }
}

fn takes_same_place(old: &Requirements, new: &Requirements) -> bool {
    let ports = |requirements: &Requirements| {
        BTreeSet::from_iter(requirements.ports.iter().map(|port| port.number))
    };
    ports(old) == ports(new) && old.addresses == new.addresses && old.global == new.global
}
