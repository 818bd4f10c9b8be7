//! Processor time and memory of processes, from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use integration::{Cluster, Machine};

/// The process names that are listed separately.
const PROGRAMS: [&str; 5] = [
    "systemd",
    "systemd-journald",
    "dbus-daemon",
    "fleetd",
    "etcd",
];

/// The processes that fleetd runs as services for the network and the front.
pub(crate) const SERVICES: [&str; 5] = [
    "fleet-network",
    "fleet-front",
    "fleet-names",
    "caddy",
    "wireguard-go",
];

/// The processor time that each program has used so far, summed over all machines.
#[derive(Debug, Clone, Default)]
pub(crate) struct CpuTimes(BTreeMap<&'static str, Duration>);

impl CpuTimes {
    /// Reads the processor times of a cluster.
    pub(crate) fn read(cluster: &Cluster) -> CpuTimes {
        let total = |program: &'static str| -> Duration {
            let machines = cluster.lab.machines().iter();
            machines.map(|machine| program_time(machine, program)).sum()
        };
        CpuTimes(
            PROGRAMS
                .into_iter()
                .map(|program| (program, total(program)))
                .collect(),
        )
    }

    /// Describes the processor time used since `earlier` in one line.
    pub(crate) fn since(&self, earlier: &CpuTimes) -> String {
        let mut descriptions = Vec::new();
        for (program, time) in &self.0 {
            let earlier_time = earlier.0.get(program).copied().unwrap_or_default();
            let used = time.saturating_sub(earlier_time);
            if !used.is_zero() {
                descriptions.push(format!("{program} {:.2} s", used.as_secs_f64()));
            }
        }
        descriptions.join(", ")
    }
}

/// The processor time of the running processes of a program.
pub(crate) fn program_time(machine: &Machine, program: &str) -> Duration {
    let processes = machine.processes(program);
    processes
        .iter()
        .filter_map(|process| cpu_time(process.pid))
        .sum()
}

/// User and system time of a process: fields 14 and 15 of `/proc/PID/stat`, in ticks of 10 ms.
pub(crate) fn cpu_time(pid: i32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let after_name = stat.rsplit_once(')')?.1;
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let ticks = fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
    Some(Duration::from_millis(ticks * 10))
}

/// Resident memory of a process in KiB.
pub(crate) fn resident_memory(pid: i32) -> Option<u64> {
    memory(pid, "VmRSS:")
}

/// The part of the resident memory that is not the code of programs, in KiB.
pub(crate) fn own_memory(pid: i32) -> Option<u64> {
    memory(pid, "RssAnon:")
}

/// The highest resident memory that a process has had so far in KiB.
pub(crate) fn peak_memory(pid: i32) -> Option<u64> {
    memory(pid, "VmHWM:")
}

fn memory(pid: i32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(field))?;
    line.split_ascii_whitespace().nth(1)?.parse().ok()
}
