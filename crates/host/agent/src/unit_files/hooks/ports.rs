//! Chooses the ports of `Port=NAME:auto`, and gives them to the unit in a drop-in.
//!
//! The drop-in is the only record of the choice. A unit keeps its ports until it leaves the machine,
//! or until another program has taken one while the unit was down.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};

use model::UnitSpec;
use model::requirements::{AUTO_PORT_RANGE, AutoPorts, Exposure, port_variable};
use unitfile::{Hash, UnitFile, UnitName};

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, read_stored_text, receipts};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-ports.conf");

/// Begins the line of the drop-in that has the name and the number of a port.
const RECORD: &str = "X-Port=";

pub(super) struct PortsHook;

impl Hook for PortsHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.write_ports(&contents.version.spec)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_ports(unit).map(drop)
    }
}

impl UnitFiles {
    /// Returns the ports that this machine has chosen for a unit.
    pub(crate) fn ports(&self, name: &UnitName) -> AutoPorts {
        self.ports.lock().get(name).cloned().unwrap_or_default()
    }

    /// Whether any program listens on a port of a unit.
    pub(crate) fn has_port_in_use(&self, name: &UnitName) -> bool {
        self.ports(name).into_values().any(is_in_use)
    }

    /// Tells the service of the cluster's network the ports of all units on this machine.
    pub(crate) fn publish_ports(&self, network: network::NetworkFiles) -> io::Result<()> {
        let _lock = self.unit_file_lock.lock();
        let mut all = Exposure::default();
        for name in receipts::names_in(&self.directories.receipts).map_err(io::Error::other)? {
            if !name.is_template()
                && let Ok(text) = read_stored_text(&self.path(&name))
                && let Ok(file) =
                    UnitFile::from_canonical(&text).or_else(|_| UnitFile::parse(text.as_bytes()))
            {
                all.add(Exposure::of(&name, &file, &self.ports(&name)));
            }
        }
        network.ports().write(&all)
    }

    /// Reads the choices of an earlier agent.
    pub(crate) fn load_ports<'a>(&self, units: impl IntoIterator<Item = &'a UnitName>) {
        let read = |name: &UnitName| {
            let path = self.drop_in_path(name, DROP_IN);
            let text = fs::read_to_string(path).ok()?;
            let ports = text.lines().filter_map(|line| {
                let (name, number) = line.strip_prefix(RECORD)?.split_once(':')?;
                Some((name.to_owned(), number.parse().ok()?))
            });
            Some((name.clone(), ports.collect()))
        };
        self.ports.lock().extend(units.into_iter().filter_map(read));
    }

    /// Chooses the ports that a unit lacks. Returns whether its drop-in has changed.
    fn write_ports(&self, spec: &UnitSpec) -> Result<bool, FileError> {
        let (unit, wanted) = (&spec.names.record, &spec.requirements.auto_ports);
        if wanted.is_empty() || unit.is_template() {
            return self.remove_ports(unit);
        }
        let path = self.drop_in_path(unit, DROP_IN);
        let mut all = self.ports.lock();
        let mut ports = all.get(unit).cloned().unwrap_or_default();
        ports.retain(|name, _| wanted.contains(name));
        let mut drop_in = "# written by fleetd because of Port=\n[Service]\n".to_owned();
        for name in wanted {
            let taken = all.values().chain([&ports]).flat_map(AutoPorts::values);
            let taken = Vec::from_iter(taken.copied());
            let number = match ports.get(name) {
                Some(number) => *number,
                None => choose(unit, name, &taken).or_file_error("choose a port for", &path)?,
            };
            ports.insert(name.clone(), number);
            let variable = port_variable(name);
            // writing to a string cannot fail
            let _ = writeln!(
                drop_in,
                "{RECORD}{name}:{number}\nEnvironment={variable}={number}"
            );
        }
        let is_changed = self.write_drop_in(unit, DROP_IN, &drop_in)?;
        all.insert(unit.clone(), ports);
        Ok(is_changed)
    }

    /// Replaces the ports on which a program listens. The unit must be down. Returns whether systemd must
    /// reload its files.
    pub(crate) fn replace_taken_ports(&self, spec: &UnitSpec) -> Result<bool, FileError> {
        let _lock = self.unit_file_lock.lock();
        let unit = &spec.names.record;
        if let Some(ports) = self.ports.lock().get_mut(unit) {
            ports.retain(|name, port| {
                let is_taken = is_in_use(*port);
                if is_taken {
                    tracing::warn!(%unit, name, port, "replacing a port that another program has taken");
                }
                !is_taken
            });
        }
        self.write_ports(spec)
    }

    /// Frees the ports of a unit. Returns whether it had any.
    fn remove_ports(&self, unit: &UnitName) -> Result<bool, FileError> {
        let was_there = self.remove_drop_in(unit, DROP_IN)?;
        self.ports.lock().remove(unit);
        Ok(was_there)
    }
}

/// Returns a free port. The search begins at a hash of the names of the unit and the port. So a
/// port that has become free rarely goes to another unit, which would get the requests of clients
/// that still use it.
fn choose(unit: &UnitName, name: &str, taken: &[u16]) -> io::Result<u16> {
    let hash = Hash::of(&format!("{unit} {name}")).to_string();
    let first = usize::from_str_radix(&hash[..6], 16).unwrap_or_default() % AUTO_PORT_RANGE.len();
    let mut ports = AUTO_PORT_RANGE
        .cycle()
        .skip(first)
        .take(AUTO_PORT_RANGE.len());
    let free = ports.find(|port| !taken.contains(port) && !is_in_use(*port));
    free.ok_or_else(|| {
        io::Error::other(format!(
            "all from {} to {} are in use",
            AUTO_PORT_RANGE.start,
            AUTO_PORT_RANGE.end - 1
        ))
    })
}

/// Whether a port is taken for TCP or UDP, on IPv4 or IPv6. `Port=` names no protocol, and the
/// machine may lack IPv6.
fn is_in_use(port: u16) -> bool {
    let is_refused = |error: io::Error| error.kind() == ErrorKind::AddrInUse;
    let any: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    any.into_iter().any(|ip| {
        TcpListener::bind((ip, port)).is_err_and(is_refused)
            || UdpSocket::bind((ip, port)).is_err_and(is_refused)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_port_is_skipped_if_a_unit_has_it_or_a_program_listens() {
        let unit = UnitName::parse("web@1.service").unwrap();
        let first = choose(&unit, "http", &[]).unwrap();
        assert_ne!(choose(&unit, "http", &[first]).unwrap(), first);
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, first)).unwrap();
        assert_ne!(choose(&unit, "http", &[]).unwrap(), first);
    }
}
