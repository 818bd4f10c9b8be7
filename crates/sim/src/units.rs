//! The units of the workload. The beginning of a unit's name decides its kind.

use testkit::Rng;
use unitfile::{UnitFile, UnitName};

/// The template that the units of the kind `watched` refer to.
pub(crate) const TEMPLATE: &str = "alert@.service";

/// The kinds of units: the beginning of their names and their further options.
const KINDS: [(&str, &str); 12] = [
    ("plain", ""),
    ("slow", ""),
    ("pinned", "[X-Fleet]\nMachineID=m2\n"),
    ("disk", "[X-Fleet]\nMachineMetadata=disk=ssd\n"),
    ("lone", "[X-Fleet]\nConflicts=lone*\n"),
    ("peer", "[X-Fleet]\nMachineOf=plain1.service\n"),
    ("global", "[X-Fleet]\nGlobal=true\n"),
    ("fenced", "[X-Fleet]\nFence=yes\n"),
    ("smooth", "[X-Fleet]\nMoveOrder=start-first\n"),
    ("sticky", "[X-Fleet]\nSticky=true\n"),
    ("watched", "[Unit]\nOnFailure=alert@%n.service\n"),
    (TEMPLATE, ""),
];
/// The number of units of each kind.
const UNITS_PER_KIND: u64 = 4;

/// Chooses a unit. Plain units, which fit on every machine, are more likely than others.
pub(crate) fn random_name(rng: &mut Rng) -> UnitName {
    let kind = rng.range(0..=14).saturating_sub(3) as usize;
    unit_name(KINDS[kind].0, rng.range(1..=UNITS_PER_KIND))
}

/// One of the versions of a unit's file.
pub(crate) fn unit_file(name: &UnitName, version: u64) -> UnitFile {
    let (kind, options) = kind_of(name.as_str());
    let slow_commands = match kind {
        "slow" | "smooth" => "ExecStartPre=/bin/sleep 3\nExecStop=/bin/sleep 4\n",
        // systemd applies the timeout to the command and to each of two signals
        "fenced" if version == 2 => "ExecStop=/bin/sleep 14.9\nTimeoutStopSec=5\n",
        "fenced" => "ExecStop=/bin/sleep 4\nTimeoutStopSec=5\n",
        _ => "",
    };
    let text = format!(
        "[Unit]\nDescription={name}, version {version}\n[Service]\n{slow_commands}ExecStart=/bin/sleep infinity\n{options}"
    );
    UnitFile::parse(text.as_bytes()).unwrap_or_default()
}

/// Whether the unit is global.
pub(crate) fn is_global(name: &str) -> bool {
    kind_of(name).0 == "global"
}

/// Whether the unit is fenced: at most one machine may run it at any time.
pub(crate) fn is_fenced(name: &str) -> bool {
    kind_of(name).0 == "fenced"
}

/// Whether the machine of the unit needs [`TEMPLATE`].
pub(crate) fn needs_template(name: &str) -> bool {
    kind_of(name).0 == "watched"
}

/// Whether the unit conflicts with others.
pub(crate) fn has_conflicts(name: &str) -> bool {
    kind_of(name).1.contains("Conflicts=")
}

/// Whether the unit fits on every machine, whatever else runs there.
pub(crate) fn fits_everywhere(name: &str) -> bool {
    kind_of(name).1.is_empty()
}

fn kind_of(name: &str) -> (&'static str, &'static str) {
    KINDS
        .iter()
        .find(|(prefix, _)| name.starts_with(prefix))
        .copied()
        .unwrap_or(KINDS[0])
}

#[expect(clippy::expect_used, reason = "all kinds are valid in unit names")]
fn unit_name(kind: &str, number: u64) -> UnitName {
    let name = match kind {
        TEMPLATE => kind.to_owned(),
        _ => format!("{kind}{number}.service"),
    };
    UnitName::parse(&name).expect("a valid unit name")
}
