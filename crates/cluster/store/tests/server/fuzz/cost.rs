//! What a request takes: processor time and memory of the whole process, which does nothing else.

use std::fs;

/// The processor time that a request may take, in hundredths of a second. A build without
/// optimization on a busy machine stays well below.
const MAX_TICKS: u64 = 200;
/// The memory that a request may take above what was in use, in KiB.
const MAX_KIB: u64 = 192 << 10;

pub(crate) struct Cost {
    ticks: u64,
    kib: u64,
}

impl Cost {
    pub(crate) fn begin() -> Self {
        // resets the peak, see proc(5)
        fs::write("/proc/self/clear_refs", "5").unwrap();
        Self {
            ticks: ticks(),
            kib: memory("VmRSS:"),
        }
    }

    /// Tells what was too much.
    pub(crate) fn end(self) -> Result<(), String> {
        let ticks = ticks() - self.ticks;
        if ticks > MAX_TICKS {
            return Err(format!("{ticks}0 ms of processor time"));
        }
        let kib = memory("VmHWM:").saturating_sub(self.kib);
        if kib > MAX_KIB {
            return Err(format!("{} MiB of memory", kib >> 10));
        }
        Ok(())
    }
}

/// User and system time: fields 14 and 15; the second is a name in parentheses.
fn ticks() -> u64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let (_, fields) = stat.rsplit_once(')').unwrap();
    let fields = fields.split_ascii_whitespace().skip(11).take(2);
    fields.map(|field| field.parse::<u64>().unwrap()).sum()
}

fn memory(name: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.unwrap().trim().strip_suffix("kB").unwrap();
    kib.trim().parse().unwrap()
}
