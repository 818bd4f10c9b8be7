//! Measures the load of a machine and its units, and keeps that of the last hours in memory.
//!
//! | file | content |
//! |---|---|
//! | `reading` | the kernel's counters at one moment, and the load between two moments |
//! | `memory_limit` | whether a unit has reached its limit |
//! | `disks` | the local file systems |
//! | `history` | a bounded number of samples |

mod disks;
mod history;
mod memory_limit;
mod reading;

use std::io;
use std::time::{Duration, Instant};

use api_types::v2::{Figures, MachineLoad, Space};
use systemd::Tools;

use history::History;
use reading::Reading;

/// How often to call [`Meter::record`].
pub const RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum time between two readings. It bounds what any number of clients cost.
const MIN_PERIOD: Duration = Duration::from_secs(1);

/// The name of the only series in the history of the machine.
const MACHINE: &str = "";

/// The load of one machine.
#[derive(Default)]
pub struct Meter {
    /// The latest reading, and the load since the one before.
    latest: Option<(Reading, MachineLoad)>,
    /// The reading of the latest sample.
    recorded: Option<Reading>,
    machine: History<Figures>,
    units: History<Figures>,
    disks: History<Space>,
}

impl Meter {
    /// Returns the load since the previous call, or that of the previous call if it was less than a
    /// second ago. Blocks.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub fn measure(
        &mut self,
        tools: &Tools,
        is_selected: impl Fn(&str) -> bool,
    ) -> io::Result<MachineLoad> {
        let read = || Reading::take(tools, &is_selected, Instant::now());
        let earlier = match self.latest.take() {
            Some((reading, load)) if reading.time.elapsed() < MIN_PERIOD => {
                self.latest = Some((reading, load.clone()));
                return Ok(load);
            }
            Some((reading, _)) => reading,
            None => {
                let first = read()?;
                // a share of the processor needs a period
                std::thread::sleep(MIN_PERIOD / 4);
                first
            }
        };
        let reading = read()?;
        let load = reading.load_since(&earlier);
        self.latest = Some((reading, load.clone()));
        Ok(load)
    }

    /// Adds the load between the previous call and the latest [measurement](Self::measure) to the
    /// history. `time` is in seconds since the Unix epoch.
    pub fn record(&mut self, time: u64) {
        let Some((reading, _)) = &self.latest else {
            return;
        };
        let Some(earlier) = self.recorded.replace(reading.clone()) else {
            return;
        };
        let load = reading.load_since(&earlier);
        self.machine.add(time, [(MACHINE, load.current)]);
        let units = load.units.iter().map(|it| (&*it.unit, it.current));
        self.units.add(time, units);
        let disks = load.disks.iter().map(|it| (&*it.path, it.current));
        self.disks.add(time, disks);
    }

    /// Adds the history of the machine and of its disks.
    pub fn add_machine_history(&self, load: &mut MachineLoad) {
        load.history = self.machine.get(MACHINE);
        for disk in &mut load.disks {
            disk.history = self.disks.get(&disk.path);
        }
    }

    /// Adds the history of the `limit` busiest units.
    pub fn add_unit_history(&self, load: &mut MachineLoad, limit: usize) {
        let mut units = Vec::from_iter(&mut load.units);
        units.sort_by_key(|unit| std::cmp::Reverse(unit.current));
        for unit in units.into_iter().take(limit) {
            unit.history = self.units.get(&unit.unit);
        }
    }
}

/// Parses the number in the first line of a text that begins with `key`.
fn number(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key))?;
    value.split_whitespace().next()?.parse().ok()
}
