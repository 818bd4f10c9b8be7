//! Three machines, the record of one volume, and a unit that writes.
//!
//! The world checks that there is one writer, and that it finds all acknowledged writes. Only a
//! failover loses any, and at most as many as its event says.

use std::collections::BTreeSet;
use std::time::Duration;

use model::MachineId;
use model::volume::{
    Access, OldKind, Replica, VolumeChange, VolumeMode, VolumeName, VolumeRecord, VolumeRecords,
};
use volume_plan::{
    Claim, Copied, Custody, Demand, Directory, Pass, Plan, Pull, Reason, Situation, Source, Step,
    Succession, plan,
};

/// The content of a directory: the time of its last write.
type Data = u64;

/// What a machine has copied from another.
#[derive(Clone, Copy)]
struct Snapshot {
    generation: u64,
    data: Data,
    /// When it left the holder.
    time: u64,
}

#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: MachineId,
    is_on: bool,
    /// Whether it is on, and reaches the store and the other machines.
    is_online: bool,
    // on the disk
    pub(crate) is_disk_full: bool,
    pub(crate) custody: Custody,
    directory: Option<Data>,
    copy: Option<Snapshot>,
    has_unit: bool,
    // in memory
    seen: Option<VolumeRecord>,
    copied: Copied,
    is_granted: bool,
    is_up: bool,
}

impl Machine {
    pub(crate) fn cut_power(&mut self) {
        (self.is_on, self.is_granted, self.is_up) = (false, false, false);
        self.copied = self.copy.map_or(Copied::Nothing, |_| Copied::Leftovers);
        self.cut_link();
    }

    pub(crate) fn cut_link(&mut self) {
        self.is_online = false;
    }
}

#[derive(Clone)]
pub(crate) struct World {
    seed: u64,
    mode: VolumeMode,
    now: u64,
    pub(crate) machines: Vec<Machine>,
    pub(crate) record: Option<VolumeRecord>,
    revision: i64,
    pub(crate) target: usize,
    /// The times of the writes that the unit must find.
    acknowledged: Vec<Data>,
    pub(crate) failovers: u64,
}

impl World {
    pub(crate) fn new(seed: u64, mode: VolumeMode) -> World {
        let machine = |id: &str| Machine {
            id: id.parse().unwrap(),
            is_on: true,
            is_online: true,
            is_disk_full: false,
            custody: Custody::default(),
            directory: None,
            copy: None,
            has_unit: false,
            seen: None,
            copied: Copied::Nothing,
            is_granted: false,
            is_up: false,
        };
        let mut world = World {
            seed,
            mode,
            now: 0,
            machines: ["a", "b", "c"].map(machine).into(),
            record: None,
            revision: 0,
            target: 0,
            acknowledged: vec![0],
            failovers: 0,
        };
        world.settle();
        world
    }

    pub(crate) fn generation(&self) -> u64 {
        self.record.as_ref().map_or(0, |it| it.generation)
    }

    pub(crate) fn tick(&mut self) {
        self.now += 1;
    }

    pub(crate) fn next_revision(&mut self) -> i64 {
        self.revision += 1;
        self.revision
    }

    /// Without further faults, the unit runs on its target, and no other machine has the volume.
    pub(crate) fn settle(&mut self) {
        for _ in 0..30 {
            for index in 0..3 {
                self.tick();
                self.repair(index);
                self.take_step(index, false);
                self.run_agent(index);
            }
        }
        for (index, machine) in self.machines.iter().enumerate() {
            let (seed, plan) = (self.seed, self.plan(index));
            assert_eq!(machine.is_up, index == self.target, "seed {seed}: {plan:?}");
            assert_eq!(
                machine.custody.held.is_some(),
                machine.is_up,
                "seed {seed}: {plan:?}"
            );
        }
    }

    pub(crate) fn repair(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        (machine.is_on, machine.is_online, machine.is_disk_full) = (true, true, false);
        self.watch(index);
    }

    /// Lets the present record reach a machine.
    pub(crate) fn watch(&mut self, index: usize) {
        if self.machines[index].is_online {
            self.machines[index].seen = self.record.clone();
        }
    }

    fn machine(&self, id: &MachineId) -> &Machine {
        self.machines.iter().find(|it| it.id == *id).unwrap()
    }

    pub(crate) fn holder(&self) -> &Machine {
        self.machine(&self.record.as_ref().unwrap().machine)
    }

    fn plan(&self, index: usize) -> Plan {
        let machine = &self.machines[index];
        let others = self.machines.iter().filter(|it| it.id != machine.id);
        let replicas = BTreeSet::from_iter(others.map(|it| it.id.clone()));
        let is_missing = machine.custody.held.is_some() && machine.directory.is_none();
        let mode = (index == self.target).then_some(self.mode);
        plan(&Situation {
            machine: &machine.id,
            now: Duration::from_secs(1),
            record: machine.seen.as_ref(),
            is_after_rollback: false,
            custody: &machine.custody,
            directory: if is_missing {
                Directory::Missing
            } else {
                Directory::Present
            },
            demand: Demand {
                mode,
                has_units: machine.has_unit || index == self.target,
                is_up: machine.is_up,
            },
            copied: machine.copied,
            succession: &self.succession(machine, mode),
            replicas: Some(&replicas),
        })
    }

    fn succession(&self, machine: &Machine, mode: Option<VolumeMode>) -> Succession {
        if !machine.is_online || machine.seen != self.record || self.record.is_none() {
            return Succession::Unknown;
        } else if self.holder().is_online {
            return Succession::HolderOnline;
        }
        let name: VolumeName = "/var/lib/db".parse().unwrap();
        let mut records = VolumeRecords::default();
        records.apply(VolumeChange::Volume(name.clone(), self.record.clone()));
        for other in self.machines.iter().filter(|it| it.is_online) {
            let replica = other.copy.map(|it| Replica {
                generation: it.generation,
                snapshot: it.time,
                complete_until: Duration::from_secs(it.time),
                ..Replica::default()
            });
            records.apply(VolumeChange::Replica(
                name.clone(),
                other.id.clone(),
                replica,
            ));
        }
        let now = Duration::from_secs(self.now);
        Succession::without_holder(&records, &name, &machine.id, mode, now)
    }

    /// Stops, starts or runs the unit. A start finds all acknowledged writes, and no other writer.
    pub(crate) fn run_agent(&mut self, index: usize) {
        let writers = self.machines.iter().filter(|it| it.is_up).count();
        let (seed, machine) = (self.seed, &mut self.machines[index]);
        if !machine.is_on {
            return;
        }
        if machine.is_online {
            machine.has_unit = index == self.target;
        }
        // stands for the claim of `Fence=`, and for the confirmed schedule
        let is_current = self
            .record
            .as_ref()
            .is_some_and(|it| it.machine == machine.id);
        let is_fenced = self.mode.size().is_some() && !is_current;
        if !machine.has_unit
            || !machine.is_granted
            || is_fenced
            || !(machine.is_up || machine.is_online)
        {
            machine.is_up = false;
            return;
        }
        assert_eq!(
            writers,
            usize::from(machine.is_up),
            "seed {seed}: two writers"
        );
        assert_eq!(
            machine.directory.as_ref(),
            self.acknowledged.last(),
            "seed {seed}: older data"
        );
        self.acknowledged.push(self.now);
        (machine.is_up, machine.directory) = (true, Some(self.now));
    }

    pub(crate) fn take_step(&mut self, index: usize, loses_power: bool) {
        if !self.machines[index].is_on {
            return;
        }
        let Plan { access, step } = self.plan(index);
        let machine = &mut self.machines[index];
        machine.is_granted = access == Some(Access::Granted);
        let can_do = |step: &Step| match step {
            Step::Write(_) => machine.is_online,
            Step::Pull(_) => machine.is_online && !machine.is_disk_full,
            _ => !machine.is_disk_full,
        };
        let Some(step) = step.filter(can_do) else {
            return;
        };
        self.carry_out(index, &step);
        let machine = &mut self.machines[index];
        if loses_power {
            return machine.cut_power();
        }
        machine.custody = machine
            .custody
            .after(&step, machine.seen.as_ref(), Duration::ZERO);
    }

    fn carry_out(&mut self, index: usize, step: &Step) {
        let seed = self.seed;
        match step {
            Step::Write(next) => self.write(index, next),
            Step::Pull(pull) => {
                if let Some(snapshot) = self.send(pull) {
                    self.machines[index].copy = Some(snapshot);
                    self.machines[index].copied = Copied::Generation(pull.generation, pull.pass);
                }
            }
            Step::Install(claim) => {
                let machine = &mut self.machines[index];
                machine.directory = match claim.source {
                    Source::InPlace => machine.directory.or(Some(0)),
                    Source::Replica { .. } => machine.copy.map(|it| it.data),
                    _ => machine.copy.take().map(|it| it.data).or(machine.directory),
                };
                machine.copied = Copied::Nothing;
            }
            Step::SetAside(kind) => {
                let data = self.machines[index].directory.take();
                let has_it =
                    |it: &Machine| it.directory >= data || it.copy.map(|it| it.data) >= data;
                let is_elsewhere = self.mode.size().is_some() || self.machines.iter().any(has_it);
                assert!(
                    *kind == OldKind::Replaced || is_elsewhere,
                    "seed {seed}: data will expire"
                );
            }
            Step::Discard => {
                (self.machines[index].copy, self.machines[index].copied) = (None, Copied::Nothing);
            }
            Step::Note(_) | Step::Pack(_) | Step::Mount(_) | Step::Unpack => {}
        }
    }

    /// What the other end of a pull sends.
    fn send(&self, pull: &Pull) -> Option<Snapshot> {
        let sender = self.machine(pull.replica.as_ref().unwrap_or(&pull.from));
        let (custody, generation) = (sender.custody, pull.generation);
        if !sender.is_online {
            return None;
        } else if pull.replica.is_some() {
            return sender.copy.filter(|it| it.generation == generation);
        }
        let may_send = custody.held.is_some_and(|it| it.generation == generation)
            && custody.claim.is_none()
            && (pull.pass == Pass::Live || custody.released);
        let data = sender.directory.filter(|_| may_send)?;
        Some(Snapshot {
            generation,
            data,
            time: self.now,
        })
    }

    fn write(&mut self, index: usize, next: &VolumeRecord) {
        if self.record.as_ref().map_or(0, |it| it.revision) != next.revision {
            return;
        }
        if let Some(Claim {
            reason: Reason::Failover,
            ..
        }) = self.machines[index].custody.claim
        {
            self.fail_over(self.machines[index].copy.unwrap());
        }
        let revision = self.next_revision();
        self.record = Some(VolumeRecord {
            revision,
            ..next.clone()
        });
    }

    /// Checks the replica on which the unit continues, and gives up the writes that its event names.
    fn fail_over(&mut self, replica: Snapshot) {
        let (seed, age) = (self.seed, Duration::from_secs(self.now - replica.time));
        assert!(!self.holder().is_online, "seed {seed}: the holder is there");
        assert!(
            matches!(self.mode, VolumeMode::Replicate { max_loss, .. } if age <= max_loss),
            "seed {seed}: the replica is too old"
        );
        let reachable = self.machines.iter().filter(|it| it.is_online);
        let mut others = reachable.filter_map(|it| it.copy);
        assert!(
            !others.any(|it| it.generation == replica.generation && it.data > replica.data),
            "seed {seed}: another replica is newer"
        );
        self.acknowledged.retain(|it| *it <= replica.time);
        // the lease of the previous holder has ended
        self.machines.iter_mut().for_each(|it| it.is_up = false);
        self.failovers += 1;
    }
}
