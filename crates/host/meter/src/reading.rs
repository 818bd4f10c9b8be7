//! The kernel's counters at one moment, and the load between two moments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use api_types::v2::{Disk, Figures, MachineLoad, Pressure, UnitLoad};
use systemd::Tools;

use crate::memory_limit::LimitedMemory;
use crate::{disks, number};

/// The unit of `/proc/stat`.
const TICK_MICROSECONDS: u64 = 10_000;

/// The counters of a machine and its units.
#[derive(Clone)]
pub(crate) struct Reading {
    pub(crate) time: Instant,
    processors: u32,
    memory_total_bytes: u64,
    machine: Counters,
    disks: Vec<Disk>,
    units: BTreeMap<String, (Counters, Option<LimitedMemory>)>,
}

/// What a machine has used since its boot, or a unit since its start.
#[derive(Clone, Copy, Default)]
struct Counters {
    cpu_microseconds: u64,
    memory_bytes: u64,
    /// The microseconds of waiting for a processor, for memory and for disks.
    waits: Option<[u64; 3]>,
}

impl Reading {
    /// Reads the machine and the selected units. Without cgroup v2, it finds no units.
    pub(crate) fn take(
        tools: &Tools,
        is_selected: impl Fn(&str) -> bool,
        time: Instant,
    ) -> io::Result<Self> {
        let proc = tools.root().join("proc");
        let stat = fs::read_to_string(proc.join("stat"))?;
        let meminfo = fs::read_to_string(proc.join("meminfo"))?;
        let memory = |key| number(&meminfo, key).unwrap_or(0) * 1024;
        let units = tools.usage(is_selected).unwrap_or_default().into_iter();
        let units = units.map(|(name, usage)| {
            let counters = Counters {
                cpu_microseconds: usage.cpu_microseconds,
                memory_bytes: usage.memory_bytes,
                waits: waits(|resource| usage.group.join(format!("{resource}.pressure"))),
            };
            (name, (counters, LimitedMemory::read(&usage.group)))
        });
        // the first of these lines is the sum of the others
        let processors = stat.lines().filter(|line| line.starts_with("cpu")).skip(1);
        Ok(Reading {
            time,
            processors: processors.count() as u32,
            memory_total_bytes: memory("MemTotal:"),
            machine: Counters {
                cpu_microseconds: busy_ticks(&stat) * TICK_MICROSECONDS,
                memory_bytes: memory("MemTotal:").saturating_sub(memory("MemAvailable:")),
                waits: waits(|resource| proc.join("pressure").join(resource)),
            },
            disks: disks::read(tools.root()),
            units: units.collect(),
        })
    }

    /// Returns the load since an earlier reading.
    pub(crate) fn load_since(&self, earlier: &Reading) -> MachineLoad {
        let period = self.time.saturating_duration_since(earlier.time);
        let units = self.units.iter().map(|(name, (counters, limited))| {
            // the counters of a unit that has started meanwhile began at 0
            let before = earlier.units.get(name).map(|(before, _)| *before);
            let before = before.filter(|it| it.cpu_microseconds <= counters.cpu_microseconds);
            let current = counters.since(before.unwrap_or_default(), period, self.processors);
            UnitLoad {
                unit: name.clone(),
                current,
                memory_limit: limited.map(|it| it.judge(current.pressure)),
                history: Vec::new(),
            }
        });
        MachineLoad {
            processors: self.processors,
            memory_total_bytes: self.memory_total_bytes,
            current: self.machine.since(earlier.machine, period, self.processors),
            disks: self.disks.clone(),
            units: units.collect(),
            ..MachineLoad::default()
        }
    }
}

impl Counters {
    fn since(self, before: Counters, period: Duration, processors: u32) -> Figures {
        let share = |now: u64, before: u64| {
            Duration::from_micros(now.saturating_sub(before)).div_duration_f64(period)
        };
        let cpu = share(self.cpu_microseconds, before.cpu_microseconds).min(processors.into());
        let pressure = self.waits.map(|now| {
            let before = before.waits.unwrap_or_default();
            let percent = |it: usize| (share(now[it], before[it]).min(1.0) * 100.0).round() as u8;
            Pressure {
                cpu: percent(0),
                memory: percent(1),
                io: percent(2),
            }
        });
        Figures {
            cpu_millicores: (cpu * 1000.0).round() as u32,
            memory_bytes: self.memory_bytes,
            pressure,
        }
    }
}

/// The time in which processors were not idle, or were taken by a hypervisor (proc_stat(5)).
fn busy_ticks(stat: &str) -> u64 {
    let columns = stat.split_whitespace().skip(1).take(8);
    let ticks = Vec::from_iter(columns.map_while(|it| it.parse::<u64>().ok()));
    match ticks[..] {
        [user, nice, system, _idle, _iowait, irq, softirq, steal] => {
            user + nice + system + irq + softirq + steal
        }
        _ => 0,
    }
}

/// Reads the pressure files of the three resources.
fn waits(file_of: impl Fn(&str) -> PathBuf) -> Option<[u64; 3]> {
    let read = |resource| total_wait(&file_of(resource));
    Some([read("cpu")?, read("memory")?, read("io")?])
}

/// Reads the line `some avg10=0.00 avg60=0.00 avg300=0.00 total=812`.
fn total_wait(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    number(text.split_once("total=")?.1, "")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tempfile::TempDir;

    use super::*;

    /// The files of a kernel, read once in ten seconds.
    struct Kernel {
        root: TempDir,
        time: Instant,
    }

    impl Kernel {
        fn boot() -> Self {
            let kernel = Kernel {
                root: tempfile::tempdir().unwrap(),
                time: Instant::now(),
            };
            kernel.write("proc/stat", "cpu  10 0 0 90 0 0 0 0 0 0\ncpu0 5\ncpu1 5\n");
            kernel.write("proc/meminfo", "MemTotal: 4096 kB\nMemAvailable: 1024 kB\n");
            kernel
        }

        fn write(&self, path: &str, text: &str) {
            let path = self.root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        fn run(&self, unit: &str, cpu_seconds: u64, memory_wait_seconds: u64) {
            let write = |file, text: &str| self.write(&format!("cgroup/{unit}/{file}"), text);
            let pressure =
                |seconds| format!("some avg10=1.00 total={seconds}000000\nfull total=7\n");
            write("cgroup.events", "populated 1\n");
            write("cpu.stat", &format!("usage_usec {cpu_seconds}000000\n"));
            write("memory.current", "1000\n");
            write("memory.max", "max\n");
            write("cpu.pressure", &pressure(0));
            write("memory.pressure", &pressure(memory_wait_seconds));
            write("io.pressure", &pressure(0));
        }

        fn limit(&self, group: &str, file: &str, limit: u64, cache: u64) {
            let write = |file, text: &str| self.write(&format!("cgroup/{group}/{file}"), text);
            write(file, &format!("{limit}\n"));
            write("memory.current", "1000\n");
            let stat = format!("anon 1\ninactive_file {cache}\nactive_file {cache}\n");
            write("memory.stat", &stat);
        }

        fn read(&mut self) -> Reading {
            self.time += Duration::from_secs(10);
            let tools = Tools::in_directory(self.root.path());
            Reading::take(&tools, |name| name.ends_with(".service"), self.time).unwrap()
        }
    }

    #[test]
    fn waiting_for_a_disk_and_caches_are_no_load_of_a_machine() {
        let mut kernel = Kernel::boot();
        let earlier = kernel.read();
        let stat = "cpu  310 50 100 590 1000 20 20 10 300 0\ncpu0 5\ncpu1 5\nctxt 7\n";
        kernel.write("proc/stat", stat);
        let load = kernel.read().load_since(&earlier);
        assert_eq!(load.cpu_text(), "25% of 2");
        assert_eq!(load.memory_text(), "3M of 4M");
        assert_eq!(load.current.pressure, None);
    }

    #[test]
    fn units_that_have_started_meanwhile_count_from_their_start() {
        let mut kernel = Kernel::boot();
        kernel.run("old.service", 100, 50);
        kernel.run("restarted.service", 100, 50);
        let earlier = kernel.read();
        kernel.run("new.service", 1, 0);
        kernel.run("old.service", 115, 52);
        kernel.run("restarted.service", 3, 1);
        let units = kernel.read().load_since(&earlier).units;
        let text = |it: &UnitLoad| format!("{} {}", it.cpu_text(), it.current.pressure.unwrap());
        assert_eq!(
            Vec::from_iter(units.iter().map(text)),
            ["10% none", "150% memory 20%", "30% memory 10%"]
        );
    }

    #[test]
    fn a_cache_reaches_the_limit_only_while_the_unit_waits_for_memory() {
        let mut kernel = Kernel::boot();
        let earlier = kernel.read();
        for unit in ["cache", "container", "full", "high", "roomy", "unlimited"] {
            kernel.run(&format!("{unit}.service"), 0, 0);
        }
        kernel.run("thrashing.service", 0, 3);
        kernel.limit("cache.service", "memory.max", 1000, 60);
        kernel.limit("container.service/libpod-payload-1", "memory.max", 1000, 0);
        kernel.limit("full.service", "memory.max", 1000, 40);
        kernel.limit("high.service", "memory.max", 5000, 0);
        kernel.limit("high.service", "memory.high", 900, 0);
        kernel.limit("roomy.service", "memory.max", 1200, 0);
        kernel.limit("thrashing.service", "memory.max", 1000, 400);
        let units = kernel.read().load_since(&earlier).units;
        let reached = units.iter().filter(|it| it.is_at_memory_limit());
        assert_eq!(
            Vec::from_iter(reached.map(|it| it.unit.trim_end_matches(".service"))),
            ["container", "full", "high", "thrashing"]
        );
    }
}
