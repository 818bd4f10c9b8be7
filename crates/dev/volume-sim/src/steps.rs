//! Plans for a machine, and carries its step out as the crate `volumes` would.
//!
//! The holder is the machine with the valid data. A machine's custody is its own note of whether it
//! holds, has released or claims the volume. A custody or a pull has a `size` only if the volume is
//! replicated.

use std::collections::BTreeSet;
use std::time::Duration;

use model::volume::{Access, Fidelity, Lineage, OldKind, VolumeRecord};
use volume_plan::{
    Claim, Copied, Demand, Directory, Pass, Plan, Pull, Reason, Situation, Source, Step,
    Succession, expired, plan, size_to_grow_to,
};

use crate::disk::Snapshot;
use crate::machine::START;
use crate::world::World;
use crate::{LEASE, MAX_LOSS};

impl World {
    pub(crate) fn plan(&self, index: usize) -> Plan {
        let (machine, name) = (&self.machines[index], &self.name);
        let others = self.machines.iter().filter(|it| it.id != machine.id);
        let replicas = BTreeSet::from_iter(others.map(|it| it.id.clone()));
        let (mode, now) = (
            (index == self.target).then_some(self.modes[0]),
            machine.time(self.now),
        );
        let is_informed = machine.is_online() && machine.seen.as_ref() == self.record();
        let cluster = is_informed.then_some(&self.cluster);
        let succession = cluster.map(|it| Succession::judge(it, name, &machine.id, mode, now));
        plan(&Situation {
            machine: &machine.id,
            now,
            record: machine.seen.as_ref(),
            is_after_rollback: false,
            custody: &machine.custody,
            directory: machine
                .disk
                .directory
                .map_or(Directory::Missing, |_| Directory::Present),
            is_open: true,
            image: machine.disk.image,
            demand: Demand {
                mode,
                keep_replaced: None,
                has_units: machine.has_unit || index == self.target,
                is_up: machine.is_up,
            },
            copied: machine.copied,
            replica: machine.disk.snapshot.map(|it| it.state),
            fidelity: Fidelity::Exact,
            succession: &succession.unwrap_or_default(),
            replicas: Some(&replicas),
            growth: cluster.and_then(|it| size_to_grow_to(it, name, mode)),
            has_valid_directory: cluster.is_some_and(|it| it.has_valid_directory(name)),
        })
    }

    /// Plans for a machine, and carries the step out if its faults allow that. With `loses_power`,
    /// the power fails after the step, before the machine has noted it in its custody.
    pub(crate) fn take_step(&mut self, index: usize, loses_power: bool) {
        if !self.machines[index].is_on {
            return;
        }
        let Plan { access, step } = self.plan(index);
        let machine = &mut self.machines[index];
        machine.is_granted = access == Some(Access::Granted);
        let can_do = |step: &Step| match *step {
            Step::Write(_) => machine.is_online(),
            Step::Pull(_) => machine.is_online() && !machine.is_disk_full,
            Step::Pack(size) | Step::Grow(size) if size > machine.capacity => false,
            _ => !machine.is_disk_full,
        };
        let Some(step) = step.filter(can_do) else {
            return;
        };
        if !matches!(
            step,
            Step::Pull(Pull {
                pass: Pass::Live,
                ..
            }) | Step::Write(_)
        ) {
            self.log(index, format_args!("{step:?}"));
        }
        self.change_disk(index, |world| world.carry_out(index, &step));
        if loses_power {
            return self.cut_power(index);
        }
        let machine = &mut self.machines[index];
        machine.custody =
            machine
                .custody
                .after(&step, machine.seen.as_ref(), machine.time(self.now));
        machine.has_request &= machine.custody.claim.is_some();
    }

    /// Deletes what moves have left behind.
    pub(crate) fn expire(&mut self, index: usize) {
        let machine = &self.machines[index];
        if machine.is_online() {
            let old = machine.disk.old_directories();
            let expired = expired(&self.cluster, &self.name, &old, machine.time(self.now));
            self.change_disk(index, |world| {
                world.machines[index].disk.remove_old(&expired)
            });
        }
    }

    fn carry_out(&mut self, index: usize, step: &Step) {
        let machine = &mut self.machines[index];
        let lineage = machine
            .seen
            .as_ref()
            .map(VolumeRecord::lineage)
            .unwrap_or_default();
        let (now, custody, disk) = (machine.time(self.now), machine.custody, &mut machine.disk);
        match *step {
            Step::Note(_) | Step::Mount | Step::Open | Step::Relocate => return,
            Step::Write(ref next) => return self.write(index, next),
            Step::Pull(ref pull) => return self.pull(index, pull, &lineage),
            Step::Install(claim) => self.install(index, claim, &lineage),
            Step::SetAside(OldKind::Moved) if custody.size.is_some() => disk.directory = None,
            Step::SetAside(kind) => disk.set_aside(kind, custody.state(), &lineage, now),
            Step::Discard => disk.discard(&lineage, now),
            Step::Pack(size) => disk.image = disk.image.max(Some(size)),
            Step::Unpack => disk.restored = disk.directory,
            Step::Grow(size) => {
                disk.image = disk.image.max(Some(size));
                let mut replicas = self
                    .machines
                    .iter()
                    .filter(|it| it.is_online() && it.disk.image.is_some());
                let is_known = |id| {
                    self.cluster
                        .volumes
                        .inventories
                        .get(id)
                        .is_some_and(|it| !it.images.is_empty())
                };
                let is_outgrown = replicas.any(|it| {
                    it.capacity < size
                        && is_known(&it.id)
                        && self.record().unwrap().replicas.contains(&it.id)
                });
                self.require(!is_outgrown, "the holder has outgrown a replica");
            }
        }
        self.machines[index].inspect(self.now);
    }

    /// Makes the claimed data the machine's directory, and sets the previous directory aside.
    fn install(&mut self, index: usize, claim: Claim, lineage: &Lineage) {
        let is_valid = self.record().is_some_and(|it| it.lineage() == *lineage);
        let machine = &mut self.machines[index];
        machine.is_given_up &= !is_valid;
        let (now, held, disk) = (
            machine.time(self.now),
            machine.custody.state(),
            &mut machine.disk,
        );
        let (data, replaced) = match claim.source {
            Source::InPlace if claim.base.is_some() => (None, None),
            Source::InPlace => (disk.directory.take().or(Some(0)), None),
            Source::Replica { .. } => (disk.snapshot.map(|it| it.data), None),
            Source::Incoming => (disk.incoming.take(), held),
            Source::Restored | Source::Subvolume { .. } => (disk.restored.take(), held),
        };
        if data.is_some() {
            disk.set_aside(OldKind::Replaced, replaced, lineage, now);
            disk.directory = data;
        }
        match (claim.source, claim.reason) {
            (Source::Replica { .. }, _) => {}
            (_, Reason::Copy) => disk.discard(lineage, now),
            _ => disk.keep_diverged(lineage, now),
        }
    }

    /// Copies data from another machine: as a snapshot if the volume is replicated, otherwise into
    /// `incoming`.
    fn pull(&mut self, index: usize, pull: &Pull, lineage: &Lineage) {
        let machine = &mut self.machines[index];
        machine.disk.image = machine
            .disk
            .image
            .max(pull.size.filter(|it| *it <= machine.capacity));
        let has_room = pull.size.is_none() || machine.disk.image > self.full_size;
        let Some(sent) = self.send(pull).filter(|_| has_room) else {
            return;
        };
        let id = &self.machines[index].id;
        let is_listed_as_departed = self
            .record()
            .is_some_and(|record| record.departed.contains(id));
        let machine = &mut self.machines[index];
        machine.copied = Copied::Generation(pull.generation, pull.pass);
        if pull.size.is_none() {
            return machine.disk.incoming = Some(sent.data);
        }
        let Some(state) = lineage.snapshot(sent.state.generation, sent.state.snapshot) else {
            return;
        };
        machine
            .disk
            .keep_diverged(&lineage.of(state), machine.time(self.now));
        if machine.is_crowded && machine.disk.snapshot.is_some() && pull.replica.is_none() {
            machine.copied = Copied::Obstructing;
            if pull.may_drop {
                (machine.disk.snapshot, machine.has_dropped) = (None, true);
                self.log(index, "drops its snapshots");
            }
            let dropped = self.machines.iter().filter(|it| it.has_dropped);
            return self.require(
                dropped.count() < 2,
                "two replicas have dropped their snapshots",
            );
        }
        (machine.is_crowded, machine.has_dropped) = (false, false);
        machine.disk.snapshot = Some(Snapshot {
            state,
            data: sent.data,
            complete_until: machine.time(state.snapshot),
        });
        if pull.replica.is_none() {
            // its snapshot is now newer than its shutdown, so only the list can hold it back
            machine.has_departed &= is_listed_as_departed;
            machine.heard_at = Some(self.now);
            machine
                .loss
                .note_news(Duration::ZERO, Duration::from_secs(self.now));
        }
    }

    /// What the other end of a pull sends.
    fn send(&mut self, pull: &Pull) -> Option<Snapshot> {
        let index = self.index_of(pull.replica.as_ref().unwrap_or(&pull.from));
        let sender = Some(&mut self.machines[index]).filter(|it| it.is_online())?;
        if pull.replica.is_some() {
            return sender
                .disk
                .snapshot
                .filter(|it| it.state.generation <= pull.generation);
        }
        let custody = sender.custody;
        let is_valid = sender
            .seen
            .as_ref()
            .is_some_and(|record| record.generation == pull.generation);
        let allows_pass = if pull.pass == Pass::Live {
            custody.claim.is_none() || is_valid
        } else {
            custody.claim.is_none() && custody.released
        };
        let has_room = pull.size.is_none() || sender.disk.image > self.full_size;
        let may_send = allows_pass && has_room;
        let state = custody
            .state()
            .filter(|it| may_send && it.generation == pull.generation)?;
        let snapshot = Snapshot {
            state: state.at(self.now),
            data: sender.disk.directory?,
            complete_until: sender.time(self.now),
        };
        if pull.size.is_some() {
            self.change_disk(index, |world| {
                world.machines[index].disk.snapshot = Some(snapshot)
            });
        }
        Some(snapshot)
    }

    /// Writes the volume's record, unless it has changed since the machine has read it.
    fn write(&mut self, index: usize, next: &VolumeRecord) {
        if self.record().map_or(0, |it| it.revision) != next.revision {
            return;
        }
        let machine = &self.machines[index];
        match machine.custody.claim.map(|it| (it.reason, it.source)) {
            Some((Reason::Failover, _)) => self.fail_over(index, next),
            Some((Reason::Choice, source)) if machine.has_request => {
                self.continue_with(index, source)
            }
            _ => {}
        }
        for machine in self
            .machines
            .iter_mut()
            .filter(|it| !next.replicas.contains(&it.id))
        {
            machine.has_dropped = false;
        }
        let VolumeRecord {
            generation,
            released,
            lost,
            size,
            rebuilding,
            ..
        } = next;
        self.log(index, format_args!("writes generation={generation} released={released} lost={lost} size={size:?} rebuilding={rebuilding:?}"));
        self.put_record(Some(next.clone()));
        // fleetd waits until it sees its own write
        self.watch(index);
    }

    /// Checks the replica on which the unit continues, and gives up the later writes.
    fn fail_over(&mut self, index: usize, next: &VolumeRecord) {
        let (replica, clock) = (
            self.machines[index].disk.snapshot.unwrap(),
            self.machines[index].clock,
        );
        self.require(self.is_holder_down(), "the holder is there");
        let lost_seconds = self
            .holder_seen
            .iter()
            .filter(|second| **second > replica.state.snapshot)
            .count();
        let is_recent = lost_seconds as u64 <= (MAX_LOSS + 3 * LEASE).as_secs();
        let has_wrong_clock = clock != START;
        self.require(
            replica.data == self.acknowledged || is_recent || has_wrong_clock,
            "the replica is too old",
        );
        // writes that an earlier failover has given up must not come back
        let lineage = self.record().unwrap().lineage();
        let mut others = self
            .machines
            .iter()
            .filter_map(|it| it.replica().and(it.disk.snapshot))
            .filter(|snapshot| lineage.includes(snapshot.state));
        let has_newer = others.any(|it| it.state.includes(replica.state) && it.data > replica.data);
        self.require(!has_newer, "another replica is newer");
        if replica.data != self.acknowledged {
            let is_recorded = next
                .lost_writes
                .contains_key(&self.record().unwrap().machine);
            self.require(is_recorded, "writes are lost in silence");
            self.require(
                !self.machines[index].has_departed,
                "a shutdown has lost writes",
            );
        }
        self.acknowledged = replica.data;
        // the lease of the previous holder has ended
        (0..3).for_each(|other| self.pause(other));
        self.failovers += 1;
    }
}
