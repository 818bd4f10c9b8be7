//! Reads which units a unit is tied to, and which units stop together with it.
//!
//! If tied units are updated at the same time and one fails, all of them are rolled back.

use unitfile::{UnitFile, UnitName, UnitType};

use super::Peer;
use super::options::{LEGACY_MACHINE_OF, MACHINE_OF};
use super::section::Section;
use crate::kind::Kind;

/// The prefix of a pattern in `MachineOf=` that requires all matching units.
const ALL_PREFIX: &str = "all:";

/// The options of `[Unit]` with which a unit stops or starts together with another one.
const DEPENDENCIES: [&str; 4] = ["Requires", "Requisite", "BindsTo", "PartOf"];

/// Returns the units to which a unit with this file is tied: it stops or starts with them, or runs on
/// the same machine because of `MachineOf=`.
pub fn ties(unit: &UnitName, file: &UnitFile) -> Vec<Peer> {
    let section = Section {
        file,
        unit: Some(unit),
    };
    let dependencies = stop_dependencies(unit, file).into_iter();
    let dependencies = dependencies.map(|name| Peer { name, all: false });
    dependencies.chain(peers(&section)).collect()
}

pub(super) fn peers(section: &Section<'_>) -> Vec<Peer> {
    let items = section.items(&[LEGACY_MACHINE_OF, MACHINE_OF]);
    let peer = |item: String| match item.strip_prefix(ALL_PREFIX) {
        Some(name) => Peer {
            name: name.to_owned(),
            all: true,
        },
        None => Peer {
            name: item,
            all: false,
        },
    };
    items.into_iter().map(peer).collect()
}

/// Returns the names of the units whose stop stops a unit with this file. They need not exist.
pub fn stop_dependencies(unit: &UnitName, file: &UnitFile) -> Vec<String> {
    let section = Section {
        file,
        unit: Some(unit),
    };
    let words = |option| {
        let words = file.values("Unit", option).flat_map(str::split_whitespace);
        words.map(|word| section.expand(word))
    };
    let mounts = words("RequiresMountsFor").flat_map(|path| mounts_for(&path));
    DEPENDENCIES
        .into_iter()
        .flat_map(words)
        .chain(mounts)
        .collect()
}

pub(super) fn stops_with(section: &Section<'_>) -> Vec<UnitName> {
    let names = section
        .unit
        .iter()
        .flat_map(|unit| stop_dependencies(unit, section.file));
    names
        .flat_map(|name| UnitName::parse(&name))
        .chain(named_units(section, "StopPropagatedFrom"))
        .collect()
}

/// Returns the units that stop when this one does: those in `PropagatesStopTo=`, and the service of
/// a socket. systemd cannot start a socket while its service runs, so a restart stops both.
pub(super) fn stops(section: &Section<'_>) -> Vec<UnitName> {
    let socket = section.unit.filter(|it| it.unit_type() == UnitType::Socket);
    let mut stopped = named_units(section, "PropagatesStopTo");
    stopped.extend(socket.and_then(|it| Kind::of(it, section.file).activated_unit().cloned()));
    stopped
}

/// The units that an option of `[Unit]` names.
fn named_units(section: &Section<'_>, option: &str) -> Vec<UnitName> {
    let words = section
        .file
        .values("Unit", option)
        .flat_map(str::split_whitespace);
    words
        .flat_map(|word| UnitName::parse(&section.expand(word)))
        .collect()
}

/// Returns the names of the mount units for a path and for each directory above it, escaped as
/// `systemd-escape --path` does.
fn mounts_for(path: &str) -> Vec<String> {
    let (mut stem, mut mounts) = (String::new(), Vec::new());
    for directory in path.split('/').filter(|directory| !directory.is_empty()) {
        if !stem.is_empty() {
            stem.push('-');
        }
        for byte in directory.bytes() {
            let is_inner_dot = byte == b'.' && !stem.is_empty();
            if byte.is_ascii_alphanumeric() || matches!(byte, b':' | b'_') || is_inner_dot {
                stem.push(byte.into());
            } else {
                stem += &format!("\\x{byte:02x}");
            }
        }
        // no unit has a longer name
        if stem.len() > 255 {
            break;
        }
        mounts.push(format!("{stem}.mount"));
    }
    mounts
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn dependencies_and_peers_are_ties() {
        let text = "[Unit]\nRequires=cart@%i.service db.service\nPartOf=shop.target\n\
                    RequiresMountsFor=/srv/a-%i/\nAfter=network.target\n[X-Fleet]\nMachineOf=cache@*.service\n";
        let file = UnitFile::parse(text.as_bytes()).unwrap();
        let ties = ties(&UnitName::parse("helper@2.service").unwrap(), &file);
        let names: Vec<&str> = ties.iter().map(|tie| tie.name.as_str()).collect();
        let expected = [
            "cart@2.service",
            "db.service",
            "shop.target",
            "srv.mount",
            r"srv-a\x2d2.mount",
            "cache@*.service",
        ];
        assert_eq!(names, expected);
    }
}
