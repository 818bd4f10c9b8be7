//! Reads the memory and processor time of units from their control groups (cgroup v2).
//!
//! systemd has the same figures, but two calls for each of many thousand units would keep PID 1 busy
//! for seconds.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::Bus;

/// Where cgroup v2 is mounted: alone, or beside the hierarchies of v1.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// What the processes of a unit use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceUsage {
    /// The directory of the unit's control group.
    pub group: PathBuf,
    /// The memory, as `systemctl status` shows it. Without the kernel's memory controller, the sum
    /// of the processes' resident memory.
    pub memory_bytes: u64,
    /// The processor time since the unit was started.
    pub cpu_microseconds: u64,
}

/// Returns the group below which a systemd instance runs its units; none without cgroup v2.
pub(crate) fn root(bus: Bus) -> Option<PathBuf> {
    let mut mounts = MOUNTS.iter().map(Path::new);
    let mount = mounts.find(|path| path.join("cgroup.controllers").exists())?;
    if bus == Bus::System {
        return Some(mount.to_owned());
    }
    let uid = nix::unistd::getuid();
    Some(mount.join(format!("user.slice/user-{uid}.slice/user@{uid}.service")))
}

/// Returns the usage of the selected units that have processes, by name.
pub(crate) fn usage(
    root: &Path,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, ResourceUsage> {
    let mut usage = BTreeMap::new();
    let mut groups = children(root);
    while let Some(group) = groups.pop() {
        let name = group.file_name().unwrap_or_default().to_string_lossy();
        // systemd escapes names that could be those of the kernel's files, such as `cpu.service`
        let name = name.strip_prefix('_').unwrap_or(&name);
        // the groups below other units belong to their processes, which may give them any name
        if name.ends_with(".slice") {
            groups.extend(children(&group));
        }
        if is_selected(name) {
            usage.extend(read(&group).map(|it| (name.to_owned(), it)));
        }
    }
    usage
}

/// Returns the groups below a group. Any group may vanish while it is read.
fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group)
        .into_iter()
        .flatten()
        .map_while(io::Result::ok);
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
    directories.map(|entry| entry.path()).collect()
}

fn read(group: &Path) -> Option<ResourceUsage> {
    if number(&group.join("cgroup.events"), "populated ")? == 0 {
        return None;
    }
    let memory = number(&group.join("memory.current"), "");
    Some(ResourceUsage {
        group: group.to_owned(),
        memory_bytes: memory.unwrap_or_else(|| resident_memory(group)),
        cpu_microseconds: number(&group.join("cpu.stat"), "usage_usec ")?,
    })
}

fn resident_memory(group: &Path) -> u64 {
    let of_process = |pid: &str| number(&Path::new("/proc").join(pid).join("status"), "VmRSS:");
    let mut kibibytes = 0;
    let mut groups = vec![group.to_owned()];
    while let Some(group) = groups.pop() {
        let pids = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        kibibytes += pids.lines().filter_map(of_process).sum::<u64>();
        groups.extend(children(&group));
    }
    kibibytes * 1024
}

/// Reads the number in the first line of a file that begins with `key`.
fn number(file: &Path, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(key))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn units_with_processes_are_found_in_slices_only() {
        let root = tempfile::tempdir().unwrap();
        for (group, populated) in [
            ("system-web.slice/web@1.service", 1),
            ("_cpu.service", 1),
            ("idle.socket", 0),
            ("ssh.service", 1),
            ("ssh.service/web@2.service", 1),
        ] {
            let group = root.path().join("system.slice").join(group);
            fs::create_dir_all(&group).unwrap();
            let write = |file, text: &str| fs::write(group.join(file), text).unwrap();
            write("cgroup.events", &format!("populated {populated}\n"));
            write("memory.current", "4096\n");
            write("cpu.stat", "usage_usec 30\nuser_usec 20\n");
        }
        let found = usage(root.path(), |name| name != "ssh.service");
        assert!(found.keys().eq(["cpu.service", "web@1.service"]));
        let expected = ResourceUsage {
            group: root.path().join("system.slice/_cpu.service"),
            memory_bytes: 4096,
            cpu_microseconds: 30,
        };
        assert_eq!(found["cpu.service"], expected);
    }
}
