//! Pauses and clean shutdowns.
//!
//! The holder is the machine with the valid data. A replica that shuts down cleanly is listed as
//! departed in the volume's record, until the holder sees it again.

use model::volume::{Access, VolumeRecord};
use testkit::Rng;
use volume_plan::departure::{announce, still_departed};

use crate::world::World;

impl World {
    /// The leases of all offline machines end, so their guards pause the writers of replicated volumes.
    pub(crate) fn end_leases(&mut self) {
        for index in 0..3 {
            if !self.machines[index].is_online() {
                self.pause(index);
            }
        }
    }

    pub(crate) fn pause(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if machine.is_up && machine.custody.size.is_some() && !machine.is_paused {
            machine.is_paused = true;
            self.log(index, "is paused");
        }
    }

    /// Lets a paused unit continue or end, as the present record says. Returns whether no pause is left.
    pub(crate) fn settle_pause(&mut self, index: usize) -> bool {
        if self.machines[index].is_paused && self.machines[index].is_online() {
            self.watch(index);
            let continues = self.plan(index).access == Some(Access::Granted);
            let machine = &mut self.machines[index];
            (machine.is_paused, machine.is_up) = (false, continues);
            let found = machine.disk.directory.filter(|_| !machine.is_given_up);
            self.require(
                !continues || found.is_none_or(|found| found == self.acknowledged),
                "a paused unit continues after another has written",
            );
            self.resumptions += u64::from(continues);
        }
        !self.machines[index].is_paused
    }

    /// Shuts down up to three machines in a random order. The last of three has no majority.
    pub(crate) fn shut_down(&mut self, random: &mut Rng) {
        let (first, step) = (random.below(3), 1 + random.below(2));
        for count in 0..=random.below(3) {
            let index = (first + count * step) % 3;
            if count == 2 {
                self.cut_link(index);
            }
            self.tick();
            self.run_agent(index);
            self.leave(index);
        }
    }

    /// Shuts one machine down cleanly. If it is online, it first records its departure or its last
    /// snapshot, and the other machines each take one more step.
    fn leave(&mut self, index: usize) {
        let machine = &self.machines[index];
        if let Some(record) = self.record().filter(|_| machine.is_online()) {
            let announced = announce(record, &machine.id);
            let has_departed = announced.is_some();
            let mut next = announced.unwrap_or_else(|| record.clone());
            let held = machine.custody.state().filter(|held| {
                record.machine == machine.id
                    && record.size.is_some()
                    && held.generation == record.generation
            });
            next.last_snapshot = held.map(|held| held.at(self.now)).or(next.last_snapshot);
            self.put_record(Some(next));
            self.machines[index].has_departed |= has_departed;
            self.machines[index].is_up = false;
            for other in [(index + 1) % 3, (index + 2) % 3] {
                self.watch(other);
                self.take_step(other, false);
            }
        }
        self.log(index, "shuts down");
        self.cut_power(index);
    }

    /// Lets a holder note which of the departed machines are back.
    pub(crate) fn readmit(&mut self, index: usize) {
        let machine = &self.machines[index];
        let is_own = |record: &&VolumeRecord| record.machine == machine.id && machine.is_online();
        let Some(record) = self.record().filter(is_own) else {
            return;
        };
        let departed = still_departed(record, &self.cluster);
        let next = (departed != record.departed).then(|| VolumeRecord {
            departed: departed.clone(),
            ..record.clone()
        });
        for machine in &mut self.machines {
            machine.has_departed &= departed.contains(&machine.id);
        }
        if next.is_some() {
            self.put_record(next);
            self.watch(index);
        }
    }
}
