//! Reads the memory and processor time of units from their control groups (cgroup v2), and lists their
//! processes. A unit has its own group, and those of its [containers](crate::ContainerUnits).
//!
//! systemd has the same figures, but two calls for each of many thousand units would keep PID 1 busy
//! for seconds.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use model::container::Container;
use nix::unistd::Pid;

use crate::containers::container_of_group;
use crate::{Bus, ContainerUnits};

/// Where cgroup v2 is mounted: alone, or beside the hierarchies of v1.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// Where systemd keeps track of processes without cgroup v2.
const LEGACY_MOUNT: &str = "/sys/fs/cgroup/systemd";

/// What the processes of a unit use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceUsage {
    /// The directory of the unit's control group; of several, the one with the most memory.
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
    Some(below(mount, bus))
}

fn below(mount: &Path, bus: Bus) -> PathBuf {
    let uid = nix::unistd::getuid();
    match bus {
        Bus::System => mount.to_owned(),
        Bus::User => mount.join(format!("user.slice/user-{uid}.slice/user@{uid}.service")),
    }
}

/// Returns the processes of the selected units by name, without asking systemd.
pub fn processes_of(bus: Bus, is_selected: impl Fn(&str) -> bool) -> BTreeMap<String, Vec<Pid>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let containers = ContainerUnits::of(&is_selected);
    for (name, group) in of_units(&root_of_processes(bus), &containers, is_selected) {
        found.entry(name).or_default().extend(processes(&group));
    }
    found
}

fn root_of_processes(bus: Bus) -> PathBuf {
    root(bus).unwrap_or_else(|| below(LEGACY_MOUNT.as_ref(), bus))
}

/// Returns the containers of a unit that have processes, with those processes.
pub fn running_containers(unit: &str) -> BTreeMap<Container, Vec<Pid>> {
    ContainerUnits::of(|name| name == unit).running()
}

impl ContainerUnits {
    /// Returns the containers that have processes, with those processes.
    pub fn running(&self) -> BTreeMap<Container, Vec<Pid>> {
        if self.is_empty() {
            return BTreeMap::new();
        }
        let groups = of_units(&root_of_processes(Bus::System), self, |_| false);
        let found = groups.iter().filter_map(|(_, group)| {
            Some((
                container_of_group(group.file_name()?.to_str()?)?,
                processes(group),
            ))
        });
        found
            .filter(|(_, processes)| !processes.is_empty())
            .collect()
    }
}

/// Returns the control groups of the selected units with their names; none without cgroup v2.
pub fn groups_of(bus: Bus, is_selected: impl Fn(&str) -> bool) -> Vec<(String, PathBuf)> {
    let containers = ContainerUnits::of(&is_selected);
    root(bus).map_or_else(Vec::new, |root| of_units(&root, &containers, is_selected))
}

/// Returns the usage of the selected units that have processes, by name.
pub(crate) fn usage(
    root: &Path,
    containers: &ContainerUnits,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, ResourceUsage> {
    let groups = of_units(root, containers, is_selected).into_iter();
    let mut parts = Vec::from_iter(groups.filter_map(|(name, it)| Some((name, read(&it)?))));
    // add the largest group last, so that the sum keeps its path
    parts.sort_by_key(|(_, usage)| usage.memory_bytes);
    let mut sums = BTreeMap::<_, ResourceUsage>::new();
    for (name, mut usage) in parts {
        if let Some(smaller) = sums.get(&name) {
            usage.memory_bytes += smaller.memory_bytes;
            usage.cpu_microseconds += smaller.cpu_microseconds;
        }
        sums.insert(name, usage);
    }
    sums
}

/// Returns the groups of the selected units and of `containers`, each with the name of its unit.
fn of_units(
    root: &Path,
    containers: &ContainerUnits,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<(String, PathBuf)> {
    let mut found = Vec::new();
    let mut groups = children(root);
    while let Some(group) = groups.pop() {
        let name = group.file_name().unwrap_or_default().to_string_lossy();
        // systemd escapes names that could be those of the kernel's files, such as `cpu.service`
        let name = name.strip_prefix('_').unwrap_or(&name);
        // Look for units only in slices. The processes of any other unit can create groups below
        // their own, and name them like a unit.
        if name.ends_with(".slice") {
            groups.extend(children(&group));
        } else if !containers.is_empty() && is_engine_parent(name) {
            found.extend(of_containers(&group, containers));
        }
        if let Some((_, unit)) = containers.find_group(name) {
            found.push((unit.to_owned(), group));
        } else if is_selected(name) {
            found.push((name.to_owned(), group));
        }
    }
    found
}

/// Whether a group is neither a unit nor a container. Without systemd's driver, an engine has its
/// containers in such a group, by default `docker` or `libpod_parent`. The name of a unit has a
/// dot, and that of a container has an ID of 64 digits.
fn is_engine_parent(name: &str) -> bool {
    !name.contains('.') && name.len() < 64
}

/// Returns the groups of `containers` below a parent of an engine.
fn of_containers(parent: &Path, containers: &ContainerUnits) -> Vec<(String, PathBuf)> {
    let mut found = Vec::new();
    for group in children(parent) {
        let name = group.file_name().unwrap_or_default().to_string_lossy();
        if let Some((_, unit)) = containers.find_group(&name) {
            found.push((unit.to_owned(), group));
        } else if is_engine_parent(&name) {
            found.extend(of_containers(&group, containers));
        }
    }
    found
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
    let of_process = |pid| number(format!("/proc/{pid}/status").as_ref(), "VmRSS:");
    processes(group)
        .into_iter()
        .filter_map(of_process)
        .sum::<u64>()
        * 1024
}

/// Returns the processes in a group and below it. Those of other namespaces appear as 0, and are left out.
fn processes(group: &Path) -> Vec<Pid> {
    let (mut found, mut groups) = (Vec::new(), vec![group.to_owned()]);
    while let Some(group) = groups.pop() {
        let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        let pids = text.lines().filter_map(|it| it.parse().ok());
        found.extend(pids.filter(|it| *it > 0).map(Pid::from_raw));
        groups.extend(children(&group));
    }
    found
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
        let id = "d".repeat(64);
        let container = root.path().join("var/lib/docker/containers").join(&id);
        let owners = root.path().join("run/fleet/container-owners/web@1.service");
        for directory in [&container, &owners] {
            fs::create_dir_all(directory).unwrap();
        }
        let settings = r#"{"Config": {"Env": ["FLEET_CONTAINER_OWNER=web@1.service/service/1"]}}"#;
        fs::write(container.join("config.v2.json"), settings).unwrap();
        for (group, populated) in [
            (format!("docker-{id}.scope").as_str(), 1),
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
        let containers = ContainerUnits::below(root.path(), |_| true);
        let found = usage(root.path(), &containers, |name| name != "ssh.service");
        assert_eq!(found["web@1.service"].memory_bytes, 8192);
        assert!(found.keys().eq(["cpu.service", "web@1.service"]));
        let expected = ResourceUsage {
            group: root.path().join("system.slice/_cpu.service"),
            memory_bytes: 4096,
            cpu_microseconds: 30,
        };
        assert_eq!(found["cpu.service"], expected);
    }
}
