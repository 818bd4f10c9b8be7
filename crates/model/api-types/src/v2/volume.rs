//! The volumes of the cluster, and the requests about them.

mod loss;

use std::collections::BTreeMap;

use model::volume::{Level, VolumeMode};
use serde::{Deserialize, Serialize};

use super::Extensible;

/// The answer to `GET /fleet/v2/volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Volumes {
    /// The directories of the volumes, ordered by unit, name and machine.
    pub volumes: Vec<Volume>,
    /// Why the sizes of a machine's volumes are missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// One directory of a volume on one machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    /// The units that use the directory. If none does, the last unit that did, which may no longer
    /// exist.
    pub units: Vec<String>,
    /// The path of the volume, or `podman:NAME`.
    pub name: String,
    /// Whether the directory is in use, and if not, why.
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
    /// The path to which the directory was set aside, if `state` is `moved` or `replaced`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// When a directory that was set aside will be deleted, in seconds since the Unix epoch.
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
    /// What remains of the data if its machine is lost: `none`, a `backup` to restore, a `replica`
    /// to adopt, or an automatic `failover`. Absent for `VolumeMode=scratch`, and if the directory
    /// does not have the latest data.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub protection: Extensible<Level>,
    /// The machines on which its units could continue if its machine were lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub successors: Vec<String>,
    /// Why the protection is not better although nothing is broken, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// What an operator must attend to, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// Whether a directory of a volume is in use, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum VolumeState {
    /// Units use it, or will when they start.
    InUse,
    /// Its units are on another machine, without this data.
    LeftBehind,
    /// It was set aside after a move had copied its data to another machine.
    Moved,
    /// It was set aside when other data replaced it, as in a restore or a failover.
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeReplica {
    /// The machine that keeps it.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// How many seconds ago the replica was last known to have all writes; 0 if it is up to date.
    /// `null` if the machine is offline or has no snapshot yet.
    pub age_seconds: Option<u64>,
}

impl Volume {
    /// Whether it belongs to a namespace. A volume outlasts its units, and keeps the prefix.
    pub fn is_in(&self, namespace: &model::Namespace) -> bool {
        let mut parts = self
            .name
            .split(['/', ':'])
            .map(|it| it.trim_start_matches("systemd-"));
        parts.any(|it| namespace.contains(it)) || self.units.iter().any(|it| namespace.contains(it))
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
            // do not call it left behind: its units may return when the machine does
            _ if self.offline && self.state == VolumeState::LeftBehind => "offline".to_owned(),
            _ if self.offline => format!("{state}, offline"),
            _ if !self.moving_to.is_empty() => format!("moving to {}", machine(&self.moving_to)),
            Some(expires) => format!("{state}, kept until {:.10}", time(expires)),
            None => state.to_owned(),
        }
    }

    /// The machines of the replicas, each with its age.
    pub fn describe_replicas(&self, machine: impl Fn(&str) -> String) -> String {
        let describe = |replica: &VolumeReplica| {
            let age = replica
                .age_seconds
                .map_or("missing".to_owned(), model::format_time_span);
            format!("{} ({age})", machine(&replica.machine_id))
        };
        Vec::from_iter(self.replicas.iter().map(describe)).join(", ")
    }

    /// Whether it is the valid directory of a replicated volume.
    pub fn is_replicated(&self) -> bool {
        self.is_managed() && self.mode == "replicate"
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

/// The body of `POST /fleet/v2/volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// The user who made the request. Members set it when they forward the request to each other.
    /// It is ignored in requests from clients.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
}

/// Something to do with volumes. An empty `backup` stands for the latest one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// Verifies a backup by reading it back.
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
    /// Lets a unit continue with the data that one machine has of its volumes, such as a replica.
    Adopt {
        /// The unit.
        unit: String,
        /// Whether the unit starts without data instead.
        #[serde(default)]
        empty: bool,
        /// Whether to adopt the newest data on the machine, instead of preferring the directory at
        /// the volume's path. A request without `machineID` implies it.
        #[serde(default)]
        newest: bool,
    },
    /// Lets a unit continue with directories that a machine has set aside. The request must have
    /// `machineID`.
    AdoptOld {
        /// The unit.
        unit: String,
        /// For each volume of the unit, a `path` from `GET /fleet/v2/volumes/candidates`.
        paths: Vec<String>,
    },
    /// Ends the warning that a failover may have lost writes. It changes no data.
    Acknowledge {
        /// The name of the volume.
        volume: String,
    },
    /// Deletes a volume that no unit uses on a machine.
    Remove {
        /// The name of the volume.
        volume: String,
        /// Whether to delete only the directories that were set aside.
        #[serde(default)]
        old: bool,
    },
}

/// A line of the answer to a [`VolumeRequest`]. The last one is `done` or `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// A random name by which a cluster recognizes its own backups in a shared repository. Empty if
    /// fleetd 1.3.0 made the backup.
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupTarget {
    /// The location in restic's syntax; empty if backups go to other machines.
    pub repository: String,
    /// The password of the backup repositories. If it is empty in a request, the cluster keeps its
    /// present password.
    pub key: String,
    /// The environment variables that restic needs to access the repository. Always empty in
    /// responses.
    pub environment: BTreeMap<String, String>,
    /// The certificate of the authority that the location's server uses, in PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// Earlier passwords, which repositories on machines may still use. For internal use: it is
    /// ignored in requests, and absent from responses.
    #[serde(rename = "formerKeys", skip_serializing_if = "Vec::is_empty")]
    pub former_keys: Vec<String>,
}
