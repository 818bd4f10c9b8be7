//! The load of machines and units, as `GET /fleet/v2/load` returns it.

use std::collections::BTreeMap;
use std::fmt;

use model::resources::format_size;
use serde::{Deserialize, Serialize};

/// A disk is nearly full from this share on, unless it has [`AMPLE_BYTES`] left.
const NEARLY_FULL_PERCENT: u64 = 90;
const AMPLE_BYTES: u64 = 50 << 30;

/// Where the images of replicated volumes are mounted.
const IMAGE_DIRECTORY: &str = "/var/lib/fleet-volumes/";

/// The load of the selected machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Load {
    /// The machines that have answered, by ID.
    pub machines: Vec<MachineLoad>,
    /// Why a machine is missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// The load of a machine, including that of processes that are not the cluster's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachineLoad {
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The number of its processors.
    pub processors: u32,
    /// The size of its memory.
    pub memory_total_bytes: u64,
    /// What it uses now. The memory excludes caches that the kernel can drop.
    pub current: Figures,
    /// What it has used, oldest first. Only on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Sample<Figures>>,
    /// Its local file systems, by mount point.
    pub disks: Vec<Disk>,
    /// The selected units that have processes, by name.
    pub units: Vec<UnitLoad>,
}

/// The load of a unit on one machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitLoad {
    /// The name of the unit.
    pub unit: String,
    /// What it uses now. The memory is that of `systemctl status`.
    pub current: Figures,
    /// Its limit, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_limit: Option<MemoryLimit>,
    /// What it has used on this machine, oldest first. Only on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Sample<Figures>>,
}

/// The lower one of `MemoryMax=` and `MemoryHigh=`, or the limit of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemoryLimit {
    /// The limit.
    pub bytes: u64,
    /// Whether the unit uses at least 90% of the limit. Its page cache counts only while the unit
    /// is under memory pressure.
    pub reached: bool,
}

/// What a machine or a unit uses during a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Figures {
    /// Processor time, in thousandths of one processor.
    pub cpu_millicores: u32,
    /// Memory at the end of the period.
    pub memory_bytes: u64,
    /// How much processes have waited for resources. Absent if the kernel does not measure
    /// pressure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pressure: Option<Pressure>,
}

/// The percentage of time in which at least one process has waited: the kernel's figure `some`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Pressure {
    /// For a processor.
    pub cpu: u8,
    /// For memory.
    pub memory: u8,
    /// For a disk.
    pub io: u8,
}

/// A local file system.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Disk {
    /// The mount point.
    pub path: String,
    /// If the file system holds a replicated volume or its replica, the last part of the volume's
    /// name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// Its space now.
    pub current: Space,
    /// The share of its inodes that are in use; 0 if it has no fixed number of them.
    #[serde(rename = "inodesPercent")]
    pub inodes_percent: u64,
    /// Its space in the past, oldest first. Only on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Sample<Space>>,
}

/// The space of a file system, as `df` counts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Space {
    /// The space that files occupy.
    pub used_bytes: u64,
    /// The space that users other than root can still fill.
    pub free_bytes: u64,
}

/// One minute of a history of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Sample<T> {
    /// The end of the minute, in seconds since the Unix epoch.
    pub time: u64,
    /// The value.
    pub value: T,
}

impl Load {
    /// All units, each with the ID of its machine.
    pub fn units(&self) -> impl Iterator<Item = (&str, &UnitLoad)> {
        self.machines.iter().flat_map(|machine| {
            let id = machine.machine_id.as_str();
            machine.units.iter().map(move |unit| (id, unit))
        })
    }

    /// The disks that are nearly full, each with the ID of its machine.
    pub fn nearly_full_disks(&self) -> impl Iterator<Item = (&str, &Disk)> {
        let disks = self.machines.iter().flat_map(|machine| {
            let id = machine.machine_id.as_str();
            machine.disks.iter().map(move |disk| (id, disk))
        });
        disks.filter(|(_, disk)| disk.is_nearly_full())
    }
}

impl MachineLoad {
    /// The busy share of all processors: `34% of 4`.
    pub fn cpu_text(&self) -> String {
        format!("{}% of {}", self.cpu_percent(), self.processors)
    }

    /// The busy share of all processors.
    pub fn cpu_percent(&self) -> u64 {
        let millicores = u64::from(self.processors) * 1000;
        percent(self.current.cpu_millicores.into(), millicores)
    }

    /// The memory in use: `1.2G of 8G`.
    pub fn memory_text(&self) -> String {
        part_of(self.current.memory_bytes, self.memory_total_bytes)
    }

    /// The share of the memory in use.
    pub fn memory_percent(&self) -> u64 {
        percent(self.current.memory_bytes, self.memory_total_bytes)
    }

    /// The disk that needs attention first.
    pub fn fullest_disk(&self) -> Option<&Disk> {
        let disks = self.disks.iter().rev().filter(|it| it.volume.is_none());
        disks.max_by_key(|it| (it.is_nearly_full(), it.current.used_percent()))
    }
}

impl UnitLoad {
    /// Whether the unit has reached its [limit](MemoryLimit).
    pub fn is_at_memory_limit(&self) -> bool {
        self.memory_limit.is_some_and(|limit| limit.reached)
    }

    /// The share of one processor, as top(1) counts it: `150%`.
    pub fn cpu_text(&self) -> String {
        format!("{}%", self.current.cpu_millicores.saturating_add(5) / 10)
    }

    /// The memory in use, with its limit: `34M` or `34M of 200M`.
    pub fn memory_text(&self) -> String {
        match self.memory_limit {
            Some(limit) => part_of(self.current.memory_bytes, limit.bytes),
            None => format_size(self.current.memory_bytes),
        }
    }
}

impl Pressure {
    /// The longest of the three waits.
    pub fn highest(self) -> u8 {
        self.cpu.max(self.memory).max(self.io)
    }
}

/// `cpu 12%, io 3%`, or `none`.
impl fmt::Display for Pressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waits = [("cpu", self.cpu), ("memory", self.memory), ("io", self.io)];
        let waits = waits.iter().filter(|(_, percent)| *percent > 0);
        let texts = Vec::from_iter(waits.map(|(name, percent)| format!("{name} {percent}%")));
        if texts.is_empty() {
            return f.write_str("none");
        }
        f.write_str(&texts.join(", "))
    }
}

impl Disk {
    /// The value of `volume` for the file system with this mount point.
    pub fn volume_at(path: &str) -> Option<&str> {
        let image = path.strip_prefix(IMAGE_DIRECTORY)?;
        Some(image.rsplit_once('-')?.0)
    }

    /// What people call the disk.
    pub fn title(&self) -> String {
        match &self.volume {
            Some(name) if self.path.starts_with(IMAGE_DIRECTORY) => format!("Replica of {name}"),
            Some(_) => format!("Volume {}", self.path),
            None => format!("Disk {}", self.path),
        }
    }

    /// Whether an operator should make room. Always false for the image of a volume, because a
    /// volume in use reports that itself.
    pub fn is_nearly_full(&self) -> bool {
        let space = self.current;
        let lacks_space =
            space.used_percent() >= NEARLY_FULL_PERCENT && space.free_bytes < AMPLE_BYTES;
        self.volume.is_none() && (lacks_space || self.lacks_inodes())
    }

    /// What is left: `12G of 100G free`, followed by the inodes if few of them remain.
    pub fn room_text(&self) -> String {
        let free = format!("{} free", self.current.free_text());
        if self.lacks_inodes() {
            return format!("{free}, and {}% of its inodes in use", self.inodes_percent);
        }
        free
    }

    fn lacks_inodes(&self) -> bool {
        self.inodes_percent >= NEARLY_FULL_PERCENT
    }
}

impl Space {
    /// The space that users can fill in all.
    pub fn size_bytes(self) -> u64 {
        self.used_bytes.saturating_add(self.free_bytes)
    }

    /// The share in use.
    pub fn used_percent(self) -> u64 {
        percent(self.used_bytes, self.size_bytes())
    }

    /// The free space: `12G of 100G`.
    pub fn free_text(self) -> String {
        part_of(self.free_bytes, self.size_bytes())
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    let percent = part.saturating_mul(100).checked_div(whole);
    percent.unwrap_or(0).min(100)
}

fn part_of(part: u64, whole: u64) -> String {
    format!("{} of {}", format_size(part), format_size(whole))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(path: &str, used_gibibytes: u64, free_gibibytes: u64) -> Disk {
        let current = Space {
            used_bytes: used_gibibytes << 30,
            free_bytes: free_gibibytes << 30,
        };
        Disk {
            path: path.to_owned(),
            current,
            ..Disk::default()
        }
    }

    #[test]
    fn a_disk_with_space_and_few_inodes_is_nearly_full() {
        let disk = Disk {
            inodes_percent: 97,
            ..disk("/", 1, 99)
        };
        assert!(disk.is_nearly_full());
        let text = "99G of 100G free, and 97% of its inodes in use";
        assert_eq!(disk.room_text(), text);
    }

    #[test]
    fn a_large_disk_with_ample_space_is_not_nearly_full() {
        let machine = MachineLoad {
            disks: vec![
                disk("/", 89, 11),
                disk("/archive", 9_900, 100),
                disk("/empty", 0, 0),
                disk("/var", 90, 10),
            ],
            ..MachineLoad::default()
        };
        assert_eq!(machine.fullest_disk().map(|it| &*it.path), Some("/var"));
        let load = Load {
            machines: vec![machine],
            ..Load::default()
        };
        let full = Vec::from_iter(load.nearly_full_disks().map(|(_, it)| &*it.path));
        assert_eq!(full, ["/var"]);
    }
}
