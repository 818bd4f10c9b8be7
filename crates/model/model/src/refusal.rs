//! Why a machine may not run a unit.

use std::fmt;

use unitfile::UnitName;

use crate::Resources;
use crate::address::UnitAddress;
use crate::condition::Subject;
use crate::quadlet::PodmanVersion;
use crate::volume::VolumeRefusal;

/// The version of fleetd, which is that of all crates.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Why a machine may not run a unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// `MachineID=` selects another machine.
    MachineIdMismatch(String),
    /// The machine only votes (`witness=true` in its `fleet.conf`).
    Witness,
    /// The machine lacks metadata that `MachineMetadata=` requires: `key=value`, with alternative
    /// values separated by `|`.
    MissingMetadata(String),
    /// An expression in `Constraint=` does not hold for the metadata of the machine.
    ConstraintUnmet(String),
    /// A unit in `MachineOf=` is not assigned to the machine.
    MissingPeer(String),
    /// `MachineOf=` leads from the unit through others back to itself, so that none of them can be
    /// placed first. The text lists the units in order.
    CircularPeers(String),
    /// The machine has a unit that excludes this one by `Conflicts=`, or the other way round.
    Conflict(UnitName),
    /// The machine has a unit that replaces this one by `Replaces=`.
    Replaced(UnitName),
    /// The machine has a unit with an equal `Port=`. Only moves are refused for it.
    PortTaken(UnitName),
    /// The machine has as many instances of the template as `MaxPerMachine=` allows.
    MaxPerMachineReached(u32),
    /// The machine has less unreserved memory or CPU than the unit reserves.
    InsufficientResources(Resources),
    /// The unit needs this version of podman, and the machine has that one or none.
    NoPodman(PodmanVersion, Option<PodmanVersion>),
    /// The machine has no interface for an address of the unit (`Address=`).
    NoInterface(UnitAddress),
    /// This interface would get an address of the unit, but is down or has no carrier.
    NoCarrier(String),
    /// The cluster's network does not work on the machine, for this reason.
    NetworkBroken(String),
    /// The machine has a unit of its own with this name, from the given file.
    OwnUnit(UnitName, String),
    /// The machine cannot have a volume of the unit.
    Volume(Box<VolumeRefusal>),
    /// The machine is about to leave the cluster.
    MachineLeaving,
    /// The machine has not renewed its lease lately.
    MachineUnresponsive,
    /// The machine cannot write unit files.
    UnitFilesUnwritable,
    /// The machine is cordoned, for the reason that the operator gave; it may be empty.
    Cordoned(String),
    /// An operator has requested to move the unit to another machine.
    MoveRequested,
    /// The unit has failed on the machine this many times in a row.
    FailedRepeatedly(u32),
    /// systemd has skipped the unit on the machine, which does not meet this condition, such as
    /// `ConditionPathExists=/srv/data`.
    ConditionUnmet(String),
    /// The machine has checked a need of the unit, and lacks it. Only moves are refused for it.
    Lacks(Subject),
    /// The unit file is missing from the registry.
    UnitFileMissing,
    /// An expression in `Constraint=` is too large to be evaluated.
    ConstraintTooLarge(String),
    /// The `[X-Fleet]` section has an option that only later releases know. What it asks for is not
    /// known, so the unit stays where it is.
    UnknownOption(String),
    /// The machine runs a release of fleetd that cannot work with this one.
    IncompatibleRelease(String),
}

impl Refusal {
    /// Whether the cause is the unit itself, so that every machine refuses it.
    pub(crate) fn is_about_unit(&self) -> bool {
        matches!(
            self,
            Refusal::UnitFileMissing
                | Refusal::CircularPeers(_)
                | Refusal::ConstraintTooLarge(_)
                | Refusal::UnknownOption(_)
        )
    }

    /// Whether the unit is not meant for the machine, so that it does not wait for it.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Refusal::MachineIdMismatch(_)
                | Refusal::Witness
                | Refusal::MissingMetadata(_)
                | Refusal::ConstraintUnmet(_)
                | Refusal::OwnUnit(..)
                | Refusal::NoInterface(_)
                | Refusal::NoPodman(..)
        )
    }

    /// Completes a sentence about the machines that refuse the unit: "2 machines `lack metadata
    /// region=eu`".
    pub(crate) fn describe(&self, machines: usize) -> String {
        let verb = |singular: &'static str, plural| if machines == 1 { singular } else { plural };
        match self {
            Refusal::MachineIdMismatch(id) => {
                format!("{} not match MachineID={id}", verb("does", "do"))
            }
            Refusal::MissingMetadata(metadata) => {
                format!("{} metadata {metadata}", verb("lacks", "lack"))
            }
            Refusal::ConstraintUnmet(expression) => {
                format!("{} not match Constraint={expression}", verb("does", "do"))
            }
            Refusal::MissingPeer(unit) => {
                format!("{} not run {unit} (MachineOf=)", verb("does", "do"))
            }
            Refusal::Conflict(unit) => {
                format!("{} conflicting unit {unit}", verb("runs", "run"))
            }
            Refusal::Replaced(unit) => {
                format!("{} {unit}, which replaces this unit", verb("runs", "run"))
            }
            Refusal::PortTaken(unit) => {
                format!("{} {unit}, which has the same Port=", verb("runs", "run"))
            }
            Refusal::MaxPerMachineReached(max) => {
                format!("{} reached MaxPerMachine={max}", verb("has", "have"))
            }
            Refusal::InsufficientResources(reservation) => {
                format!("cannot reserve {reservation}")
            }
            Refusal::NoPodman(_, None) => format!("{} no podman", verb("has", "have")),
            Refusal::NoPodman(required, Some(present)) => {
                format!(
                    "{} podman {present}, and not {required} or later",
                    verb("has", "have")
                )
            }
            Refusal::NoInterface(UnitAddress {
                interface: Some(interface),
                ..
            }) => format!(
                "{} no interface {interface} (Address=)",
                verb("has", "have")
            ),
            Refusal::NoInterface(address) => {
                format!(
                    "{} no interface in {address} (Address=)",
                    verb("has", "have")
                )
            }
            Refusal::NoCarrier(interface) => {
                format!(
                    "{} no carrier on {interface} (Address=)",
                    verb("has", "have")
                )
            }
            Refusal::NetworkBroken(problem) => {
                format!("{} a broken network ({problem})", verb("has", "have"))
            }
            Refusal::OwnUnit(unit, origin) => {
                format!(
                    "{} a {unit} of {} own ({origin})",
                    verb("has", "have"),
                    verb("its", "their")
                )
            }
            Refusal::Volume(refusal) => refusal.describe(machines),
            Refusal::Witness => verb("is a witness", "are witnesses").to_owned(),
            Refusal::MachineLeaving => format!("{} leaving the cluster", verb("is", "are")),
            Refusal::MachineUnresponsive => format!("{} not responding", verb("is", "are")),
            Refusal::UnitFilesUnwritable => "cannot write unit files".to_owned(),
            Refusal::Cordoned(reason) if reason.is_empty() => {
                format!("{} cordoned", verb("is", "are"))
            }
            Refusal::Cordoned(reason) => {
                let reason = reason.replace('\n', " ");
                format!("{} cordoned ({reason})", verb("is", "are"))
            }
            Refusal::MoveRequested => {
                format!("{} excluded by a move request", verb("is", "are"))
            }
            Refusal::FailedRepeatedly(failures) => {
                let noun = if *failures == 1 {
                    "failure"
                } else {
                    "failures"
                };
                format!("{} excluded after {failures} {noun}", verb("is", "are"))
            }
            Refusal::ConditionUnmet(condition) => {
                format!("{} not meet {condition}", verb("does", "do"))
            }
            Refusal::Lacks(subject) => format!("{} {}", verb("lacks", "lack"), subject.describe()),
            Refusal::CircularPeers(units) => format!("circular MachineOf= dependency: {units}"),
            Refusal::UnitFileMissing => "the unit file is missing".to_owned(),
            Refusal::ConstraintTooLarge(expression) => {
                format!("the regular expression in Constraint={expression} is too large")
            }
            Refusal::UnknownOption(option) => {
                format!("this version of fleetd does not know {option}= in [X-Fleet]")
            }
            Refusal::IncompatibleRelease(release) => {
                format!(
                    "{} fleetd {release}, which does not work with {RELEASE}",
                    verb("runs", "run")
                )
            }
        }
    }
}

/// Completes a sentence about a single machine, such as `lacks metadata region=eu`.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(1))
    }
}
