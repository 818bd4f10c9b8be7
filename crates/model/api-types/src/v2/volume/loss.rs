//! What the protection of a volume means when machines fail or leave.

use model::volume::Level;

use super::{Volume, VolumeState};
use crate::warning::{Warning, WarningKind};

impl Volume {
    /// The warning for a unit that starts without the directory that it has on `machine`.
    pub fn left_behind(unit: &str, volume: &str, machine: &str) -> Warning {
        WarningKind::DataLeftBehind.says(format!(
            "{unit} leaves its data in {volume} behind on machine {machine:.8}; VolumeMode=follow takes it along"
        ))
    }

    /// The protection; none if the data needs none. For an unknown level, `survives` decides.
    fn level(&self) -> Option<Level> {
        let estimate = if self.survives {
            Level::Failover
        } else {
            Level::None
        };
        let has_data = self.is_managed() || self.stays_behind();
        self.protection.known().or(has_data.then_some(estimate))
    }

    /// Whether the units would wait for their data after some `failures` of machines at once.
    pub fn may_wait_after(&self, failures: usize) -> bool {
        // `survives` covers one failure, even if no successor is listed
        let tolerated_failures = self.successors.len().max(1);
        let continues = self.survives && failures <= tolerated_failures;
        self.is_managed() && !continues
    }

    /// Whether no other machine has the latest data of a unit of the cluster.
    pub fn is_only_copy(&self) -> bool {
        let is_replicated = self
            .replicas
            .iter()
            .any(|replica| replica.age_seconds == Some(0));
        !self.units.is_empty()
            && !is_replicated
            && self.level().is_some_and(|level| level < Level::Failover)
    }

    /// Says what remains of the data without these machines. None if they do not matter, or if the
    /// units continue on a replica.
    pub fn describe_loss(&self, machines: &[&str]) -> Option<String> {
        let level = self.level().filter(|_| !self.units.is_empty())?;
        let is_lost = |id: &String| machines.contains(&id.as_str());
        let replicas = self
            .replicas
            .iter()
            .filter(|replica| replica.age_seconds.is_some());
        let (lost, kept): (Vec<_>, Vec<_>) = replicas
            .map(|replica| &replica.machine_id)
            .partition(|id| is_lost(id));
        let (name, units, machine) = (&self.name, self.units.join(", "), &self.machine_id);
        if !is_lost(machine) {
            // the data itself remains, so only the loss of its last replica matters
            let last = lost.first().filter(|_| kept.is_empty())?;
            return Some(format!(
                "machine {last:.8} has the last replica of {name} ({units})"
            ));
        }
        let loses_all_successors =
            !self.successors.is_empty() && self.successors.iter().all(is_lost);
        let rest = match level {
            Level::Failover if !loses_all_successors => return None,
            _ if !kept.is_empty() => "a replica remains, for \"fleetctl volume adopt\"",
            Level::None => "the cluster would have no replica or backup of it",
            _ if self.backup_time.is_none() => "the cluster would have no replica or backup of it",
            _ => "\"fleetctl volume restore\" would return to its last backup",
        };
        let data = match self.state {
            VolumeState::Unused => "the unused data",
            _ => "the data",
        };
        Some(format!(
            "machine {machine:.8} has {data} of {units} in {name}; {rest}"
        ))
    }
}
