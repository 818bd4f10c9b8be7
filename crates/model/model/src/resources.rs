//! Memory and CPU: what machines have and what units reserve.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::encoding::is_default;

/// An amount of memory and CPU.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Resources {
    /// Memory in bytes. 0 if the capacity of a machine is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory: u64,
    /// CPU in thousandths of a core. 0 if the capacity of a machine is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpu: u64,
}

impl Resources {
    /// Whether both amounts are 0.
    pub fn is_zero(&self) -> bool {
        *self == Resources::default()
    }

    /// The sum of two amounts.
    #[must_use]
    pub fn plus(self, other: Resources) -> Resources {
        Resources {
            memory: self.memory.saturating_add(other.memory),
            cpu: self.cpu.saturating_add(other.cpu),
        }
    }

    /// What remains after `other` is subtracted; never less than 0.
    #[must_use]
    pub fn minus(self, other: Resources) -> Resources {
        Resources {
            memory: self.memory.saturating_sub(other.memory),
            cpu: self.cpu.saturating_sub(other.cpu),
        }
    }

    /// The share of a machine's capacity in percent: that of memory or CPU, whichever is larger. At
    /// most 100.
    pub fn percent_of(self, capacity: Resources) -> u32 {
        let memory = percent(self.memory, capacity.memory);
        let cpu = percent(self.cpu, capacity.cpu);
        memory.max(cpu)
    }
}

fn percent(part: u64, whole: u64) -> u32 {
    let percent = (u128::from(part) * 100).checked_div(u128::from(whole));
    u32::try_from(percent.unwrap_or(0).min(100)).unwrap_or(100)
}

/// Parses a size in systemd's notation, such as `512M` or `1.5G`, into bytes. None for anything
/// else, including percentages.
pub fn parse_memory(text: &str) -> Option<u64> {
    const SUFFIXES: &str = "BKMGTPE";
    let text = text.trim();
    let (number, power) = match text.char_indices().next_back() {
        Some((at, suffix)) if suffix.is_ascii_alphabetic() => {
            (&text[..at], SUFFIXES.find(suffix.to_ascii_uppercase())?)
        }
        _ => (text, 0),
    };
    let number: f64 = number.trim().parse().ok()?;
    let factor = (1_u64 << (10 * power)) as f64;
    (number >= 0.0 && number.is_finite()).then_some((number * factor) as u64)
}

/// Parses a percentage as in systemd's `CPUQuota=` into thousandths of a core: `200%` is two cores.
pub fn parse_cpu(text: &str) -> Option<u64> {
    let percent: f64 = text.trim().strip_suffix('%')?.trim().parse().ok()?;
    (percent >= 0.0 && percent.is_finite()).then_some((percent * 10.0).round() as u64)
}

/// Formats the amounts that are not 0: `512M of memory and 50% of a CPU`.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let memory = format!("{} of memory", format_size(self.memory));
        let cpu = format!("{}% of a CPU", self.cpu as f64 / 10.0);
        match (self.memory, self.cpu) {
            (0, 0) => f.write_str("nothing"),
            (_, 0) => f.write_str(&memory),
            (0, _) => f.write_str(&cpu),
            (_, _) => write!(f, "{memory} and {cpu}"),
        }
    }
}

/// Formats bytes with at most one decimal: `512M`, `1.5G`.
pub fn format_size(bytes: u64) -> String {
    const SUFFIXES: [&str; 6] = ["", "K", "M", "G", "T", "P"];
    let mut amount = bytes as f64;
    let mut power = 0;
    while amount >= 1024.0 && power + 1 < SUFFIXES.len() {
        amount /= 1024.0;
        power += 1;
    }
    let number = format!("{amount:.1}");
    let number = number.strip_suffix(".0").unwrap_or(&number);
    format!("{number}{}", SUFFIXES[power])
}
