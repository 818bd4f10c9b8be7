//! The units of the workload. The beginning of a unit's name and its type decide its kind.

use std::net::IpAddr;
use std::time::Duration;

use testkit::Rng;
use unitfile::{UnitFile, UnitName, UnitType};

/// The template that the units of the kind `watched` refer to.
pub(crate) const TEMPLATE: &str = "alert@.service";
/// The file in the machine's state directory (`%S`) without which `picky` units are skipped.
pub(crate) const DATA_FILE: &str = "data";
/// The network of all machines, and of the addresses of units.
pub(crate) const NETWORK: &str = "192.0.2.0/24";

/// The global unit that the instances of the [store](is_store) require.
pub(crate) const STORE_AGENT: &str = "global0.service";
/// How long the start of a `store@` instance takes. It is slow so that other requests arrive
/// meanwhile.
pub(crate) const STORE_START: Duration = Duration::from_secs(10);

/// How a unit depends on others, and others on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It runs exactly while it is launched.
    Standalone,
    /// Another unit also starts it while it is only loaded.
    Activated,
    /// It stops with its [database](database_of).
    Dependent,
    /// It ends by itself.
    Job,
}

/// A kind of unit. `#` in its options stands for the number of the unit.
#[derive(Debug)]
struct Kind {
    /// The name without the number.
    name: &'static str,
    role: Role,
    options: &'static str,
}

const fn kind(name: &'static str, role: Role, options: &'static str) -> Kind {
    Kind {
        name,
        role,
        options,
    }
}

const fn standalone(name: &'static str, options: &'static str) -> Kind {
    kind(name, Role::Standalone, options)
}

const PLAIN: Kind = standalone("plain.service", "");
const SLOW: &str = "ExecStartPre=/bin/sleep 3\nExecStop=/bin/sleep 4\n";

/// The kinds that belong together. Services begin in their section `[Service]`.
#[rustfmt::skip]
const FAMILIES: [&[Kind]; 20] = [
    &[standalone("slow.service", "")],
    &[standalone("pinned.service", "[X-Fleet]\nMachineID=m2\n")],
    &[standalone("disk.service", "[X-Fleet]\nMachineMetadata=disk=ssd\n")],
    &[standalone("lone.service", "[X-Fleet]\nConflicts=lone*\n")],
    &[standalone("peer.service", "[X-Fleet]\nMachineOf=plain1.service\n")],
    &[standalone("global.service", "[X-Fleet]\nGlobal=true\n")],
    &[standalone("fenced.service", "[X-Fleet]\nFence=yes\n")],
    &[standalone("smooth.service", "[X-Fleet]\nMoveOrder=start-first\n")],
    &[standalone("sticky.service", "[X-Fleet]\nSticky=true\n")],
    &[standalone("watched.service", "[Unit]\nOnFailure=alert@%n.service\n"), standalone(TEMPLATE, "")],
    &[standalone("revived.service", "Restart=always\nRestartSec=7\n")],
    &[standalone("picky.service", "[Unit]\nConditionPathExists=%S/data\n")],
    &[standalone("secret.service", "LoadCredential=password\n")],
    &[standalone("front.service", "[X-Fleet]\nAddress=192.0.2.5#/24\n")],
    &[standalone("gateway.service", "[X-Fleet]\nAddress=192.0.2.6#/24\nMoveOrder=start-first\n")],
    &[kind("migrate.service", Role::Job, "Type=oneshot\nExecStart=/bin/sleep 6\n")],
    &[
        kind("echo.service", Role::Activated, "ExecStop=/bin/sleep 2\n"),
        standalone("echo.socket", "[Socket]\nListenStream=700#\n[X-Fleet]\nMachineOf=echo#.service\n"),
    ],
    &[
        kind("spool.service", Role::Activated, ""),
        standalone("spool.path", "[Path]\nPathExists=%S/spool#\n[X-Fleet]\nMachineOf=spool#.service\n"),
    ],
    &[
        kind("backup.service", Role::Job, "Type=oneshot\nExecStart=/bin/sleep 8\n[X-Fleet]\nWaitForJobSec=6\n"),
        standalone("backup.timer", "[Timer]\nOnActiveSec=4\nOnCalendar=daily\n[X-Fleet]\nMachineOf=backup#.service\n"),
    ],
    &[
        kind("db.service", Role::Activated, "ExecStop=/bin/sleep 2\nRestart=on-failure\nRestartSec=3\n"),
        kind("app.service", Role::Dependent, "ExecStop=/bin/sleep 1\n[Unit]\nRequires=db#.service\nAfter=db#.service\n[X-Fleet]\nMachineOf=db#.service\n"),
        kind("sidecar.service", Role::Dependent, "[Unit]\nBindsTo=db#.service\nAfter=db#.service\n[X-Fleet]\nMachineOf=db#.service\n"),
    ],
];

/// The units that a cluster's requests are about. With a few families in each cluster, the units of
/// a family meet often.
#[derive(Debug, Clone)]
pub(crate) struct Catalog(Vec<UnitName>);

impl Catalog {
    /// Chooses plain units and those of some families.
    pub(crate) fn choose(rng: &mut Rng, families: usize) -> Catalog {
        let mut chosen = FAMILIES.to_vec();
        rng.shuffle(&mut chosen);
        chosen.truncate(families);
        let kinds = chosen.into_iter().flatten().chain([&PLAIN]);
        let names = kinds.flat_map(|kind| [1, 2].map(|number| unit_name(kind.name, number)));
        Catalog(names.collect())
    }

    pub(crate) fn random_name(&self, rng: &mut Rng) -> UnitName {
        rng.pick(&self.0)
    }

    pub(crate) fn names(&self) -> &[UnitName] {
        &self.0
    }
}

/// One of the versions of a unit's file.
pub(crate) fn unit_file(name: &UnitName, version: u64) -> UnitFile {
    let kind = kind_of(name.as_str());
    let commands = match kind.name {
        "slow.service" | "smooth.service" | "gateway.service" => SLOW,
        // systemd applies the timeout to the command and to each of two signals
        "fenced.service" if version == 2 => "ExecStop=/bin/sleep 14.9\nTimeoutStopSec=5\n",
        "fenced.service" => "ExecStop=/bin/sleep 4\nTimeoutStopSec=5\n",
        "plain.service" if version == 2 => "ExecStop=/bin/sleep 3\n",
        _ => "",
    };
    let service = match (name.unit_type(), kind.role) {
        (UnitType::Service, Role::Job) => "[Service]\n".to_owned(),
        (UnitType::Service, _) => format!("[Service]\n{commands}ExecStart=/bin/sleep infinity\n"),
        _ => String::new(),
    };
    let options = kind.options.replace('#', &number(name.as_str()));
    let text = format!("[Unit]\nX-Version={name} {version}\n{service}{options}");
    UnitFile::parse(text.as_bytes()).unwrap_or_default()
}

pub(crate) fn role(name: &str) -> Role {
    kind_of(name).role
}

/// The unit that a dependent one requires or is bound to.
pub(crate) fn database_of(name: &str) -> String {
    format!("db{}.service", number(name))
}

/// Whether the unit is an instance of the service that `planned_stops` changes.
pub(crate) fn is_store(name: &str) -> bool {
    name.starts_with("store@")
}

/// Whether the unit is global.
pub(crate) fn is_global(name: &str) -> bool {
    has_option(name, "Global=")
}

/// Whether the unit is fenced: at most one machine may run it at any time.
pub(crate) fn is_fenced(name: &str) -> bool {
    has_option(name, "Fence=")
}

/// Whether the unit may stop although its own records are unchanged: with its machine's lease, with
/// a unit that it depends on, for the start of its socket, or by itself.
pub(crate) fn may_stop_anytime(name: &str) -> bool {
    is_fenced(name)
        || is_store(name)
        || name == STORE_AGENT
        || has_socket(name)
        || matches!(role(name), Role::Dependent | Role::Job)
}

/// Whether the unit is stopped when its socket starts.
pub(crate) fn has_socket(name: &str) -> bool {
    kind_of(name).name == "echo.service"
}

/// The address that the machine of the unit must have.
pub(crate) fn address_of(name: &str) -> Option<IpAddr> {
    let (_, value) = kind_of(name).options.split_once("Address=")?;
    let (ip, _) = value.split_once('/')?;
    ip.replace('#', &number(name)).parse().ok()
}

/// Whether the unit starts on its next machine before it stops on the previous one.
pub(crate) fn starts_first(name: &str) -> bool {
    has_option(name, "MoveOrder=")
}

/// Whether systemd restarts the unit after a crash.
pub(crate) fn is_restarted(name: &str) -> bool {
    has_option(name, "Restart=")
}

/// Whether the machine of the unit needs [`TEMPLATE`].
pub(crate) fn needs_template(name: &str) -> bool {
    has_option(name, "OnFailure=")
}

/// Whether the machine of the unit depends on those of others.
pub(crate) fn names_other_units(name: &str) -> bool {
    has_option(name, "Conflicts=") || has_option(name, "MachineOf=")
}

/// Whether the unit fits on some machine, whatever else runs there.
pub(crate) fn always_fits(name: &str) -> bool {
    !has_option(name, "[X-Fleet]")
}

/// Whether the unit can be moved to every machine.
pub(crate) fn is_movable(name: &str) -> bool {
    let limits = ["Machine", "Conflicts=", "Condition", "Global="];
    !limits.iter().any(|option| has_option(name, option))
}

/// Whether the unit is one of those with which fleetd keeps leases and addresses.
pub(crate) fn belongs_to_fleetd(name: &UnitName) -> bool {
    name.as_str().starts_with("fleet-") || name.as_str() == fence_guard::SERVICE
}

fn has_option(name: &str, option: &str) -> bool {
    kind_of(name).options.contains(option)
}

/// Finds a unit's kind by its name without the digit: `echo2.socket` has the kind `echo.socket`.
/// Unknown units are plain.
fn kind_of(name: &str) -> &'static Kind {
    let is_digit = |it: char| it.is_ascii_digit();
    let (start, end) = name.split_once(is_digit).unwrap_or((name, ""));
    let mut kinds = FAMILIES.into_iter().flatten();
    let kind = kinds.find(|kind| kind.name.strip_prefix(start) == Some(end));
    kind.unwrap_or(&PLAIN)
}

fn number(name: &str) -> String {
    name.chars().filter(char::is_ascii_digit).collect()
}

#[expect(clippy::expect_used, reason = "all kinds are valid in unit names")]
fn unit_name(kind: &str, number: u64) -> UnitName {
    let name = match kind {
        TEMPLATE => kind.to_owned(),
        _ => kind.replace('.', &format!("{number}.")),
    };
    UnitName::parse(&name).expect("a valid unit name")
}
