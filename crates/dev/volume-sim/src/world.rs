//! Three machines, their records, and a unit that writes.
//!
//! The holder is the machine with the valid data, and the target is the machine to which the unit
//! is assigned. Times are seconds since the beginning of the history.

use std::fmt::Display;
use std::time::Duration;

use model::volume::{VolumeChange, VolumeMode, VolumeName, VolumeRecord};
use model::{Cluster, MachineId, RecordChange};

use crate::disk::{Data, Writes};
use crate::machine::{LARGE, Machine};
use crate::{GIB, MAX_LOSS, replicate};

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) name: VolumeName,
    /// The mode of the unit's present version, and of the one before.
    pub(crate) modes: [VolumeMode; 2],
    /// The machine to which the unit is assigned.
    pub(crate) target: usize,
    pub(crate) now: u64,
    pub(crate) machines: Vec<Machine>,
    pub(crate) cluster: Cluster,
    pub(crate) writes: Writes,
    /// What the unit must find.
    pub(crate) acknowledged: Data,
    pub(crate) backup: Data,
    /// An image of this size is too full for a snapshot.
    pub(crate) full_size: Option<u64>,
    /// The seconds in which the records showed the holder with its data.
    pub(crate) holder_seen: Vec<u64>,
    pub(crate) failovers: u64,
    pub(crate) resumptions: u64,
    pub(crate) trace: Vec<String>,
    pub(crate) violation: Option<String>,
}

impl World {
    pub(crate) fn new(mode: VolumeMode) -> World {
        let mut world = World {
            name: "/var/lib/db".parse().unwrap(),
            modes: [mode; 2],
            target: 0,
            now: 0,
            machines: ["a", "b", "c"].map(Machine::new).into(),
            cluster: Cluster::default(),
            writes: Writes::default(),
            acknowledged: 0,
            backup: 0,
            full_size: None,
            holder_seen: Vec::new(),
            failovers: 0,
            resumptions: 0,
            trace: Vec::new(),
            violation: None,
        };
        world.settle();
        world
    }

    pub(crate) fn log(&mut self, index: usize, event: impl Display) {
        if self.violation.is_none() {
            self.trace
                .push(format!("{} {}: {event}", self.now, self.machines[index].id));
        }
    }

    pub(crate) fn require(&mut self, holds: bool, violation: impl Display) {
        if !holds && self.violation.is_none() {
            self.violation = Some(format!("at {}, {violation}", self.now));
        }
    }

    pub(crate) fn record(&self) -> Option<&VolumeRecord> {
        self.cluster.volumes.all.get(&self.name)
    }

    pub(crate) fn put_record(&mut self, record: Option<VolumeRecord>) {
        self.cluster.revision += 1;
        let revision = self.cluster.revision;
        let record = record.map(|it| VolumeRecord { revision, ..it });
        self.cluster
            .volumes
            .apply(VolumeChange::Volume(self.name.clone(), record));
    }

    pub(crate) fn index_of(&self, id: &MachineId) -> usize {
        self.machines.iter().position(|it| it.id == *id).unwrap()
    }

    pub(crate) fn is_holder_down(&self) -> bool {
        self.record()
            .is_some_and(|it| it.lost || !self.cluster.machines.contains_key(&it.machine))
    }

    /// Lets a second pass, in which the replicas look at the holder and publish what they have.
    pub(crate) fn tick(&mut self) {
        self.now += 1;
        let is_down = self.is_holder_down();
        for machine in &mut self.machines {
            if machine.is_online() {
                machine
                    .loss
                    .note_holder(is_down, Duration::from_secs(self.now));
            }
            self.cluster.volumes.apply(VolumeChange::Replica(
                self.name.clone(),
                machine.id.clone(),
                machine.replica(),
            ));
        }
        if is_down {
            self.check_successors();
        } else {
            self.holder_seen.push(self.now);
        }
    }

    /// Checks that a replica may take over if it lacks at most [`MAX_LOSS`], and has been online
    /// since the holder sent its snapshot. Replicas that are listed as departed are exempt.
    fn check_successors(&mut self) {
        let records = &self.cluster.volumes;
        let are_accepted = records.replicas_of(&self.name).all(|(id, replica)| {
            let machine = &self.machines[self.index_of(id)];
            let lacks_little =
                self.holder_seen.last() <= Some(&(replica.snapshot + MAX_LOSS.as_secs()));
            let has_watched = machine.online_since <= Some(replica.snapshot)
                && machine.heard_at == Some(replica.snapshot);
            let has_departed = self.record().unwrap().departed.contains(id);
            !(lacks_little && has_watched)
                || has_departed
                || records
                    .successors(&self.name, MAX_LOSS, machine.time(self.now))
                    .contains(&id)
        });
        self.require(
            are_accepted,
            "a replica that lacks little may not take over",
        );
    }

    /// Ends all faults, and lets the machines work for a while. An operator steps in halfway if the
    /// data is lost. Then checks that only the target runs the unit and holds the volume.
    pub(crate) fn settle(&mut self) {
        self.log(self.target, "is the target when the faults end");
        if let (Some(full), Some(wanted)) = (self.full_size, self.modes[0].size()) {
            self.modes[0] = replicate(wanted.max(full + GIB));
        } else {
            self.full_size = None;
        }
        for round in 1..45 {
            for index in 0..3 {
                self.machines[index].capacity = LARGE;
                self.repair(index);
                self.publish(index);
                self.tick();
                self.readmit(index);
                self.take_step(index, false);
                self.run_agent(index);
            }
            if round == 20 && self.record().is_some_and(|it| it.lost) && !self.adopt() {
                self.restore(self.target);
            }
        }
        for index in 0..3 {
            let (machine, plan) = (&self.machines[index], self.plan(index));
            let is_target = index == self.target;
            let is_settled =
                machine.is_up == is_target && machine.custody.held.is_some() == is_target;
            self.require(
                is_settled,
                format_args!("machine {index} has not settled: {plan:?}"),
            );
        }
    }

    pub(crate) fn cut_link(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.online_since = None;
        self.cluster
            .apply(RecordChange::Machine(machine.id.clone(), None));
        self.log(index, "is offline");
    }

    pub(crate) fn cut_power(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        (machine.is_on, machine.is_granted) = (false, false);
        (machine.is_up, machine.is_paused) = (false, false);
        self.cut_link(index);
    }

    pub(crate) fn repair(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.is_disk_full = false;
        if !machine.is_on {
            (machine.is_on, machine.booted_at) = (true, self.now);
            machine.inspect(self.now);
        }
        if !machine.is_online() {
            machine.online_since = Some(self.now);
            let registration = model::Machine {
                boot_id: machine.booted_at.to_string(),
                ..model::Machine::new(machine.id.clone())
            };
            self.cluster.apply(RecordChange::Machine(
                machine.id.clone(),
                Some(registration),
            ));
            self.log(index, "is online");
        }
        self.watch(index);
    }

    /// Lets the present record reach a machine.
    pub(crate) fn watch(&mut self, index: usize) {
        if self.machines[index].is_online() {
            self.machines[index].seen = self.record().cloned();
        }
    }

    /// Lets a machine write its inventory.
    pub(crate) fn publish(&mut self, index: usize) {
        let machine = &self.machines[index];
        if machine.is_online() {
            self.cluster.volumes.apply(VolumeChange::Inventory(
                machine.id.clone(),
                Some(machine.inventory(&self.name)),
            ));
        }
    }

    /// Stops, starts or runs the unit. It finds all acknowledged writes, and no other writer.
    pub(crate) fn run_agent(&mut self, index: usize) {
        if !self.settle_pause(index) {
            return;
        }
        let holder = self.record().map(|it| self.index_of(&it.machine));
        let machine = &mut self.machines[index];
        if machine.is_online() {
            machine.has_unit = index == self.target;
        }
        // stands for the claim of `Fence=`, and for the confirmed schedule
        let is_fenced = machine.custody.size.is_some() && holder != Some(index);
        machine.is_up = machine.has_unit
            && machine.is_granted
            && !is_fenced
            && (machine.is_up || machine.is_online());
        if !machine.is_up {
            return;
        }
        let found = machine.disk.directory.replace(self.now);
        self.writes.add(self.now, found.unwrap_or(0));
        if !machine.is_given_up {
            let writers = self
                .machines
                .iter()
                .filter(|other| other.is_up && !other.is_paused && !other.is_given_up);
            self.require(writers.count() == 1, "there are two writers");
            self.require(
                found == Some(self.acknowledged),
                "the unit runs on older data",
            );
            self.acknowledged = self.now;
        }
    }

    /// Lets fleetd change the disk of a machine. Each state on it must keep a descendant.
    pub(crate) fn change_disk<T>(
        &mut self,
        index: usize,
        change: impl FnOnce(&mut World) -> T,
    ) -> T {
        let mut lost = Vec::from_iter(self.machines[index].disk.states());
        let result = change(self);
        for offset in 0..3 {
            let disk = &self.machines[(index + offset) % 3].disk;
            lost.retain(|state| !disk.states().any(|it| it == *state));
            lost.retain(|state| !disk.states().any(|it| self.writes.includes(it, *state)));
        }
        self.require(
            lost.is_empty(),
            format_args!("the states {lost:?} have gone without a descendant"),
        );
        result
    }
}
