//! Follows the plan for one managed volume: observes, plans, and takes one step at a time.
//!
//! The *holder* is the machine with the valid data, and a *pull* copies from it. The *custody* is
//! this machine's own note, in its ledger on disk, of which data it holds or is claiming.
//!
//! Each plan has an *access*, which says whether the volume's units may run, and at most one step.
//! A volume is *packed* if it is in an image; its custody then has a `size`.

pub(crate) mod events;
mod peers;
mod pulling;
mod writing;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use model::MachineId;
use model::volume::{Access, CopyFailure, OldKind, VolumeMode, VolumeName, VolumeRecord};
use records::Backoff;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use volume_plan::{Demand, Directory, Plan, Pull, Reason, Situation, Step, Succession};

use self::peers::Peers;
use self::pulling::Pulling;
use crate::machine::Lock;
use crate::place::Place;
use crate::task::{Change, History, Task};
use crate::{Volumes, images, unix_time};

/// The shortest and the usual longest delay before a failed step is tried again.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(15)];

/// The longest time after which a replica tries again to reach its holder.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// The number of failed attempts after which a machine gives up a move, or its image.
const MAX_ATTEMPTS: u32 = 4;

/// For how long the units of a volume stay away from a machine that has given up its move.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

/// For how long after a restore of the records other machines may be about to correct them.
const ROLLBACK_TIME: Duration = Duration::from_secs(10);

/// How often a keeper looks at its volume without any news.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Keeper {
    volumes: Volumes,
    name: VolumeName,
    peers: Peers,
    pulling: Pulling,
    failure: Option<Failure>,
    /// Whether the image keeps failing to mount.
    is_broken: bool,
    /// Whether the latest change of the files was [`Step::Open`].
    has_opened: bool,
    /// Whether a process that only appends was left running when the directory was closed.
    has_surviving_writers: bool,
    /// When the cluster was last seen to have a unit that manages the volume; see `demand`.
    mode_seen_elsewhere: Option<Instant>,
}

/// A step that has failed.
struct Failure {
    step: Step,
    problem: String,
    attempts: u32,
    backoff: Backoff,
    retry_at: Instant,
}

impl Keeper {
    pub(crate) fn new(volumes: Volumes, name: VolumeName) -> Keeper {
        let pulling = Pulling::new(volumes.ledger.get(&name).has_copy);
        Keeper {
            volumes,
            name,
            peers: Peers::default(),
            pulling,
            failure: None,
            is_broken: false,
            has_opened: false,
            has_surviving_writers: false,
            mode_seen_elsewhere: None,
        }
    }

    /// Plans and takes the volume's steps until it no longer concerns this machine. Returns its name.
    pub(crate) async fn run(mut self) -> VolumeName {
        let mut changes = self.volumes.changes();
        loop {
            self.observe().await;
            if self.advance().await {
                continue;
            }
            if !self.volumes.managed_names().contains(&self.name) {
                self.volumes.set_access(&self.name, None);
                self.volumes.fence.forget_volume(&self.name);
                let has_copy = false;
                self.pulling.forget(has_copy);
                self.pulling.publish(&self.volumes, &self.name).await;
                return self.name;
            }
            let retry = self
                .failure
                .as_ref()
                .map(|failure| failure.retry_at)
                .filter(|time| *time > Instant::now());
            let times = [retry, self.peers.next_look(), self.pulling.next_check()];
            let wake_at = times
                .into_iter()
                .flatten()
                .fold(Instant::now() + IDLE_INTERVAL, Instant::min);
            tokio::select! {
                () = changes.next() => {}
                () = sleep_until(wake_at) => {}
                (pull, result) = self.pulling.next_news() => self.pulled(pull, result).await,
            }
        }
    }

    async fn observe(&mut self) {
        let (volumes, name) = (&self.volumes, &self.name);
        if volumes.ledger.get(name).custody.held.is_none() {
            self.pulling.inspect(volumes.ledger.volume(name)).await;
        }
        self.pulling.publish(volumes, name).await;
        if self.pulling.has_heard_holder() || volumes.ledger.get(name).custody.has_image() {
            volumes.note_contact(name).await;
        }
        let is_connected = self.pulling.next_check().is_some();
        if let Some(is_down) = self.peers.look(volumes, name, is_connected).await {
            // the holder's state changes the replica's possible loss, so publish that again
            self.pulling.note_holder(is_down);
            self.pulling.publish(volumes, name).await;
        }
    }

    /// Returns what the machine's units ask of the volume.
    ///
    /// A unit without `VolumeMode=` would end the volume's management. That is ignored while any
    /// unit of the cluster has a managed mode for it. For example, db.service with
    /// `VolumeMode=follow` may just have moved away and wait for the data, while a unit without a
    /// mode is still here.
    async fn demand(&mut self) -> Demand {
        let demand = self.volumes.demand(&self.name);
        let is_held = self.volumes.ledger.get(&self.name).custody.held.is_some();
        if !is_held || demand.mode.is_none_or(VolumeMode::is_managed) {
            return demand;
        }
        if self
            .mode_seen_elsewhere
            .is_none_or(|seen| seen.elapsed() >= IDLE_INTERVAL)
        {
            let is_named = self.volumes.is_mode_named(&self.name).await.unwrap_or(true);
            self.mode_seen_elsewhere = is_named.then(Instant::now);
        }
        // the units may have changed while the records were read
        let demand = self.volumes.demand(&self.name);
        let counts = |mode: &VolumeMode| mode.is_managed() || self.mode_seen_elsewhere.is_none();
        Demand {
            mode: demand.mode.filter(counts),
            ..demand
        }
    }

    /// Plans, and takes the step unless that has to wait. Returns whether to plan again at once.
    async fn advance(&mut self) -> bool {
        let _custody = self.volumes.lock([Lock::Custody(self.name.clone())]).await;
        let demand = self.demand().await;
        let record = self.volumes.record(&self.name);
        let Plan { access, step } = self.plan(record.as_ref(), demand);
        // forget the failure of a step that is no longer planned
        self.failure
            .take_if(|failure| Some(&failure.step) != step.as_ref());
        if matches!(access, Some(Access::Revoked(_))) {
            self.volumes.fence.give_up_if_paused(&self.name);
        }
        let access = access.map(|access| self.with_details(access));
        let has_access_changed = self.volumes.set_access(&self.name, access.as_ref());
        if has_access_changed {
            // plan again, because a unit may have started just before the change
            return true;
        }
        if !matches!(step, Some(Step::Write(_) | Step::Pull(_))) {
            self.pulling.abandon();
        }
        let is_due = self
            .failure
            .as_ref()
            .is_none_or(|failure| failure.retry_at <= Instant::now());
        let Some(step) = step.filter(|_| is_due) else {
            return false;
        };
        match self.carry_out(&step, record.as_ref()).await {
            // a pull has only started; `run` waits for its news
            Ok(()) if matches!(step, Step::Pull(_)) => return false,
            Ok(()) => self.failure = None,
            Err(error) => self.note_failure(step, &error),
        }
        true
    }

    fn plan(&self, record: Option<&VolumeRecord>, demand: Demand) -> Plan {
        let (volumes, name) = (&self.volumes, &self.name);
        let custody = volumes.ledger.get(name).custody;
        let findings = self.peers.findings(record);
        let replica = self.pulling.replica();
        let rollback = volumes.registry.last_rollback();
        volume_plan::plan(&Situation {
            machine: &volumes.machine,
            now: unix_time(),
            record,
            is_after_rollback: rollback.is_some_and(|time| time.elapsed() < ROLLBACK_TIME),
            custody: &custody,
            directory: self.directory(custody.has_image()),
            is_open: self.is_open(),
            // if fleetd's sandbox hides the images, assume that this one exists and is large enough
            image: images::size(name).or(images::are_hidden().then_some(u64::MAX)),
            demand,
            copied: self.pulling.copied,
            replica: replica.and_then(|replica| replica.state()),
            fidelity: replica.map(|replica| replica.fidelity).unwrap_or_default(),
            succession: &findings.succession,
            replicas: findings.replicas.as_ref(),
            growth: findings.growth,
            has_valid_directory: findings.has_valid_directory,
        })
    }

    fn directory(&self, is_packed: bool) -> Directory {
        if is_packed && (self.is_broken || images::has_failed(&self.name)) {
            return Directory::Broken;
        }
        let Ok(place) = Place::find(&self.volumes.ledger.volume(&self.name)) else {
            return Directory::Missing;
        };
        if !is_packed && place.directory.is_dir() {
            return Directory::Present;
        }
        if !place.has_subvolume() {
            return Directory::Missing;
        }
        if self.is_misplaced(&place) {
            Directory::Misplaced
        } else {
            Directory::Present
        }
    }

    /// Whether the volume must move between `/var/lib` and `/var/lib/private`, because all units
    /// with this `StateDirectory=` have changed `DynamicUser=`. systemd cannot move a mount.
    fn is_misplaced(&self, place: &Place) -> bool {
        let users = self.volumes.users_of(&self.name);
        let options = users
            .iter()
            .filter(|user| user.is_assigned)
            .filter_map(|user| user.version.spec.requirements.volumes.as_ref());
        let mut options = options
            .filter(|options| options.state_directories.contains(&self.name))
            .peekable();
        place.counterpart().is_some()
            && options.peek().is_some()
            && options.all(|options| options.is_private != place.is_private())
    }

    /// Adds the latest failure, or the progress of the copy, to the reason why units may not run.
    fn with_details(&self, mut access: Access) -> Access {
        if let Access::Waiting(reason) | Access::Revoked(reason) = &mut access {
            // Without a holder or a newer replica to copy from, a pull is bound to fail, and its
            // error would add nothing.
            let has_source = matches!(
                self.peers.succession(),
                Succession::HolderOnline | Succession::Behind(_)
            );
            match (&self.failure, self.pulling.progress()) {
                (Some(failure), _) if has_source || !matches!(failure.step, Step::Pull(_)) => {
                    *reason += &format!(": {}", failure.problem);
                }
                (_, Some(progress)) => *reason += &format!(" ({progress})"),
                _ => {}
            }
        }
        access
    }

    /// Takes one step of the plan. A pull is only started, and a write changes only the record. Any
    /// other step changes the files if necessary, and then notes the new custody in the ledger.
    async fn carry_out(&mut self, step: &Step, record: Option<&VolumeRecord>) -> Result<()> {
        if *step == Step::Open {
            self.put_under_guard().await?;
        } else if step.ends_writing(&self.volumes.ledger.get(&self.name).custody) {
            self.close(step).await?;
        }
        let (volumes, name) = (&self.volumes, &self.name);
        if matches!(step, Step::Pull(_) | Step::Pack(_)) {
            volumes
                .ledger
                .update(name, |entry| entry.has_copy = true)
                .await?;
        }
        volumes.note_users().await?;
        let volume = volumes.ledger.volume(name);
        let history = Box::new(History {
            lineage: record.map(VolumeRecord::lineage).unwrap_or_default(),
            custody: volumes.ledger.get(name).custody,
        });
        let change = match *step {
            Step::Pull(ref pull) => {
                self.pulling.start(volume, pull, history);
                return Ok(());
            }
            Step::Write(ref next) => {
                let claim = history.custody.claim;
                let event = events::of_claim(volumes, name, record, claim, self.pulling.replica());
                let is_failover = claim.is_some_and(|claim| claim.reason == Reason::Failover);
                // a holder that has `lost` its data may be online, and is replaced all the same
                return match record {
                    Some(previous) if is_failover && !previous.lost => {
                        self.take_over(next, &previous.machine, event).await
                    }
                    _ => self.write(next, event).await,
                };
            }
            Step::Note(_) => None,
            Step::Install(claim) => Some(Change::Install(claim)),
            // the directory has writes that came after the copy, so it must not count as merely
            // moved
            Step::SetAside(_) if self.has_surviving_writers => {
                Some(Change::SetAside(OldKind::Replaced))
            }
            Step::SetAside(kind) => Some(Change::SetAside(kind)),
            Step::Discard => Some(Change::Discard),
            Step::Pack(size) => Some(Change::Pack(size)),
            Step::Mount => Some(Change::Mount),
            Step::Open => Some(Change::Open),
            Step::Relocate => Some(Change::Relocate),
            Step::Grow(size) => Some(Change::Grow(size)),
            Step::Unpack => Some(Change::Unpack),
        };
        let has_changed_files = change.is_some();
        if let Some(change) = change {
            tracing::info!(volume = %name, ?change, "changing a volume");
            Task::Change(volume, change, history).run().await?;
            // this comes before the note in the ledger, so that an interruption repeats it
            if matches!(step, Step::SetAside(_)) && !self.has_surviving_writers {
                volumes.clear_harmless_failover(name).await?;
            }
            self.is_broken = false;
            self.has_opened = *step == Step::Open;
            self.has_surviving_writers = false;
        }
        let noted = volumes.ledger.update(name, |entry| {
            entry.custody = entry.custody.after(step, record, unix_time());
            if *step == Step::Discard {
                entry.has_copy = false;
            }
        });
        noted.await?;
        if has_changed_files {
            self.pulling.forget(volumes.ledger.get(name).has_copy);
            volumes.disks_changed.notify_one();
        }
        // fail if the step has had no visible effect, or the next plan would repeat it without a
        // pause
        let is_in_vain = matches!(step, Step::Mount | Step::Relocate)
            && self.plan(record, volumes.demand(name)).step.as_ref() == Some(step);
        anyhow::ensure!(
            !is_in_vain,
            "fleetd cannot see the mount: / must be a shared mount"
        );
        Ok(())
    }

    /// Writes the record, and waits until the watch has seen this write or a competing one.
    async fn write(&self, next: &VolumeRecord, event: Option<model::Event>) -> Result<()> {
        self.volumes
            .membership()?
            .put_volume(&self.name, next, event)
            .await?;
        self.await_record_after(next).await
    }

    /// Writes the record of a failover, unless the holder has returned.
    async fn take_over(
        &self,
        next: &VolumeRecord,
        holder: &MachineId,
        event: Option<model::Event>,
    ) -> Result<()> {
        let membership = self.volumes.membership()?;
        let written = membership.take_over_volume(&self.name, next, holder, event);
        anyhow::ensure!(
            written.await?,
            "its holder is back, or its record has changed"
        );
        self.await_record_after(next).await
    }

    /// Waits until the watch shows a later record than the one from which `next` was derived, whose
    /// revision `next` still has.
    async fn await_record_after(&self, next: &VolumeRecord) -> Result<()> {
        let mut records = self.volumes.records.subscribe();
        let changed = records.wait_for(|records| {
            records
                .all
                .get(&self.name)
                .map_or(0, |record| record.revision)
                != next.revision
        });
        let is_seen = timeout(IDLE_INTERVAL, changed).await.is_ok();
        anyhow::ensure!(
            is_seen,
            "the cluster's store has not confirmed the new record of the volume"
        );
        Ok(())
    }

    fn note_failure(&mut self, step: Step, error: &anyhow::Error) {
        let problem = format!("{error:#}");
        if self
            .failure
            .as_ref()
            .is_none_or(|failure| failure.problem != problem)
        {
            tracing::warn!(volume = %self.name, problem, "a step for a volume has failed: retrying");
        }
        let [shortest, longest] = RETRY_DELAYS;
        let longest = match step {
            // retry quickly, so that the units start as soon as the lease returns
            Step::Open => shortest,
            // while its fleetd is down, a holder pauses its writers if no replica follows it
            Step::Pull(_) if self.pulling.has_lost_holder() => RECONNECT_DELAY,
            _ => longest,
        };
        let earlier = self.failure.take().filter(|failure| failure.step == step);
        let (attempts, mut backoff) = match earlier {
            Some(earlier) => (earlier.attempts + 1, earlier.backoff),
            None => (1, Backoff::new(shortest, longest)),
        };
        if step == Step::Mount && attempts >= MAX_ATTEMPTS {
            self.is_broken = true;
        }
        let retry_at = Instant::now() + backoff.next_delay();
        self.failure = Some(Failure {
            step,
            problem,
            attempts,
            backoff,
            retry_at,
        });
    }

    /// Notes the result of a pull; `Ok(true)` means that data has arrived.
    async fn pulled(&mut self, pull: Pull, result: Result<bool>) {
        let error = match result {
            Ok(has_data) => {
                if has_data {
                    self.failure = None;
                }
                return;
            }
            Err(error) => error,
        };
        self.note_failure(Step::Pull(pull), &error);
        let keeps_failing = self
            .failure
            .as_ref()
            .is_some_and(|failure| failure.attempts >= MAX_ATTEMPTS);
        if keeps_failing && *self.peers.succession() == Succession::HolderOnline {
            self.give_up_move(&error).await;
        }
    }

    /// Cancels the move of the volume to this machine, if there is one.
    ///
    /// For example, m1 holds the volume, and the disk of m2 is too small for the copy. m2 notes its
    /// failure in the record, so that the units return to m1 and avoid m2 for [`FAILURE_PAUSE`].
    async fn give_up_move(&self, error: &anyhow::Error) {
        let machine = &self.volumes.machine;
        let Some(mut record) = self.volumes.record(&self.name) else {
            return;
        };
        let is_moving_here = record
            .transfer
            .as_ref()
            .is_some_and(|transfer| transfer.to == *machine);
        if !is_moving_here {
            return;
        }
        let problem = format!("{error:#}");
        let event = events::of_failure(&self.volumes, &self.name, &problem);
        let until = unix_time() + FAILURE_PAUSE;
        record.transfer = None;
        record
            .failures
            .insert(machine.clone(), CopyFailure { problem, until });
        if let Err(error) = self.write(&record, Some(event)).await {
            tracing::debug!(%error, "cannot record a failed copy");
        }
    }
}

impl Volumes {
    /// Notes that this boot has heard from the holder of a replicated volume, or is the holder.
    async fn note_contact(&self, name: &VolumeName) {
        let Ok(membership) = self.membership() else {
            return;
        };
        let boot_id = Some(membership.machine.boot_id);
        if self.ledger.get(name).contact_boot_id != boot_id {
            let noted = self
                .ledger
                .update(name, |entry| entry.contact_boot_id = boot_id);
            if let Err(error) = noted.await {
                tracing::debug!(volume = %name, %error, "cannot note the contact with a holder");
            }
        }
    }

    /// Whether this machine has booted since it last heard from the holder of a volume. False if
    /// that is unknown, as right after an upgrade.
    fn has_booted_since_contact(&self, name: &VolumeName) -> bool {
        self.ledger.get(name).contact_boot_id.is_some_and(|noted| {
            let membership = self.membership().ok();
            membership.is_none_or(|own| own.machine.boot_id != noted)
        })
    }

    pub(crate) async fn run_keepers(&self) -> Infallible {
        let (mut changes, mut keepers, mut kept) =
            (self.changes(), JoinSet::new(), BTreeSet::new());
        // wait until the agent has adopted its units; until then, any directory may be in use
        let _ = changes.users.wait_for(Option::is_some).await;
        loop {
            for name in self.managed_names() {
                if kept.insert(name.clone()) {
                    keepers.spawn(Keeper::new(self.clone(), name).run());
                }
            }
            tokio::select! {
                () = changes.next() => {}
                Some(ended) = keepers.join_next() => match ended {
                    Ok(name) => drop(kept.remove(&name)),
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
            }
        }
    }
}
