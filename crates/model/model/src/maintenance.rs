//! Machines that go down and come back: rolling reboots, and the return of their units.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::encoding::{is_default, millis, seconds};
use crate::{Cordon, MachineId, UnknownFields};

/// The job that runs the command of a reboot on a machine, and then reboots it.
pub const REBOOT_JOB: &str = "fleet-reboot.service";

/// The record `displaced/<machine>`: the units that a machine had when it went down.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Displaced {
    /// The units that were not asked to return yet.
    pub units: BTreeSet<UnitName>,
    /// When the record was last written, since the Unix epoch by the leader's clock.
    #[serde(with = "millis")]
    pub since: Duration,
    /// Whether the units return as soon as the machine is back. Otherwise they stay where they are.
    #[serde(skip_serializing_if = "is_default")]
    pub returns: bool,
}

/// The record `reboot`: the latest request to reboot machines, one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reboot {
    /// Tells the request from all others.
    pub id: String,
    /// The user who has made it.
    pub author: String,
    /// The shell command that each machine runs first; may be empty.
    pub command: String,
    /// The time that each step of a machine may take.
    #[serde(with = "seconds")]
    pub timeout: Duration,
    /// Whether a machine reboots even if it has the last ready instance of a service.
    #[serde(skip_serializing_if = "is_default")]
    pub force: bool,
    /// The machines in their order.
    pub machines: Vec<MachineId>,
    /// How many of them are done.
    pub done: usize,
    /// How far the next one is. None before the leader has seen the request, and after the end.
    pub turn: Option<Turn>,
    /// The user who has asked to stop.
    pub cancelled_by: Option<String>,
    /// Whether the machine whose turn it is was removed from the cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub is_machine_removed: bool,
    /// Why the remaining machines are not rebooted.
    pub failure: Option<String>,
    /// The revision of the record's last write.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// The progress of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Turn {
    /// What happens now.
    pub step: RebootStep,
    /// Since when, since the Unix epoch by the leader's clock.
    #[serde(with = "millis")]
    pub since: Duration,
    /// What the step waits for, such as `web@1.service to start`.
    pub awaited: String,
    /// The boot of the machine before its reboot.
    pub boot_id: String,
    /// The units that were running on the machine. They must run again.
    pub units: BTreeSet<UnitName>,
    /// The cordon that the machine had before, and gets back.
    pub cordon: Option<Cordon>,
}

/// The steps of a machine, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RebootStep {
    /// The cluster must be able to lose the machine.
    #[default]
    Checking,
    /// Its units move to other machines, as far as they can.
    Draining,
    /// It runs the command, and reboots.
    Rebooting,
    /// Its units return and start.
    Returning,
}

impl RebootStep {
    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            RebootStep::Checking => "checking",
            RebootStep::Draining => "draining",
            RebootStep::Rebooting => "rebooting",
            RebootStep::Returning => "returning",
        }
    }
}

impl Reboot {
    /// The machine whose turn it is; none after the end.
    pub fn machine(&self) -> Option<&MachineId> {
        self.machines
            .get(self.done)
            .filter(|_| self.failure.is_none())
    }

    /// Whether a machine has got the job that reboots it, and is not back yet.
    pub fn takes_down(&self, machine: &MachineId) -> bool {
        let step = self.turn.as_ref().map(|turn| turn.step);
        self.machine() == Some(machine) && step == Some(RebootStep::Rebooting)
    }

    /// Leaves out a machine that was removed from the cluster. If it is its turn, the reboot fails.
    pub fn remove(&mut self, machine: &MachineId) {
        match self.machine() {
            Some(present) if present == machine => self.is_machine_removed = true,
            Some(_) => {
                let later = self.machines.split_off(self.done);
                self.machines
                    .extend(later.into_iter().filter(|it| it != machine));
            }
            None => {}
        }
    }
}
