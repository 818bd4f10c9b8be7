//! Whether a unit has reached its memory limit.

use std::fs;
use std::path::Path;

use api_types::v2::{MemoryLimit, Pressure};

use crate::number;

/// The share of its limit from which a unit has reached it.
const NEAR_PERCENT: u64 = 90;
/// The memory pressure from which the cache of a unit is too small.
const THRASHING_PERCENT: u8 = 10;

/// The memory of a control group that has a limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LimitedMemory {
    limit: u64,
    used: u64,
    /// The part of `used` that the kernel can drop.
    cache: u64,
}

impl LimitedMemory {
    /// Reads the limit of a unit's group, or else that of its container: podman limits a group below.
    pub(crate) fn read(unit: &Path) -> Option<Self> {
        LimitedMemory::of_group(unit).or_else(|| {
            let mut entries = fs::read_dir(unit).ok()?.map_while(Result::ok);
            let container = entries.find(|entry| {
                let name = entry.file_name();
                name.as_encoded_bytes().starts_with(b"libpod-payload-")
            });
            LimitedMemory::of_group(&container?.path())
        })
    }

    fn of_group(group: &Path) -> Option<Self> {
        let read = |file| fs::read_to_string(group.join(file)).ok();
        // a group without a limit has the word "max"
        let limits = ["memory.max", "memory.high"].map(|file| number(&read(file)?, ""));
        let limit = limits.into_iter().flatten().min()?;
        let stat = read("memory.stat")?;
        Some(LimitedMemory {
            limit,
            used: number(&read("memory.current")?, "")?,
            cache: number(&stat, "active_file ")? + number(&stat, "inactive_file ")?,
        })
    }

    /// Decides whether the unit has reached its limit. The page cache counts only under memory
    /// pressure: the cache of any unit that reads files grows up to the limit, which is harmless
    /// until the unit waits for pages that the kernel has dropped.
    pub(crate) fn judge(self, pressure: Option<Pressure>) -> MemoryLimit {
        let is_thrashing = pressure.is_some_and(|it| it.memory >= THRASHING_PERCENT);
        let spare = if is_thrashing { 0 } else { self.cache };
        MemoryLimit {
            bytes: self.limit,
            reached: self.used.saturating_sub(spare) >= self.limit / 100 * NEAR_PERCENT,
        }
    }
}
