//! What an operator can do so that a machine accepts a unit.

use crate::{MachineId, Refusal};

impl Refusal {
    /// What an operator can do about the refusal, in the imperative.
    pub fn remedy(&self) -> String {
        match self {
            Refusal::MachineIdMismatch(id) => format!("change MachineID={id} in the unit file"),
            Refusal::MissingMetadata(metadata) => {
                let first = metadata.split('|').next().unwrap_or(metadata);
                format!("set metadata {first}")
            }
            Refusal::ConstraintUnmet(expression) => {
                format!("set metadata that matches {expression}")
            }
            Refusal::MissingPeer(unit) => format!("move {unit} to this machine"),
            Refusal::CircularPeers(_) => "remove MachineOf= from one of these units".to_owned(),
            Refusal::Conflict(unit) | Refusal::Replaced(unit) => format!("unload {unit}"),
            Refusal::PortTaken(unit) => format!("give this unit or {unit} another port"),
            Refusal::MaxPerMachineReached(_) => "stop another instance on this machine".to_owned(),
            Refusal::InsufficientResources(_) => {
                "stop units on this machine that reserve as much".to_owned()
            }
            Refusal::NoPodman(required, _) => {
                format!("install podman {required} or later on this machine")
            }
            Refusal::NoInterface(address) => format!("connect this machine to {address}"),
            Refusal::NoCarrier(interface) => {
                format!("connect {interface} of this machine, or set it up")
            }
            Refusal::NetworkBroken(_) => "repair the network of this machine".to_owned(),
            Refusal::OwnUnit(..) => "choose another name for the unit".to_owned(),
            Refusal::Volume(refusal) => refusal.remedy(),
            Refusal::Witness => "remove witness= from the fleet.conf of this machine".to_owned(),
            Refusal::MachineLeaving => "cancel the shutdown of this machine".to_owned(),
            Refusal::MachineUnresponsive => {
                "restore the network connection of this machine".to_owned()
            }
            Refusal::UnitFilesUnwritable => {
                "fix the error that \"fleetctl status\" shows for units on this machine".to_owned()
            }
            Refusal::Cordoned(_) => "uncordon this machine".to_owned(),
            Refusal::MoveRequested => "move the unit back".to_owned(),
            Refusal::FailedRepeatedly(_) => "submit a fixed unit file".to_owned(),
            Refusal::ConditionUnmet(condition) => format!("meet {condition} on this machine"),
            Refusal::Lacks(subject) => format!("add {} to this machine", subject.describe()),
            Refusal::UnitFileMissing => "submit the unit again".to_owned(),
            Refusal::ConstraintTooLarge(_) => "simplify the regular expression".to_owned(),
            Refusal::UnknownOption(option) => {
                format!("upgrade fleetd on all machines, or remove {option}=")
            }
            Refusal::IncompatibleRelease(_) => {
                "install the other machines' version of fleetd on this machine".to_owned()
            }
        }
    }

    /// Rates the effort of the remedy. Changing a setting is cheapest, followed by stopping other
    /// units, repairing the machine, and changing the unit file.
    fn effort(&self) -> u32 {
        match self {
            Refusal::MissingMetadata(_)
            | Refusal::ConstraintUnmet(_)
            | Refusal::Cordoned(_)
            | Refusal::ConditionUnmet(_)
            | Refusal::MoveRequested => 1,
            Refusal::Conflict(_)
            | Refusal::MissingPeer(_)
            | Refusal::Replaced(_)
            | Refusal::PortTaken(_) => 2,
            Refusal::MaxPerMachineReached(_) | Refusal::InsufficientResources(_) => 3,
            Refusal::MachineLeaving
            | Refusal::MachineUnresponsive
            | Refusal::UnitFilesUnwritable
            | Refusal::NoInterface(_)
            | Refusal::NoCarrier(_)
            | Refusal::NetworkBroken(_)
            | Refusal::Volume(_)
            | Refusal::NoPodman(..)
            | Refusal::Lacks(_)
            | Refusal::IncompatibleRelease(_) => 4,
            Refusal::MachineIdMismatch(_)
            | Refusal::Witness
            | Refusal::CircularPeers(_)
            | Refusal::OwnUnit(..)
            | Refusal::UnitFileMissing
            | Refusal::ConstraintTooLarge(_)
            | Refusal::UnknownOption(_)
            | Refusal::FailedRepeatedly(_) => 8,
        }
    }
}

/// The machine that needs the least effort to accept the unit, given the refusals of each machine.
/// The first one wins a tie.
pub fn closest_machine(
    refusals_by_machine: &[(MachineId, Vec<Refusal>)],
) -> Option<&(MachineId, Vec<Refusal>)> {
    refusals_by_machine
        .iter()
        .min_by_key(|(_, refusals)| refusals.iter().map(Refusal::effort).sum::<u32>())
}
