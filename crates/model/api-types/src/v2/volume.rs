//! The volumes of the cluster, and the requests about them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::volume::{
    DATA_DIRECTORY, InventoryEntry, KEEP_MOVED, OldKind, Ties, VolumeMode, VolumeName, VolumeRecord,
};
use model::{Cluster, MachineId, Unit};
use serde::{Deserialize, Serialize};

/// The answer to `GET /fleet/v2/volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Volumes {
    /// By unit, name and machine.
    pub volumes: Vec<Volume>,
    /// Why the sizes of a machine's volumes are missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// One directory of a volume on one machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    /// The units that use it, or else the last one that did. It may be gone.
    pub units: Vec<String>,
    /// The path of the volume, or `podman:NAME`.
    pub name: String,
    /// What the directory is to its units.
    pub state: VolumeState,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Whether the machine is not registered.
    pub offline: bool,
    /// The `VolumeMode=` of its units; empty without a unit.
    pub mode: String,
    /// Whether its units stay on their machine (`Sticky=`, `Global=`).
    pub sticky: bool,
    /// Where a directory is that was set aside.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// When such a directory is deleted, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// The space that it takes on the disk; only with `sizes=1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The machine to which it is being copied.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub moving_to: String,
    /// The time of its latest backup, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_time: Option<u64>,
    /// When its latest backup was last read back, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_time: Option<u64>,
    /// Its replicas.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<VolumeReplica>,
    /// Whether its units would continue if its machine were lost now.
    pub survives: bool,
    /// What an operator must attend to, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// What a directory is to the units of its volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VolumeState {
    /// Units use it, or will when they start.
    InUse,
    /// Its units are on another machine, without this data.
    LeftBehind,
    /// A move has copied it.
    Moved,
    /// A restore or a failover has replaced it.
    Replaced,
    /// No unit names it.
    #[default]
    #[serde(other)]
    Unused,
}

impl VolumeState {
    /// The word for people.
    pub fn as_str(self) -> &'static str {
        match self {
            VolumeState::InUse => "in use",
            VolumeState::LeftBehind => "left behind",
            VolumeState::Moved => "moved",
            VolumeState::Replaced => "replaced",
            VolumeState::Unused => "unused",
        }
    }
}

/// A replica of a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeReplica {
    /// The machine that keeps it.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// For how long writes may be missing; none if the machine is offline or has no snapshot yet.
    pub age_seconds: Option<u64>,
}

impl Volume {
    /// Lists the directories of all volumes. `now` is the time since the Unix epoch.
    pub fn all(cluster: &Cluster, now: Duration) -> Vec<Volume> {
        let mut users: BTreeMap<&VolumeName, Vec<&Unit>> = BTreeMap::new();
        for unit in cluster.units.values().filter(|it| !it.name.is_template()) {
            for name in unit.requirements.iter().flat_map(|it| it.volume_names()) {
                users.entry(name).or_default().push(unit);
            }
        }
        let (records, unlisted) = (&cluster.volumes, InventoryEntry::default());
        let mut entries = BTreeMap::new();
        for (name, record) in records.all.iter().filter(|(_, it)| !it.ended) {
            entries.insert((name, &record.machine), &unlisted);
        }
        for (machine, inventory) in records.inventories.iter() {
            entries.extend(
                inventory
                    .volumes
                    .iter()
                    .map(|(name, it)| ((name, machine), it)),
            );
        }
        let mut all = Vec::new();
        for ((name, machine), entry) in entries {
            let users = users.get(name).map_or(&[][..], Vec::as_slice);
            let directory = Directory {
                cluster,
                name,
                machine,
                entry,
                users,
            };
            all.extend(directory.present(now));
            all.extend(directory.old());
        }
        all.sort();
        all
    }

    /// Where the directory is.
    pub fn directory(&self) -> &str {
        if self.path.is_empty() {
            &self.name
        } else {
            &self.path
        }
    }

    /// The state for people, with the names of machines and with times.
    pub fn describe_state(
        &self,
        machine: impl Fn(&str) -> String,
        time: impl Fn(u64) -> String,
    ) -> String {
        let state = self.state.as_str();
        match self.expires {
            _ if self.offline => format!("{state}, offline"),
            _ if !self.moving_to.is_empty() => format!("moving to {}", machine(&self.moving_to)),
            Some(expires) => format!("{state}, kept until {:.10}", time(expires)),
            None => state.to_owned(),
        }
    }

    /// The machines of the replicas, each with its age.
    pub fn describe_replicas(&self, machine: impl Fn(&str) -> String) -> String {
        let describe = |it: &VolumeReplica| {
            let age = it
                .age_seconds
                .map_or("missing".to_owned(), model::format_time_span);
            format!("{} ({age})", machine(&it.machine_id))
        };
        Vec::from_iter(self.replicas.iter().map(describe)).join(", ")
    }

    /// Whether it is the valid directory of a replicated volume.
    pub fn is_replicated(&self) -> bool {
        self.is_managed() && self.mode == "replicate"
    }

    /// Whether its units would not run until its machine is back.
    pub fn waits_for_its_machine(&self) -> bool {
        self.is_managed() && !self.survives
    }

    /// Whether a move of its units leaves this data behind.
    pub fn stays_behind(&self) -> bool {
        self.state == VolumeState::InUse && self.mode == VolumeMode::Local.as_str()
    }

    /// Whether it is the valid directory of a volume that follows its units or is replicated.
    pub fn is_managed(&self) -> bool {
        self.state == VolumeState::InUse && ["follow", "replicate"].contains(&&*self.mode)
    }
}

/// What a machine has of a volume.
struct Directory<'a> {
    cluster: &'a Cluster,
    name: &'a VolumeName,
    machine: &'a MachineId,
    entry: &'a InventoryEntry,
    /// The units that name the volume, on any machine.
    users: &'a [&'a Unit],
}

impl Directory<'_> {
    fn common(&self) -> Volume {
        Volume {
            units: Vec::from_iter(self.entry.unit.iter().map(ToString::to_string)),
            name: self.name.to_string(),
            machine_id: self.machine.to_string(),
            offline: !self.cluster.machines.contains_key(self.machine),
            ..Volume::default()
        }
    }

    fn old(&self) -> impl Iterator<Item = Volume> {
        self.entry.old.iter().map(|old| Volume {
            state: match old.kind {
                OldKind::Moved => VolumeState::Moved,
                OldKind::Replaced => VolumeState::Replaced,
            },
            path: old.path.clone(),
            expires: (old.kind == OldKind::Moved).then(|| old.since + KEEP_MOVED.as_secs()),
            ..self.common()
        })
    }

    /// None for a directory that merely lies beside volumes, such as `/var/lib/dpkg`.
    fn present(&self, now: Duration) -> Option<Volume> {
        let (cluster, records) = (self.cluster, &self.cluster.volumes);
        let record = records.managed(self.name);
        let held = record.filter(|it| it.machine == *self.machine);
        let is_last = records.last_used_on(self.name) == [self.machine];
        let is_here = |unit: &&&Unit| match record {
            Some(_) => held.is_some(),
            None if cluster
                .schedule
                .get(self.machine)
                .is_some_and(|it| it.contains_key(&unit.name)) =>
            {
                true
            }
            None => is_last && !cluster.targets.contains_key(&unit.name),
        };
        let here = Vec::from_iter(self.users.iter().filter(is_here).copied());
        let is_known = self.entry.unit.is_some()
            || matches!(self.name, VolumeName::Podman(_))
            || self.name.to_string().starts_with(DATA_DIRECTORY);
        if held.is_none() && (self.entry.absent || (!is_known && here.is_empty())) {
            return None;
        }
        let mut volume = self.common();
        let Some(requirements) = here.first().and_then(|it| it.requirements.as_ref()) else {
            if !self.users.is_empty() {
                volume.state = VolumeState::LeftBehind;
            }
            return Some(volume);
        };
        let modes = here
            .iter()
            .filter_map(|it| Some(it.requirements.as_ref()?.volumes.as_ref()?.mode));
        let mode = modes.max_by_key(|mode| mode.is_managed())?;
        volume.state = VolumeState::InUse;
        volume.units = here.iter().map(|it| it.name.to_string()).collect();
        volume.mode = mode.as_str().to_owned();
        volume.sticky = requirements.sticky || requirements.global;
        for unit in &here {
            let Some(backup) = records.backups.get(&unit.name) else {
                continue;
            };
            volume.backup_time = volume
                .backup_time
                .max(Some(backup.backup.time).filter(|it| *it > 0));
            volume.verify_time = volume
                .verify_time
                .max(Some(backup.verification.time).filter(|it| *it > 0));
            let managed = unit
                .requirements
                .as_ref()
                .and_then(|it| it.managed_volumes());
            let is_wanted = managed.is_some() && unit.desired != model::DesiredState::Inactive;
            let fault = backup.fault(now.as_secs()).filter(|_| is_wanted);
            volume
                .problems
                .extend(fault.map(|it| format!("The backup of {} {it}.", unit.name)));
        }
        if self.entry.full {
            volume.problems.push(format!(
                "{} is nearly full; raise VolumeSize=, or delete data.",
                self.name
            ));
        }
        if let Some(record) = held {
            self.add_copies(&mut volume, record, mode, now);
        }
        Some(volume)
    }

    fn add_copies(
        &self,
        volume: &mut Volume,
        record: &VolumeRecord,
        mode: VolumeMode,
        now: Duration,
    ) {
        let (name, records) = (self.name, &self.cluster.volumes);
        volume.moving_to = record.transfer.iter().map(|it| it.to.to_string()).collect();
        let VolumeMode::Replicate { max_loss, .. } = mode else {
            return;
        };
        for machine in &record.replicas {
            let replica = records.replicas.get(name).and_then(|it| it.get(machine));
            let valid = replica.filter(|it| it.generation == record.generation);
            volume.replicas.push(VolumeReplica {
                machine_id: machine.to_string(),
                age_seconds: valid.map(|it| it.age(now).as_secs()),
            });
            if let Some(replica) = replica.filter(|it| !it.problem.is_empty() && !volume.offline) {
                let (machine, problem) = (machine.short(), &replica.problem);
                volume.problems.push(format!(
                    "Machine {machine} cannot replicate {name}: {problem}."
                ));
            }
        }
        volume.survives = self.can_fail_over(max_loss, now);
    }

    /// Whether another machine has recent replicas of this volume and of all that are tied to it.
    fn can_fail_over(&self, max_loss: Duration, now: Duration) -> bool {
        let assigned = self.cluster.schedule.get(self.machine);
        let units = assigned.into_iter().flat_map(|it| it.keys());
        let units =
            units.filter_map(|it| Some((it, self.cluster.units.get(it)?.requirements.as_deref()?)));
        let ties = Ties::find(self.name, units);
        let successors = |name| self.cluster.volumes.successors(name, max_loss, now);
        let mut common = successors(self.name);
        for other in ties.replicated().into_iter().map(successors) {
            common.retain(|it| other.contains(it));
        }
        !common.is_empty() && !ties.are_pinned()
    }
}

/// The body of `POST /fleet/v2/volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRequest {
    /// What to do.
    #[serde(flatten)]
    pub action: VolumeAction,
    /// The machine that does it; by default the one that has the volumes.
    #[serde(
        rename = "machineID",
        default,
        skip_serializing_if = "String::is_empty"
    )]
    pub machine_id: String,
}

/// Something to do with volumes. An empty `backup` stands for the latest one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub enum VolumeAction {
    /// Backs up the volumes of a unit.
    Backup {
        /// The unit.
        unit: String,
    },
    /// Lists the backups of a unit, which need not exist.
    ListBackups {
        /// The unit; empty for the latest recorded backup of every unit.
        unit: String,
    },
    /// Reads a backup back.
    Verify {
        /// The unit, which need not exist.
        unit: String,
        /// The beginning of the backup's ID.
        #[serde(default)]
        backup: String,
    },
    /// Deletes backups.
    RemoveBackups {
        /// The unit, which need not exist.
        unit: String,
        /// The beginnings of their IDs.
        backups: Vec<String>,
        /// Whether backups of other clusters may be among them.
        #[serde(default)]
        foreign: bool,
    },
    /// Sends a backup as a tar archive.
    Export {
        /// The unit, which need not exist.
        unit: String,
        /// The beginning of the backup's ID.
        #[serde(default)]
        backup: String,
    },
    /// Replaces the volumes of a unit with a backup.
    Restore {
        /// The unit.
        unit: String,
        /// The beginning of the backup's ID.
        #[serde(default)]
        backup: String,
        /// The unit whose backup it is, if that is another one.
        #[serde(default)]
        from: String,
    },
    /// Makes what a machine has of the volumes of a unit the valid data.
    Adopt {
        /// The unit.
        unit: String,
        /// Whether the unit starts without data instead.
        #[serde(default)]
        empty: bool,
        /// Whether the machine takes its newest state even if it has a directory at the volume's path.
        /// A request that names no machine implies it.
        #[serde(default)]
        newest: bool,
    },
    /// Deletes a volume that no unit uses on a machine.
    Remove {
        /// The name of the volume.
        volume: String,
        /// Whether only the directories are deleted that were set aside.
        #[serde(default)]
        old: bool,
    },
}

/// A line of the answer to a [`VolumeRequest`]. The last one is `done` or `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeReply {
    /// What the machine is doing.
    Progress(String),
    /// One backup.
    Backup(VolumeBackup),
    /// The next bytes of an archive, in Base64.
    Data(String),
    /// The result for people; it may be empty.
    Done(String),
    /// Why the request has failed.
    Error(String),
}

/// A backup of the volumes of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeBackup {
    /// The ID of restic's snapshot.
    pub id: String,
    /// The time of its data, in seconds since the Unix epoch.
    pub time: u64,
    /// The machine that keeps it; empty if it is in the repository outside of the cluster.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The path in the snapshot of each volume, in the order of their names.
    pub paths: Vec<String>,
    /// The unit.
    pub unit: String,
    /// The series to which it belongs; empty if 1.3.0 has made it.
    pub series: String,
    /// Whether another cluster has made it.
    pub foreign: bool,
    /// Whether a restore takes it when no backup is named.
    pub latest: bool,
}

impl VolumeBackup {
    /// The beginning of the ID, as restic shows it.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

/// The repository outside of the cluster: the body and the answer of `/fleet/v2/cluster/backup-target`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupTarget {
    /// The location in restic's syntax; empty if backups go to other machines.
    pub repository: String,
    /// The password of the repositories. A request without one gets the cluster's.
    pub key: String,
    /// The variables that restic needs for the location. An answer has none.
    pub environment: BTreeMap<String, String>,
    /// The certificate of the authority that the location's server uses, in PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// The keys that backups on machines may still have. Requests and answers have none.
    #[serde(rename = "formerKeys", skip_serializing_if = "Vec::is_empty")]
    pub former_keys: Vec<String>,
}
