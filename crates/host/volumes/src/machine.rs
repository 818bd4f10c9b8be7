//! The volumes of one machine: what all parts share, and the loop that runs them.
//!
//! Each managed volume has a *keeper*, the task that carries out its plan. The *ledger* is the
//! machine's own notes on its disk, and a volume's *custody* in it says which generation the
//! machine holds or claims. The *users* of a volume are the local units that name it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs::{self, DirBuilder};
use std::io;
use std::ops::Deref;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use agent::{CredentialSource, VolumeLink};
use anyhow::{Context, Result};
use members::ClusterHandle;
use model::MachineId;
use model::volume::{Access, VolumeName, VolumeRecord, VolumeRecords, permit_path};
use parking_lot::Mutex;
use records::{Membership, RecordKind, Registry};
use tokio::sync::{OwnedMutexGuard, watch};
use volume_plan::Demand;

use crate::check_requests::CheckRequests;
use crate::ledger::{Entries, Ledger};

pub(crate) const LEDGER: &str = "/var/lib/fleet/volumes.json";

/// What the volumes of a machine need.
pub struct Options {
    /// This machine.
    pub machine: MachineId,
    /// The records.
    pub registry: Registry,
    /// The machine's membership, while it has one.
    pub memberships: watch::Receiver<Option<Membership>>,
    /// The way to other machines; none without certificates.
    pub cluster: Option<ClusterHandle>,
    /// Where the key and the target of backups are.
    pub credentials: Option<Arc<dyn CredentialSource>>,
    /// The connection to the agent.
    pub link: VolumeLink,
    /// The connection to the guard.
    pub fence: Arc<agent::Fence>,
    /// Runs the commands of `VolumeDump=`.
    pub executor: Arc<dyn agent::Executor>,
}

/// The volumes of this machine. Cheap to clone.
#[derive(Clone)]
pub struct Volumes(Arc<Shared>);

/// What all parts share.
pub struct Shared {
    pub(crate) machine: MachineId,
    pub(crate) registry: Registry,
    pub(crate) memberships: watch::Receiver<Option<Membership>>,
    pub(crate) cluster: Option<ClusterHandle>,
    pub(crate) credentials: Option<Arc<dyn CredentialSource>>,
    pub(crate) link: VolumeLink,
    pub(crate) fence: Arc<agent::Fence>,
    pub(crate) executor: Arc<dyn agent::Executor>,
    pub(crate) ledger: Ledger,
    /// The managed volumes, and this machine's inventory.
    pub(crate) records: watch::Sender<VolumeRecords>,
    /// Whether the ledger and the records were read.
    pub(crate) is_loaded: watch::Sender<bool>,
    /// Asks for another look at the disks.
    pub(crate) disks_changed: tokio::sync::Notify,
    pub(crate) backup_checks: CheckRequests,
    /// For each volume, the revision of the record at this machine's last attempt to take a replica
    /// off the list of those that have shut down. That replica may be able to take over again,
    /// although the watch does not show the write yet.
    pub(crate) readmitted_at: Mutex<BTreeMap<VolumeName, i64>>,
    locks: Mutex<BTreeMap<Lock, Arc<tokio::sync::Mutex<()>>>>,
}

/// Something that one task at a time may do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lock {
    /// The operations of an earlier process are being ended, so no new one may begin.
    Interrupted,
    /// Change the custody of a volume.
    Custody(VolumeName),
    /// Back up, restore, adopt or remove a volume.
    Request(VolumeName),
    /// Fetch or delete the backups of a unit.
    Backups(unitfile::UnitName),
    /// Verify or delete the backups of a unit. This is a separate lock so that a restore does not
    /// wait for a verification.
    Verification(unitfile::UnitName),
    /// Check or rewrite the files in the repository of a unit's backups.
    Packs(unitfile::UnitName),
    /// Change the record about a unit's backups.
    BackupRecord(unitfile::UnitName),
}

impl Deref for Volumes {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Volumes {
    /// Prepares the volumes of a machine. Nothing happens before [`run`](Self::run).
    pub fn new(options: Options) -> Volumes {
        let Options {
            machine,
            registry,
            memberships,
            cluster,
            credentials,
            link,
            fence,
            executor,
        } = options;
        Volumes(Arc::new(Shared {
            machine,
            registry,
            memberships,
            cluster,
            credentials,
            link,
            fence,
            executor,
            ledger: Ledger::new(LEDGER.into()),
            records: watch::Sender::default(),
            is_loaded: watch::Sender::default(),
            disks_changed: tokio::sync::Notify::new(),
            backup_checks: CheckRequests::default(),
            readmitted_at: Mutex::default(),
            locks: Mutex::default(),
        }))
    }

    /// Runs a keeper for each managed volume, and the machine's other loops for volumes. While this
    /// does not run, no unit with a managed volume is started.
    ///
    /// # Errors
    /// The machine's notes cannot be read, or its runtime directory is unusable.
    #[boxed::future]
    pub async fn run(self) -> io::Result<()> {
        self.ledger.load()?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(crate::TASK_DIRECTORY)?;
        fs::create_dir_all(Path::new(crate::RUNTIME_DIRECTORY).join("volumes"))?;
        let mut watch = self.registry.watch_volumes(&self.machine).await;
        self.records.send_replace(watch.records().clone());
        // hold new requests back, or their operations would be mistaken for interrupted ones
        let interrupted = self.lock([Lock::Interrupted]).await;
        let end_interrupted = async {
            let resumed =
                crate::operation::OwnOperation::interrupted(&self.registry, &self.machine).await;
            drop(interrupted);
            self.resume(resumed).await;
            std::future::pending().await
        };
        self.is_loaded.send_replace(true);
        let follow_records = async {
            loop {
                watch.changed().await;
                self.records.send_replace(watch.records().clone());
            }
        };
        let never: Infallible = tokio::select! {
            never = follow_records => never,
            never = Box::pin(end_interrupted) => never,
            never = self.run_keepers() => never,
            never = self.keep_inventory() => never,
            never = Box::pin(self.vouch_for_replicas()) => never,
            never = self.keep_freeing_space() => never,
            never = self.back_up_on_time() => never,
            never = Box::pin(self.keep_checking_backups()) => never,
            never = self.serve_deployments() => never,
            result = self.forward_sessions() => result?,
        };
        match never {}
    }
}

impl Shared {
    /// The volumes that need a keeper on this machine: those that the ledger or a local unit treats
    /// as managed, and those whose records name this machine as holder, replica or destination.
    pub(crate) fn managed_names(&self) -> BTreeSet<VolumeName> {
        let entries = self.ledger.entries.borrow().clone();
        let mut names = BTreeSet::from_iter(
            entries
                .into_iter()
                .filter(|(_, entry)| entry.is_managed())
                .map(|(name, _)| name),
        );
        for user in self.link.users.borrow().iter().flatten() {
            let managed = user.version.spec.requirements.managed_volumes();
            names.extend(
                managed
                    .into_iter()
                    .flat_map(|volumes| volumes.names.clone()),
            );
        }
        let names_this_machine = |record: &VolumeRecord| {
            let others = record
                .replicas
                .iter()
                .chain(record.transfer.as_ref().map(|transfer| &transfer.to));
            !record.ended
                && others
                    .chain([&record.machine])
                    .any(|machine| *machine == self.machine)
        };
        let records = self.records.borrow();
        names.extend(
            records
                .all
                .iter()
                .filter(|(_, record)| names_this_machine(record))
                .map(|(name, _)| name.clone()),
        );
        names
    }

    pub(crate) fn record(&self, name: &VolumeName) -> Option<VolumeRecord> {
        self.records.borrow().all.get(name).cloned()
    }

    /// Reads the machines, and what they have of all volumes.
    pub(crate) async fn read_cluster(&self) -> Result<model::Cluster, records::Error> {
        self.read_cluster_with(&[]).await
    }

    /// Like [`read_cluster`](Self::read_cluster), with the records of further kinds.
    pub(crate) async fn read_cluster_with(
        &self,
        further: &[RecordKind],
    ) -> Result<model::Cluster, records::Error> {
        use RecordKind::{Inventories, Machines, Metadata, Replicas};
        let kinds = [
            Machines,
            Metadata,
            Inventories,
            Replicas,
            RecordKind::Volumes,
        ];
        self.registry.snapshot(&[&kinds, further].concat()).await
    }

    pub(crate) fn membership(&self) -> Result<Membership> {
        self.memberships
            .borrow()
            .clone()
            .context("the machine cannot reach the cluster's store")
    }

    /// The machine's units that name a volume.
    pub(crate) fn users_of(&self, name: &VolumeName) -> Vec<agent::VolumeUser> {
        let users = self.link.users.borrow();
        let users = users.iter().flatten();
        users.filter(|user| uses(user, name)).cloned().collect()
    }

    /// Sums up what the units of this machine ask of a volume.
    pub(crate) fn demand(&self, name: &VolumeName) -> Demand {
        let users = self.users_of(name);
        let assigned = users.iter().filter(|user| user.is_assigned);
        let options = assigned.filter_map(|user| user.version.spec.requirements.volumes.as_ref());
        let modes = options.clone().map(|options| options.mode);
        Demand {
            mode: model::volume::VolumeMode::strongest(modes),
            keep_replaced: options.filter_map(|options| options.keep_replaced).max(),
            // a global unit never leaves, and must not hold the volume back
            has_units: users
                .iter()
                .any(|user| !user.version.spec.requirements.global),
            is_up: users.iter().any(|user| user.is_up),
        }
    }

    /// Whether any loaded or launched unit of the cluster has `VolumeMode=follow` or `replicate`
    /// for a volume.
    pub(crate) async fn is_mode_named(&self, name: &VolumeName) -> Result<bool, records::Error> {
        let cluster = self
            .registry
            .snapshot(&[RecordKind::Units, RecordKind::Files])
            .await?;
        let wanted = cluster
            .units
            .values()
            .filter(|unit| unit.desired != model::DesiredState::Inactive);
        let mut requirements = wanted.filter_map(|unit| unit.requirements.as_ref());
        Ok(requirements.any(|unit| unit.manages(name)))
    }

    /// Whether systemd may start the units of a volume. That outlasts a restart of fleetd.
    pub(crate) fn is_permitted(name: &VolumeName) -> bool {
        Path::new(crate::RUNTIME_DIRECTORY)
            .join(permit_path(name))
            .exists()
    }

    /// The replicated volumes that the records give to this machine.
    pub(crate) fn held_replicated(&self) -> BTreeMap<VolumeName, VolumeRecord> {
        let records = self.records.borrow();
        let held = records.all.iter().filter(|(_, record)| {
            record.machine == self.machine && record.has_image() && !record.ended && !record.lost
        });
        held.map(|(name, record)| (name.clone(), record.clone()))
            .collect()
    }

    /// Reads the present record of a volume, its holder and its replicas.
    pub(crate) async fn read_volume(&self, name: &VolumeName) -> Result<model::Cluster> {
        let record = self.record(name).context("it has no record")?;
        let replicas = Vec::from_iter(&record.replicas);
        Ok(self
            .registry
            .volume(name, &record.machine, &replicas)
            .await?)
    }

    /// Tells systemd whether it may start the units of a volume.
    pub(crate) fn set_permit(name: &VolumeName, is_permitted: bool) {
        let permit = Path::new(crate::RUNTIME_DIRECTORY).join(permit_path(name));
        let result = match (is_permitted, permit.exists()) {
            (true, false) => fs::write(&permit, ""),
            (false, true) => fs::remove_file(&permit),
            _ => Ok(()),
        };
        if let Err(error) = result {
            tracing::error!(%error, path = %permit.display(), "cannot change the permit of a volume");
        }
    }

    /// Tells systemd and the agent what the units of a volume may do. Returns whether that is new.
    pub(crate) fn set_access(&self, name: &VolumeName, access: Option<&Access>) -> bool {
        Shared::set_permit(name, access == Some(&Access::Granted));
        self.link.access.send_if_modified(|all| {
            let previous = match access {
                Some(access) => all.insert(name.clone(), access.clone()),
                None => all.remove(name),
            };
            previous.as_ref() != access
        })
    }

    /// Waits for locks. Those of one call are taken in sorted order, so that two calls with the
    /// same locks cannot deadlock.
    pub(crate) async fn lock(
        &self,
        locks: impl IntoIterator<Item = Lock>,
    ) -> Vec<OwnedMutexGuard<()>> {
        let mutexes = {
            let mut all = self.locks.lock();
            all.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            let ordered = BTreeSet::from_iter(locks).into_iter();
            Vec::from_iter(ordered.map(|lock| Arc::clone(all.entry(lock).or_default())))
        };
        let mut guards = Vec::new();
        for mutex in mutexes {
            guards.push(mutex.lock_owned().await);
        }
        guards
    }

    pub(crate) fn changes(&self) -> Changes {
        Changes {
            users: self.link.users.subscribe(),
            records: self.records.subscribe(),
            entries: self.ledger.entries.subscribe(),
            memberships: self.memberships.clone(),
            paused: self.fence.paused(),
        }
    }
}

pub(crate) fn uses(user: &agent::VolumeUser, name: &VolumeName) -> bool {
    user.version.spec.requirements.volume_names().contains(name)
}

/// Wakes a loop when something changes that plans depend on.
pub(crate) struct Changes {
    pub(crate) users: watch::Receiver<Option<Vec<agent::VolumeUser>>>,
    records: watch::Receiver<VolumeRecords>,
    entries: watch::Receiver<Entries>,
    memberships: watch::Receiver<Option<Membership>>,
    paused: watch::Receiver<BTreeSet<fence_guard::Resource>>,
}

impl Changes {
    pub(crate) async fn until(&mut self, condition: impl Fn() -> bool) {
        while !condition() {
            self.next().await;
        }
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.users.changed() => {}
            _ = self.records.changed() => {}
            _ = self.entries.changed() => {}
            Ok(()) = self.memberships.changed() => {}
            Ok(()) = self.paused.changed() => {}
        }
    }
}
