//! Addresses that a unit cannot have, because a machine or another unit has them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use unitfile::UnitName;

use crate::{MachineId, Requirements, glob};

/// The machines by their own addresses.
pub type MachineAddresses = BTreeMap<IpAddr, MachineId>;

/// The metadata of the machines, by their IDs.
pub type MachineMetadata = BTreeMap<String, BTreeMap<String, String>>;

/// Why a unit cannot have an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressConflict {
    /// It is the own address of a machine. The unit would take it while that machine is off.
    Machine(IpAddr, MachineId),
    /// Another unit has it, and may run on another machine. One of them would wait forever.
    Unit(IpAddr, UnitName),
}

impl AddressConflict {
    /// The address.
    pub fn ip(&self) -> IpAddr {
        match self {
            AddressConflict::Machine(ip, _) | AddressConflict::Unit(ip, _) => *ip,
        }
    }
}

impl fmt::Display for AddressConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AddressConflict::Machine(ip, machine) => write!(
                f,
                "Address={ip} is the own address of machine {}; choose an unused address",
                machine.short()
            ),
            AddressConflict::Unit(ip, unit) => write!(
                f,
                "{unit} also has Address={ip}; add MachineOf={unit} to share the address on one \
                 machine, or choose an unused address"
            ),
        }
    }
}

/// Returns the conflict if an address belongs to a machine.
pub fn conflict_with_machine(ip: IpAddr, machines: &MachineAddresses) -> Option<AddressConflict> {
    let machine = machines.get(&ip)?;
    Some(AddressConflict::Machine(ip, machine.clone()))
}

/// Returns the first conflict of a unit with one of the `launched` units. `units` has all units that
/// `MachineOf=` may name, including these.
///
/// Two units may have the same address in three cases:
///
/// - They are tied to each other by `MachineOf=` or `MachineID=`.
/// - Their options leave both the same single machine, as `MachineMetadata=idx=1` may.
/// - One of them is a job, which has the address only during its run.
pub fn conflict_with_unit<'a>(
    name: &UnitName,
    launched: impl IntoIterator<Item = &'a UnitName>,
    units: &BTreeMap<&UnitName, &Requirements>,
    machines: &MachineMetadata,
) -> Option<AddressConflict> {
    let lasting_addresses = |name: &UnitName| {
        let requirements = units
            .get(name)
            .filter(|it| !it.is_job && !name.is_template());
        requirements.map_or(&[][..], |requirements| &requirements.addresses)
    };
    let own = lasting_addresses(name);
    // computed only if another unit has one of the addresses
    let mut tied = None;
    for other in launched.into_iter().filter(|other| *other != name) {
        let mut addresses = lasting_addresses(other).iter().map(|address| address.ip());
        let Some(ip) = addresses.find(|ip| own.iter().any(|own| own.ip() == *ip)) else {
            continue;
        };
        let tied = tied.get_or_insert_with(|| tied_units(name, units));
        if !tied.contains(other) && !are_confined_to_same_machine(tied, other, units, machines) {
            return Some(AddressConflict::Unit(ip, other.clone()));
        }
    }
    None
}

/// Whether the `tied` units and `other` accept only the same machine, or both accept none yet.
fn are_confined_to_same_machine(
    tied: &BTreeSet<&UnitName>,
    other: &UnitName,
    units: &BTreeMap<&UnitName, &Requirements>,
    machines: &MachineMetadata,
) -> bool {
    let Some(own) = selected_machines(tied, units, machines) else {
        return false;
    };
    own.len() <= 1 && Some(own) == selected_machines(&tied_units(other, units), units, machines)
}

/// Returns the machines that all `tied` units accept; `None` if no option restricts them. The list
/// is empty if no machine has the required metadata yet, as during an import.
fn selected_machines<'m>(
    tied: &BTreeSet<&UnitName>,
    units: &BTreeMap<&UnitName, &Requirements>,
    machines: &'m MachineMetadata,
) -> Option<Vec<&'m String>> {
    let all = Vec::from_iter(tied.iter().filter_map(|name| units.get(name)));
    let accepts = |id: &str, metadata| {
        all.iter().all(|unit| {
            unit.selector.matches(metadata) && unit.machine_id.iter().all(|it| id.starts_with(it))
        })
    };
    let selected = machines.iter().filter(|(id, it)| accepts(id, it));
    let selected = Vec::from_iter(selected.map(|(id, _)| id));
    let has_selector = all
        .iter()
        .any(|unit| !(unit.selector.metadata.is_empty() && unit.selector.constraints.is_empty()));
    let has_id = all.iter().any(|unit| unit.machine_id.is_some());
    // a `MachineID=` of an unknown machine gives `None`, or two units with different unknown IDs
    // would have equal lists, and seem to share a machine
    (has_selector || (has_id && !selected.is_empty())).then_some(selected)
}

/// The units that `MachineOf=` or `MachineID=` keep on the machine of a unit, also through others.
fn tied_units<'a>(
    name: &'a UnitName,
    units: &BTreeMap<&'a UnitName, &Requirements>,
) -> BTreeSet<&'a UnitName> {
    let follows = |follower: &Requirements, peer: &UnitName| {
        let mut patterns = follower.peers.iter().map(|it| it.pattern());
        patterns.any(|pattern| glob::matches(&pattern, peer.as_str()))
    };
    let (mut tied, mut unvisited) = (BTreeSet::from([name]), vec![name]);
    while let Some((name, unit)) = unvisited.pop().and_then(|name| units.get_key_value(name)) {
        // a global unit is on many machines
        for (&other_name, other) in units.iter().filter(|(_, other)| !other.global) {
            let ids = unit.machine_id.as_ref().zip(other.machine_id.as_ref());
            // `MachineID=` may be a prefix of the ID
            let name_same_machine =
                ids.is_some_and(|(one, other)| one.starts_with(other) || other.starts_with(one));
            let is_tied = follows(unit, other_name) || follows(other, name) || name_same_machine;
            if is_tied && tied.insert(other_name) {
                unvisited.push(other_name);
            }
        }
    }
    tied
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use unitfile::UnitFile;

    use super::*;

    /// Whether `b.service` conflicts with `a.service`. Both have one address, and these further lines.
    fn conflicts(a: &str, b: &str, third: &str) -> bool {
        let address = "Address=10.0.0.53/24";
        let units = [
            ("a.service", format!("{address}\n{a}")),
            ("b.service", format!("{address}\n{b}")),
            ("c.service", third.to_owned()),
        ];
        let units = units.map(|(name, lines)| {
            let name = UnitName::parse(name).unwrap();
            let file = UnitFile::parse(format!("[X-Fleet]\n{lines}\n").as_bytes()).unwrap();
            (Requirements::from_unit_file(&name, &file), name)
        });
        let by_name = units.iter().map(|(unit, name)| (name, unit)).collect();
        let machine = |(id, index): (&str, &str)| {
            let metadata = [("idx", index), ("zone", "a")].map(|(k, v)| (k.into(), v.into()));
            (id.to_owned(), BTreeMap::from(metadata))
        };
        let machines = [("aaaaaaaa0", "1"), ("bbbbbbbb0", "2")].map(machine).into();
        let launched = units.iter().map(|(_, name)| name);
        conflict_with_unit(&units[1].1, launched, &by_name, &machines).is_some()
    }

    #[test]
    fn metadata_may_leave_two_units_the_same_machine() {
        let first = "MachineMetadata=idx=1";
        assert!(!conflicts(first, first, ""));
        assert!(!conflicts(first, "MachineID=aaaaaaaa", ""));
        assert!(!conflicts(first, "MachineOf=c.service", first));
        assert!(!conflicts(
            "MachineMetadata=idx=3",
            "MachineMetadata=idx=3",
            ""
        ));
        assert!(conflicts(first, "MachineMetadata=idx=2", ""));
        assert!(conflicts(first, "", ""));
        assert!(conflicts(
            "MachineMetadata=zone=a",
            "MachineMetadata=zone=a",
            ""
        ));
    }

    #[test]
    fn units_share_an_address_only_if_they_share_a_machine() {
        let of_third = "MachineOf=c.service";
        assert!(conflicts("", "", ""));
        assert!(conflicts("", of_third, ""));
        assert!(conflicts(of_third, of_third, "Global=yes"));
        assert!(conflicts("MachineID=aaaaaaaa", "MachineID=bbbbbbbb", ""));
        assert!(!conflicts("", "MachineOf=a.service", ""));
        assert!(!conflicts("MachineOf=b.*", "", ""));
        assert!(!conflicts(of_third, of_third, ""));
        assert!(!conflicts("", of_third, "MachineOf=a.service"));
        assert!(!conflicts("MachineID=aaaaaaaa", "MachineID=aaaaaaaa0", ""));
        assert!(!conflicts("[Service]\nType=oneshot", "", ""));
    }
}
