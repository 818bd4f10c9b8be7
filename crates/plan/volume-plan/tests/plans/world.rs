//! Three machines, the record of one volume, and a unit that counts its writes.

use std::collections::BTreeSet;
use std::time::Duration;

use model::MachineId;
use model::volume::{Access, OldKind, VolumeMode, VolumeRecord};
use testkit::Rng;
use volume_plan::{
    Copied, Custody, Demand, Directory, Pass, Plan, Situation, Source, Step, Succession, plan,
};

const SIZE: u64 = 1 << 30;

/// The content of a directory: the number of writes that it has.
type Data = u64;

struct Machine {
    id: MachineId,
    is_on: bool,
    // on the disk
    custody: Custody,
    directory: Option<Data>,
    /// What was copied, and of which generation.
    copy: Option<(u64, Data)>,
    has_unit: bool,
    // in memory
    seen: Option<VolumeRecord>,
    copied: Copied,
    is_granted: bool,
    is_up: bool,
}

pub(crate) struct World {
    random: Rng,
    seed: u64,
    mode: VolumeMode,
    with_restored_records: bool,
    machines: Vec<Machine>,
    record: Option<VolumeRecord>,
    backup: Option<VolumeRecord>,
    revision: i64,
    target: usize,
    /// The writes that the unit must find.
    acknowledged: Data,
}

impl World {
    pub(crate) fn new(
        random: Rng,
        seed: u64,
        is_replicated: bool,
        with_restored_records: bool,
    ) -> World {
        let machine = |id: &str| Machine {
            id: id.parse().unwrap(),
            is_on: true,
            custody: Custody::default(),
            directory: None,
            copy: None,
            has_unit: false,
            seen: None,
            copied: Copied::Nothing,
            is_granted: false,
            is_up: false,
        };
        let replicate = VolumeMode::Replicate {
            size: SIZE,
            max_loss: Duration::MAX,
        };
        let mut world = World {
            random,
            seed,
            mode: if is_replicated {
                replicate
            } else {
                VolumeMode::Follow
            },
            with_restored_records,
            machines: ["a", "b", "c"].map(machine).into(),
            record: None,
            backup: None,
            revision: 0,
            target: 0,
            acknowledged: 0,
        };
        world.settle();
        world.backup = world.record.clone();
        world
    }

    pub(crate) fn generation(&self) -> u64 {
        self.record.as_ref().map_or(0, |it| it.generation)
    }

    pub(crate) fn act_at_random(&mut self) {
        let index = self.random.below(3);
        match self.random.below(100) {
            0..2 => self.cut_power(index),
            2..8 => self.boot(index),
            8..10 => self.target = index,
            10 => self.backup = self.record.clone(),
            11 if self.with_restored_records => self.restore_records(),
            12..35 => self.machines[index].seen = self.record.clone(),
            35..55 => self.run_agent(index),
            _ => {
                let loses_power = self.random.below(20) == 0;
                self.take_step(index, loses_power);
            }
        }
    }

    /// Without further faults, the unit runs on its target, and no other machine has the volume.
    pub(crate) fn settle(&mut self) {
        for _ in 0..60 {
            for index in 0..3 {
                self.boot(index);
                self.machines[index].seen = self.record.clone();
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

    fn cut_power(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        (machine.is_on, machine.is_granted, machine.is_up) = (false, false, false);
        machine.copied = machine.copy.map_or(Copied::Nothing, |_| Copied::Leftovers);
    }

    fn boot(&mut self, index: usize) {
        if !self.machines[index].is_on {
            self.machines[index].is_on = true;
            self.machines[index].seen = self.record.clone();
        }
    }

    /// Restores the records while no move is in progress. One in progress needs an operator afterwards.
    fn restore_records(&mut self) {
        let is_busy = |it: &Machine| it.custody.released || it.custody.claim.is_some();
        let is_at_rest = |it: &Option<VolumeRecord>| it.as_ref().is_some_and(|it| !it.released);
        if self.machines.iter().any(is_busy) || !is_at_rest(&self.record) {
            return;
        }
        self.revision += 1;
        let revision = self.revision;
        self.record = self
            .backup
            .clone()
            .map(|it| VolumeRecord { revision, ..it });
        for machine in &mut self.machines {
            machine.seen = self.record.clone();
        }
    }

    fn holder(&self, record: &VolumeRecord) -> &Machine {
        self.machines
            .iter()
            .find(|it| it.id == record.machine)
            .unwrap()
    }

    fn plan(&self, index: usize) -> Plan {
        let machine = &self.machines[index];
        let others = self.machines.iter().filter(|it| it.id != machine.id);
        let replicas = BTreeSet::from_iter(others.map(|it| it.id.clone()));
        let is_missing = machine.custody.held.is_some() && machine.directory.is_none();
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
                mode: (index == self.target).then_some(self.mode),
                has_units: machine.has_unit || index == self.target,
                is_up: machine.is_up,
            },
            copied: machine.copied,
            succession: self.succession(machine),
            replicas: Some(&replicas),
        })
    }

    fn succession(&self, machine: &Machine) -> Succession {
        let Some(record) = self.record.as_ref().filter(|it| !self.holder(it).is_on) else {
            return Succession::HolderOnline;
        };
        let newest = self
            .machines
            .iter()
            .filter(|it| it.is_on)
            .filter_map(|it| it.copy)
            .max();
        match machine
            .copy
            .filter(|it| Some(*it) == newest && it.0 == record.generation)
        {
            Some((generation, _)) if record.size.is_some() => Succession::Successor(generation),
            _ => Succession::HolderOffline,
        }
    }

    /// Stops, starts or runs the unit. A start finds all acknowledged writes, and no other writer.
    fn run_agent(&mut self, index: usize) {
        let writers = self.machines.iter().filter(|it| it.is_up).count();
        let (seed, machine) = (self.seed, &mut self.machines[index]);
        if !machine.is_on {
            return;
        }
        let is_replicated = self.mode.size().is_some();
        // stands for the claim of `Fence=`, and for the confirmed schedule
        let is_current = self
            .record
            .as_ref()
            .is_some_and(|it| it.machine == machine.id);
        machine.has_unit = index == self.target;
        if !machine.has_unit || !machine.is_granted || (is_replicated && !is_current) {
            machine.is_up = false;
            return;
        }
        assert_eq!(
            writers,
            usize::from(machine.is_up),
            "seed {seed}: two writers"
        );
        assert_eq!(
            machine.directory,
            Some(self.acknowledged),
            "seed {seed}: older data"
        );
        self.acknowledged += 1;
        (machine.is_up, machine.directory) = (true, Some(self.acknowledged));
    }

    fn take_step(&mut self, index: usize, loses_power: bool) {
        if !self.machines[index].is_on {
            return;
        }
        let Plan { access, step } = self.plan(index);
        self.machines[index].is_granted = access == Some(Access::Granted);
        let Some(step) = step else {
            return;
        };
        self.carry_out(index, &step);
        if loses_power {
            return self.cut_power(index);
        }
        let machine = &mut self.machines[index];
        machine.custody = machine
            .custody
            .after(&step, machine.seen.as_ref(), Duration::ZERO);
    }

    fn carry_out(&mut self, index: usize, step: &Step) {
        let seed = self.seed;
        match step {
            Step::Write(next) => self.write(index, next),
            Step::Pull(pull) => {
                let holder = self.machines.iter().find(|it| it.id == pull.from).unwrap();
                let has_it = holder
                    .custody
                    .held
                    .is_some_and(|it| it.generation == pull.generation);
                let may_send = has_it && (pull.pass == Pass::Live || holder.custody.released);
                if let Some(data) = holder.directory.filter(|_| holder.is_on && may_send) {
                    self.machines[index].copy = Some((pull.generation, data));
                    self.machines[index].copied = Copied::Generation(pull.generation, pull.pass);
                }
            }
            Step::Install(claim) => {
                let machine = &mut self.machines[index];
                machine.directory = match claim.source {
                    Source::InPlace => machine.directory.or(Some(0)),
                    Source::Replica { .. } => machine.copy.map(|it| it.1),
                    _ => machine.copy.take().map(|it| it.1).or(machine.directory),
                };
                machine.copied = Copied::Nothing;
            }
            Step::SetAside(kind) => {
                let data = self.machines[index].directory.take();
                let has_it = |it: &Machine| it.directory >= data || it.copy.map(|it| it.1) >= data;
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

    fn write(&mut self, index: usize, next: &VolumeRecord) {
        if self.record.as_ref().map_or(0, |it| it.revision) != next.revision {
            return;
        }
        let machine = &self.machines[index];
        let is_failover =
            next.generation > self.generation() && next.size.is_some() && !next.is_copy;
        if let Some(Source::Replica { .. }) = machine.custody.claim.map(|it| it.source)
            && is_failover
        {
            self.acknowledged = machine.copy.unwrap().1;
            // the lease of the previous holder has ended
            self.machines.iter_mut().for_each(|it| it.is_up = false);
        }
        self.revision += 1;
        self.record = Some(VolumeRecord {
            revision: self.revision,
            ..next.clone()
        });
    }
}
