//! What stops a unit, and how an operator overrides the budget for it.

use std::time::Duration;

use model::{Cluster, MachineId, Phase, Progress, Rollout};
use unitfile::UnitName;

/// What stops a unit.
#[derive(Debug, Clone, Copy)]
pub enum Cause<'a> {
    /// An update, a restart or a rollback. The rollout may be ahead of its record.
    Rollout(&'a Rollout),
    /// A new version without a rollout, as from `start --replace` of one unit.
    Update,
    /// The restart of one unit, which has no rollout.
    Restart,
    /// The unit may no longer run on its machine, as after a change of metadata or with `Replaces=`.
    Eviction,
    /// An instance of a renamed template gives its place to its counterpart.
    Rename,
    /// `fleetctl move`, a rebalance, or the return of a unit to its machine.
    Move,
    /// The drain of the unit's machine, including that of a reboot.
    Drain,
    /// A restore or an adoption gives the unit other data.
    Restore,
    /// The reboot of the unit's machine.
    Reboot {
        /// How long the reboot has waited for the machine.
        waited: Duration,
    },
}

impl Cause<'_> {
    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Rollout(rollout) if rollout.order.is_some() => "restart",
            Cause::Rollout(rollout) if rollout.phase == Phase::Restoring => "rollback",
            Cause::Rollout(_) | Cause::Update => "update",
            Cause::Restart => "restart",
            Cause::Eviction => "eviction",
            Cause::Rename => "rename",
            Cause::Move => "move",
            Cause::Drain => "drain",
            Cause::Restore => "restore",
            Cause::Reboot { .. } => "reboot",
        }
    }

    /// Whether the operator has accepted that the last ready instance stops.
    pub(crate) fn is_forced(
        self,
        cluster: &Cluster,
        machine: &MachineId,
        units: &[&UnitName],
    ) -> bool {
        let mut reboots = cluster.reboot.iter();
        let is_reboot_forced =
            reboots.any(|reboot| reboot.force && reboot.machine() == Some(machine));
        match self {
            Cause::Rollout(rollout) => changes_all_at_once(rollout),
            Cause::Update | Cause::Restart | Cause::Eviction | Cause::Rename | Cause::Restore => {
                false
            }
            Cause::Move => {
                let mut requests = units
                    .iter()
                    .filter_map(|unit| cluster.move_requests.get(*unit));
                requests.any(|request| request.force)
            }
            Cause::Drain => {
                let cordon = cluster.cordons.get(machine);
                // `drain` is the number of units that move at a time; the maximum means all at once
                is_reboot_forced || cordon.is_some_and(|cordon| cordon.drain == Some(u32::MAX))
            }
            Cause::Reboot { .. } => is_reboot_forced,
        }
    }
}

/// Whether `UpdateParallelism=` asks for all targets at the same time, as for versions that must not
/// run side by side.
fn changes_all_at_once(rollout: &Rollout) -> bool {
    let parallelism = usize::try_from(rollout.parallelism).unwrap_or(usize::MAX);
    let targets = rollout.targets.iter();
    let mut targets = targets
        .filter(|(id, target)| !id.unit.is_template() && target.state != Progress::Superseded);
    parallelism > 1 && !rollout.is_paused() && targets.nth(parallelism).is_none()
}
