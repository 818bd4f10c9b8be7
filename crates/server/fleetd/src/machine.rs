//! The facts of this machine that it registers: ID, boot ID, address, capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZero;
use std::path::{Path, PathBuf};

use address::{AddressFiles, Interfaces};
use anyhow::{Context, ensure};
use model::{Machine, MachineId, Resources};

use crate::hardware::hardware_id;

/// The version of fleetd.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Maximum number of own addresses in the registration.
const MAX_ADDRESSES: usize = 64;

/// The files with the facts of a machine. Tests use their own.
#[derive(Debug, Clone)]
pub struct MachineFacts {
    /// The machine ID, see machine-id(5).
    pub machine_id: PathBuf,
    /// The machine's name, see hostname(5).
    pub hostname: PathBuf,
    /// The kernel's boot ID.
    pub boot_id: PathBuf,
    /// The status of the first process, see proc_pid_stat(5).
    pub init_stat: PathBuf,
    /// The IPv4 routing table.
    pub routes: PathBuf,
    /// The memory statistics, see proc_meminfo(5).
    pub meminfo: PathBuf,
    /// Tell which addresses of the machine belong to units.
    pub unit_addresses: AddressFiles,
}

impl Default for MachineFacts {
    fn default() -> Self {
        MachineFacts {
            machine_id: "/etc/machine-id".into(),
            hostname: "/proc/sys/kernel/hostname".into(),
            boot_id: "/proc/sys/kernel/random/boot_id".into(),
            init_stat: "/proc/1/stat".into(),
            routes: "/proc/net/route".into(),
            meminfo: "/proc/meminfo".into(),
            unit_addresses: AddressFiles::default(),
        }
    }
}

impl MachineFacts {
    /// Returns the machine as it will be registered. `public_ip` overrides the detected address.
    ///
    /// # Errors
    /// The machine ID or the boot ID cannot be read.
    pub fn describe(
        &self,
        public_ip: &str,
        metadata: BTreeMap<String, String>,
    ) -> anyhow::Result<Machine> {
        let interfaces = Interfaces::read(&self.unit_addresses).unwrap_or_default();
        let address = match public_ip {
            "" => self.detect_address(&interfaces).unwrap_or_default(),
            configured => configured.to_owned(),
        };
        let mut machine = Machine {
            address,
            hostname: read(&self.hostname).unwrap_or_default(),
            metadata,
            version: VERSION.into(),
            architecture: std::env::consts::ARCH.into(),
            boot_id: self.boot_id()?,
            hardware_id: hardware_id(),
            capacity: self.capacity(),
            ..Machine::new(self.machine_id()?)
        };
        set_networks(&mut machine, &interfaces);
        Ok(machine)
    }

    /// Returns an ID that changes with every boot. Containers share their kernel's boot ID, so that
    /// the start time of the first process is a part of it.
    fn boot_id(&self) -> anyhow::Result<String> {
        let kernel_boot_id = read(&self.boot_id)?;
        let init_stat = read(&self.init_stat).ok();
        Ok(match init_stat.as_deref().and_then(start_time) {
            Some(start_time) => format!("{kernel_boot_id}/{start_time}"),
            None => kernel_boot_id,
        })
    }

    /// Returns the memory and the processors for units; 0 if unknown.
    fn capacity(&self) -> Resources {
        let meminfo = read(&self.meminfo).ok();
        let processors = std::thread::available_parallelism().map_or(0, NonZero::get);
        Resources {
            memory: meminfo.as_deref().and_then(total_memory).unwrap_or(0),
            cpu: processors as u64 * 1000,
        }
    }

    /// Reads the machine ID.
    ///
    /// # Errors
    /// It is missing, empty or malformed.
    pub fn machine_id(&self) -> anyhow::Result<MachineId> {
        let path = self.machine_id.clone();
        let id = read(&path)?;
        ensure!(
            !id.is_empty(),
            "{} is empty: run systemd-machine-id-setup",
            path.display()
        );
        MachineId::parse(&id).with_context(|| format!("reading {}", path.display()))
    }

    /// Returns the machine's first own global unicast IPv4 address on the interface with the default
    /// route.
    fn detect_address(&self, interfaces: &Interfaces) -> Option<String> {
        let routes = read(&self.routes).ok()?;
        let mut addresses = interfaces.own_addresses_on(default_interface(&routes)?);
        let address = addresses.find(|ip| matches!(ip, IpAddr::V4(ip) if is_global_unicast(ip)))?;
        Some(address.to_string())
    }
}

/// Returns the major versions of PostgreSQL that have a server, and not only clients.
pub(crate) fn postgres_versions() -> BTreeSet<u16> {
    let directories = os::file::entries("/usr/lib/postgresql");
    let servers = directories.filter(|it| it.path().join("bin/postgres").exists());
    servers
        .filter_map(|it| it.file_name().to_str()?.parse().ok())
        .collect()
}

/// Sets what a machine registers about its interfaces.
pub(crate) fn set_networks(machine: &mut Machine, interfaces: &Interfaces) {
    machine.networks = Some(interfaces.connected_networks());
    machine.disconnected_networks = interfaces.disconnected_networks();
    machine.tunnels = interfaces.tunnels();
    let addresses = interfaces.own_addresses().into_iter();
    machine.own_addresses = addresses.take(MAX_ADDRESSES).collect();
}

/// Returns the start time of a process, the 22nd field of its status. The second field is a name in
/// parentheses, which may contain spaces and parentheses.
fn start_time(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    // `fields` begins with the third field
    fields.split_ascii_whitespace().nth(22 - 3)?.parse().ok()
}

fn read(path: &Path) -> anyhow::Result<String> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(text.trim().to_owned())
}

/// Returns the interface of the first default route. The columns are interface, destination, …,
/// mask.
fn default_interface(routes: &str) -> Option<&str> {
    let rows = routes
        .lines()
        .skip(1)
        .map(|row| row.split_whitespace().collect::<Vec<_>>());
    let (destination_column, mask_column) = (1, 7);
    let any = "00000000";
    rows.filter(|row| {
        row.get(destination_column) == Some(&any) && row.get(mask_column) == Some(&any)
    })
    .find_map(|row| row.first().copied())
}

/// Returns the total memory in bytes.
fn total_memory(meminfo: &str) -> Option<u64> {
    let line = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// Classifies addresses like Go, and so fleet 1.0: private ones are global, link-local ones are
/// not.
fn is_global_unicast(address: &Ipv4Addr) -> bool {
    !(address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || address.is_link_local()
        || address.is_broadcast())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
eth1\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0
eth2\t00000000\t0100000A\t0003\t0\t0\t200\t00000000\t0\t0\t0
";

    fn facts(machine_id: &str) -> (tempfile::TempDir, MachineFacts) {
        let dir = tempfile::tempdir().unwrap();
        let facts = MachineFacts {
            machine_id: dir.path().join("machine-id"),
            hostname: dir.path().join("hostname"),
            boot_id: dir.path().join("boot-id"),
            init_stat: dir.path().join("stat"),
            routes: dir.path().join("route"),
            meminfo: dir.path().join("meminfo"),
            unit_addresses: AddressFiles::new(dir.path().join("addresses")),
        };
        std::fs::write(&facts.machine_id, machine_id).unwrap();
        std::fs::write(&facts.boot_id, "b0\n").unwrap();
        std::fs::write(&facts.hostname, "web-3\n").unwrap();
        std::fs::write(&facts.meminfo, "MemTotal:        2048 kB\nMemFree: 1 kB\n").unwrap();
        (dir, facts)
    }

    #[test]
    fn interface_is_that_of_the_first_default_route() {
        assert_eq!(default_interface(ROUTES), Some("eth1"));
        assert_eq!(default_interface("Iface\tDestination\n"), None);
    }

    #[test]
    fn private_addresses_are_global_and_link_local_ones_are_not() {
        let is_global = |text: &str| is_global_unicast(&text.parse().unwrap());
        assert!(is_global("10.0.0.7") && is_global("192.0.2.1"));
        assert!(!is_global("169.254.1.1") && !is_global("127.0.0.1") && !is_global("224.0.0.1"));
    }

    #[test]
    fn machine_is_described_by_its_files_and_the_configuration() {
        let (_dir, facts) = facts("7797fd21236bf3d877cbab4575900b3c\n");
        let metadata = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        let machine = facts.describe("203.0.113.9", metadata.clone()).unwrap();
        assert_eq!(machine.id.as_str(), "7797fd21236bf3d877cbab4575900b3c");
        assert_eq!(
            (machine.address.as_str(), machine.boot_id.as_str()),
            ("203.0.113.9", "b0")
        );
        assert_eq!(machine.hostname, "web-3");
        assert_eq!(machine.metadata, metadata);
        assert_eq!(machine.capacity.memory, 2 << 20);
        assert!(machine.capacity.cpu >= 1000);
    }

    #[test]
    fn containers_on_one_kernel_have_their_own_boot_ids() {
        let (_dir, facts) = facts("m1");
        let boot_id = || facts.describe("", BTreeMap::new()).unwrap().boot_id;
        let init_stat = |start_time: u64| {
            format!("1 (a) b) S 0 1 1 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 {start_time} 9 9\n")
        };
        std::fs::write(&facts.init_stat, init_stat(5)).unwrap();
        assert_eq!(boot_id(), "b0/5");
        std::fs::write(&facts.init_stat, init_stat(7007)).unwrap();
        assert_eq!(boot_id(), "b0/7007");
        std::fs::write(&facts.init_stat, "?").unwrap();
        assert_eq!(boot_id(), "b0");
    }

    #[test]
    fn address_is_empty_without_a_routing_table() {
        let (_dir, facts) = facts("m1");
        assert_eq!(facts.describe("", BTreeMap::new()).unwrap().address, "");
    }

    #[test]
    fn error_for_an_empty_machine_id_has_the_remedy() {
        let (_dir, facts) = facts("\n");
        let error = facts.describe("", BTreeMap::new()).unwrap_err();
        assert!(
            error
                .to_string()
                .ends_with("is empty: run systemd-machine-id-setup"),
            "{error}"
        );
    }
}
