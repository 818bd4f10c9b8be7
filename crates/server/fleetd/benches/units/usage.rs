//! The processor time and memory of each role.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::memory;
use crate::role::Role;

/// The roles whose usage is printed.
const MEASURED_ROLES: [Role; 3] = [Role::Agents, Role::Engine, Role::Store];

/// The processor time of each thread at the last measurement, in hundredths of a second.
pub(crate) struct Usage(BTreeMap<String, u64>);

impl Usage {
    pub(crate) fn now() -> Self {
        Usage(ticks())
    }

    /// Prints the time of a step and the processor time since the last measurement.
    pub(crate) fn print_step(&mut self, step: &str, elapsed: Duration) {
        let now = ticks();
        let used = MEASURED_ROLES.map(|role| {
            let ticks = |all: &BTreeMap<String, u64>| all.get(role.name()).copied().unwrap_or(0);
            let used = ticks(&now).saturating_sub(ticks(&self.0));
            format!("{} {:.2} s", role.name(), used as f64 / 100.0)
        });
        println!(
            "{:>9.2} s  {step}  (processor time: {})",
            elapsed.as_secs_f64(),
            used.join(", ")
        );
        self.0 = now;
    }

    /// Excludes the time up to now from the next measurement.
    pub(crate) fn reset(&mut self) {
        self.0 = ticks();
    }

    /// Prints the memory of each role.
    pub(crate) fn print_memory(&self) {
        let allocated = MEASURED_ROLES
            .map(|role| format!("{} {} MiB", role.name(), memory::allocated(role) >> 20));
        println!("             memory: {}", allocated.join(", "));
    }
}

/// Returns the processor time by thread name, see proc_pid_stat(5).
fn ticks() -> BTreeMap<String, u64> {
    let mut all: BTreeMap<String, u64> = BTreeMap::new();
    for task in std::fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten()
    {
        let Ok(stat) = std::fs::read_to_string(task.path().join("stat")) else {
            continue;
        };
        if let Some((name, ticks)) = name_and_ticks(&stat) {
            *all.entry(name).or_default() += ticks;
        }
    }
    all
}

fn name_and_ticks(stat: &str) -> Option<(String, u64)> {
    let (start, end) = (stat.find('(')?, stat.rfind(')')?);
    let fields: Vec<&str> = stat.get(end + 1..)?.split_whitespace().collect();
    let ticks: Option<u64> = [11, 12]
        .iter()
        .map(|at| fields.get(*at)?.parse::<u64>().ok())
        .sum();
    Some((stat.get(start + 1..end)?.to_owned(), ticks?))
}

/// Returns a value from /proc/self/status in KiB.
pub(crate) fn status(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.trim().split(' ').next()?.parse().ok())
        .unwrap_or(0)
}
