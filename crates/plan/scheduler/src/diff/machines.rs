//! Records about machines: lost ones, and the confirmation of schedules.

use std::collections::{BTreeMap, BTreeSet};

use model::{Change, Cluster, Losses, LostMachine, MachineId};

use crate::pass::Pass;
use crate::snapshot::{Departure, MachineKey};

impl Pass<'_> {
    /// What changes about lost and leaving machines. `planned` are the changes to units.
    pub(super) fn machine_changes(&self, cluster: &Cluster, planned: &[Change]) -> Vec<Change> {
        // the orders in this file are removal orders, which tell a machine to remove a unit
        let ordered = planned.iter().filter_map(Change::removing_machine);
        let machines_with_orders: BTreeSet<&MachineId> =
            ordered.chain(cluster.removals.keys()).collect();
        let mut changes = self.delete_schedules(cluster);
        changes.extend(self.loss_changes(cluster, &machines_with_orders));
        changes.extend(self.count_losses(cluster));
        changes.extend(self.delete_stale_orders(cluster));
        changes
    }

    fn lost_machines(&self, cluster: &Cluster) -> impl Iterator<Item = &Departure> {
        let departures = self.snapshot.departures.all.iter();
        departures.filter(|departure| !cluster.machines.contains_key(&departure.id))
    }

    fn retains_units(&self, id: &MachineId) -> bool {
        let machine: Option<MachineKey> = self.snapshot.machines.find(id);
        machine.is_some_and(|machine| self.view().retains_units(machine))
    }

    /// Deletes the schedules of lost machines that no unit stays assigned to.
    fn delete_schedules(&self, cluster: &Cluster) -> Vec<Change> {
        self.lost_machines(cluster)
            .filter(|departure| cluster.scheduled_generations.contains_key(&departure.id))
            .filter(|departure| !self.retains_units(&departure.id))
            .map(|departure| Change::DeleteSchedule {
                machine: departure.id.clone(),
            })
            .collect()
    }

    /// Records newly lost machines, and clears the records that no longer matter.
    fn loss_changes(
        &self,
        cluster: &Cluster,
        machines_with_orders: &BTreeSet<&MachineId>,
    ) -> Vec<Change> {
        let now = self.snapshot.departures.now;
        let matters = |departure: &&Departure| {
            let is_leaving = cluster.machines.contains_key(&departure.id);
            let counts_for_mass_failure = departure.is_recent(now) || departure.is_mass_failure();
            let has_orders =
                machines_with_orders.contains(&departure.id) && departure.may_return(now);
            is_leaving || counts_for_mass_failure || has_orders || self.retains_units(&departure.id)
        };
        let departures = self.snapshot.departures.all.iter();
        let lost: BTreeMap<&MachineId, &LostMachine> = departures
            .filter(matters)
            .map(|departure| (&departure.id, &departure.record))
            .collect();
        let changed = lost
            .iter()
            .filter(|&(id, record)| cluster.lost_machines.get(*id) != Some(*record));
        // write mass failures first, so that a partly written plan never interrupts the protection
        let (mass_failures, others): (Vec<_>, Vec<_>) =
            changed.partition(|(_, record)| record.mass_failure);
        let recorded: BTreeSet<&MachineId> = cluster
            .lost_machines
            .keys()
            .chain(&cluster.forgotten_machines)
            .collect();
        let marked = mass_failures.into_iter().chain(others);
        let cleared = recorded.into_iter().filter(|id| !lost.contains_key(id));
        marked
            .map(|(id, record)| Change::MarkLost {
                machine: (*id).clone(),
                record: (*record).clone(),
            })
            .chain(cleared.map(|id| Change::ClearLost {
                machine: id.clone(),
            }))
            .collect()
    }

    /// Counts new losses, and deletes the counts that are no longer recent.
    fn count_losses(&self, cluster: &Cluster) -> Vec<Change> {
        let now = self.snapshot.departures.now;
        let mut counted = cluster.losses.clone();
        for Departure { id, record, .. } in self
            .lost_machines(cluster)
            .filter(|lost| lost.is_recent(now))
        {
            let losses = Losses::after(counted.get(id).copied(), record.since);
            counted.insert(id.clone(), losses);
        }
        let change = |(machine, losses): (MachineId, Losses)| {
            let losses = losses.are_recent(now).then_some(losses);
            let is_new = losses.as_ref() != cluster.losses.get(&machine);
            is_new.then_some(Change::CountLosses { machine, losses })
        };
        counted.into_iter().filter_map(change).collect()
    }

    /// Deletes the orders to machines that will not return.
    fn delete_stale_orders(&self, cluster: &Cluster) -> Vec<Change> {
        let now = self.snapshot.departures.now;
        self.lost_machines(cluster)
            .filter(|departure| !departure.may_return(now))
            .filter_map(|departure| Some((&departure.id, cluster.removals.get(&departure.id)?)))
            .flat_map(|(id, units)| {
                units.iter().map(|unit| Change::DeleteAssignment {
                    unit: unit.clone(),
                    machine: id.clone(),
                })
            })
            .collect()
    }

    /// Confirms the schedules of machines that have registered since theirs was decided: from then
    /// on they may stop units. An unresponsive machine gets no units, so its schedule is incomplete
    /// and stays unconfirmed.
    pub(super) fn confirmations(&mut self, cluster: &Cluster) -> Vec<Change> {
        let unresponsive = &self.snapshot.unresponsive_machines;
        let machines_to_confirm = std::mem::take(&mut self.work.machines_to_confirm);
        let (postponed, responsive): (BTreeSet<_>, BTreeSet<_>) = machines_to_confirm
            .into_iter()
            .partition(|id| unresponsive.contains(id));
        self.work.machines_to_confirm = postponed;
        responsive
            .iter()
            .filter_map(|id| cluster.machines.get(id))
            .filter(|machine| {
                let confirmed = cluster.scheduled_generations.get(&machine.id);
                confirmed != Some(&machine.generation)
            })
            .map(|machine| Change::ConfirmSchedule {
                machine: machine.id.clone(),
                generation: machine.generation,
            })
            .collect()
    }
}
