//! The kinds of events.

use std::fmt;
use std::str::FromStr;

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EventKind {
    // Recorded by the leader.
    /// A unit was assigned to a machine.
    Scheduled,
    /// A unit got another unit file or desired state.
    Updated,
    /// A unit was moved from one machine to another.
    Moved,
    /// A unit was taken off its machine, and not placed on another.
    Unscheduled,
    /// A machine joined the cluster.
    MachineJoined,
    /// The lease of a machine expired.
    MachineLost,
    /// A machine announced that it leaves.
    MachineLeaving,
    /// A lost machine registered again.
    MachineReturned,
    /// An operator gave up a lost machine.
    MachineForgotten,
    /// A machine was lost several times within minutes: other machines get the new units.
    MachineUnstable,
    /// An unstable machine has not been lost for a while.
    MachineStable,
    /// Too many machines were lost at once: their units stay assigned to them.
    MassFailure,
    /// The mass failure is over, and the units of lost machines are moved as usual.
    MassFailureOver,
    /// The units of a drained machine have left it.
    Drained,
    /// A unit moves back to the machine that it was on before that one went down.
    Returning,
    /// The turn of a machine in a reboot has come.
    RebootStarted,
    /// A machine has rebooted, and its units run again.
    RebootFinished,
    /// A reboot has stopped at a machine.
    RebootFailed,
    /// A machine was elected leader.
    LeaderElected,
    /// The leader has begun to give a new version to the units of a service.
    RolloutStarted,
    /// All units of a service have the new version.
    RolloutFinished,
    /// A unit failed with the new version: the previous one is restored.
    RolloutFailed,
    /// All units of a service have the previous version again.
    RolloutRestored,
    /// The leader has begun a deployment of a set.
    DeploymentStarted,
    /// The canaries of a deployment run, and the rest waits for a promotion.
    DeploymentPaused,
    /// A set is as its latest deployment describes it.
    DeploymentFinished,
    /// A deployment has ended without success.
    DeploymentFailed,
    // Recorded by agents, except for `Pending`, which the leader records as well.
    /// A unit has started.
    Started,
    /// A unit has exited by itself.
    Exited,
    /// A unit was stopped.
    Stopped,
    /// A unit was restarted, because of `Restart=` or because it was unhealthy.
    Restarted,
    /// A unit fails its health check.
    Unhealthy,
    /// A unit that was unhealthy passes its health check.
    Ready,
    /// The processes of a unit were paused, because another machine could have taken its volume.
    Paused,
    /// A paused unit has continued.
    Resumed,
    /// A machine does not run a unit, because a condition is not met.
    Skipped,
    /// A unit has failed, or the agent could not carry out its assignment.
    Failed,
    /// No machine may run a unit, or its start waits until another machine has stopped it.
    Pending,
    /// A machine has got an address of a unit (`Address=`).
    AddressAdded,
    /// A machine was without an address of a unit, because its lease was not renewed in time.
    AddressLost,
    /// A unit was placed on a machine that lacks its latest data.
    DataLeftBehind,
    /// Another directory has become the valid one of a volume.
    VolumeChanged,
    /// A machine has failed to get a copy of a volume.
    VolumeCopyFailed,
    /// Processes that the cluster has not started were writing to a volume when it was closed.
    OtherWriters,
    /// The volumes of a unit were backed up.
    BackedUp,
    /// A backup of the volumes of a unit has failed.
    BackupFailed,
    /// fleetd started on a machine whose units were already running.
    Adopted,
    /// A lost machine is off: `fence_command` has succeeded, or an operator has said so.
    MachineFenced,
    /// `fence_command` has failed.
    FenceFailed,
    // Recorded when an operator asks for it.
    /// An operator asked to stop, unload, restart, reload or move a unit.
    Requested,
    /// A machine was cordoned.
    Cordoned,
    /// A drain of a machine began.
    Draining,
    /// A machine was uncordoned.
    Uncordoned,
    /// The replacement of the cluster's CA has begun.
    CaReplacing,
    /// Only certificates of the new CA count.
    CaReplaced,
    /// The store was restored, so a reader that follows the events may have missed some. Never stored.
    RecordsRestored,
}

/// A text that is not the name of an event kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown event kind {0:?}")]
pub struct EventKindError(String);

impl EventKind {
    /// All kinds.
    pub const ALL: [EventKind; 56] = [
        EventKind::Scheduled,
        EventKind::Updated,
        EventKind::Moved,
        EventKind::Unscheduled,
        EventKind::MachineJoined,
        EventKind::MachineLost,
        EventKind::MachineLeaving,
        EventKind::MachineReturned,
        EventKind::MachineForgotten,
        EventKind::MachineUnstable,
        EventKind::MachineStable,
        EventKind::MassFailure,
        EventKind::MassFailureOver,
        EventKind::Drained,
        EventKind::Returning,
        EventKind::RebootStarted,
        EventKind::RebootFinished,
        EventKind::RebootFailed,
        EventKind::LeaderElected,
        EventKind::RolloutStarted,
        EventKind::RolloutFinished,
        EventKind::RolloutFailed,
        EventKind::RolloutRestored,
        EventKind::DeploymentStarted,
        EventKind::DeploymentPaused,
        EventKind::DeploymentFinished,
        EventKind::DeploymentFailed,
        EventKind::Started,
        EventKind::Exited,
        EventKind::Stopped,
        EventKind::Restarted,
        EventKind::Unhealthy,
        EventKind::Ready,
        EventKind::Paused,
        EventKind::Resumed,
        EventKind::Skipped,
        EventKind::Failed,
        EventKind::Pending,
        EventKind::AddressAdded,
        EventKind::AddressLost,
        EventKind::DataLeftBehind,
        EventKind::VolumeChanged,
        EventKind::VolumeCopyFailed,
        EventKind::OtherWriters,
        EventKind::BackedUp,
        EventKind::BackupFailed,
        EventKind::Adopted,
        EventKind::MachineFenced,
        EventKind::FenceFailed,
        EventKind::Requested,
        EventKind::Cordoned,
        EventKind::Draining,
        EventKind::Uncordoned,
        EventKind::CaReplacing,
        EventKind::CaReplaced,
        EventKind::RecordsRestored,
    ];

    /// The name in records, in the API and in `fleetctl events`.
    pub fn as_str(self) -> &'static str {
        match self {
            EventKind::Scheduled => "scheduled",
            EventKind::Updated => "updated",
            EventKind::Moved => "moved",
            EventKind::Unscheduled => "unscheduled",
            EventKind::MachineJoined => "machine-joined",
            EventKind::MachineLost => "machine-lost",
            EventKind::MachineLeaving => "machine-leaving",
            EventKind::MachineReturned => "machine-returned",
            EventKind::MachineForgotten => "machine-forgotten",
            EventKind::MachineUnstable => "machine-unstable",
            EventKind::MachineStable => "machine-stable",
            EventKind::MassFailure => "mass-failure",
            EventKind::MassFailureOver => "mass-failure-over",
            EventKind::Drained => "drained",
            EventKind::Returning => "returning",
            EventKind::RebootStarted => "reboot-started",
            EventKind::RebootFinished => "reboot-finished",
            EventKind::RebootFailed => "reboot-failed",
            EventKind::LeaderElected => "leader-elected",
            EventKind::RolloutStarted => "rollout-started",
            EventKind::RolloutFinished => "rollout-finished",
            EventKind::RolloutFailed => "rollout-failed",
            EventKind::RolloutRestored => "rollout-restored",
            EventKind::DeploymentStarted => "deployment-started",
            EventKind::DeploymentPaused => "deployment-paused",
            EventKind::DeploymentFinished => "deployment-finished",
            EventKind::DeploymentFailed => "deployment-failed",
            EventKind::Started => "started",
            EventKind::Exited => "exited",
            EventKind::Stopped => "stopped",
            EventKind::Restarted => "restarted",
            EventKind::Unhealthy => "unhealthy",
            EventKind::Ready => "ready",
            EventKind::Paused => "paused",
            EventKind::Resumed => "resumed",
            EventKind::Skipped => "skipped",
            EventKind::Failed => "failed",
            EventKind::Pending => "pending",
            EventKind::AddressAdded => "address-added",
            EventKind::AddressLost => "address-lost",
            EventKind::DataLeftBehind => "data-left-behind",
            EventKind::VolumeChanged => "volume-changed",
            EventKind::VolumeCopyFailed => "volume-copy-failed",
            EventKind::OtherWriters => "other-writers",
            EventKind::BackedUp => "backed-up",
            EventKind::BackupFailed => "backup-failed",
            EventKind::Adopted => "adopted",
            EventKind::MachineFenced => "machine-fenced",
            EventKind::FenceFailed => "fence-failed",
            EventKind::Requested => "requested",
            EventKind::Cordoned => "cordoned",
            EventKind::Draining => "draining",
            EventKind::Uncordoned => "uncordoned",
            EventKind::CaReplacing => "ca-replacing",
            EventKind::CaReplaced => "ca-replaced",
            EventKind::RecordsRestored => "records-restored",
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

unitfile::serde_as_text!(EventKind);

impl FromStr for EventKind {
    type Err = EventKindError;

    fn from_str(text: &str) -> Result<Self, EventKindError> {
        EventKind::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text)
            .ok_or_else(|| EventKindError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_parse_from_their_names() {
        for kind in EventKind::ALL {
            assert_eq!(kind.as_str().parse(), Ok(kind));
        }
        assert!("exploded".parse::<EventKind>().is_err());
    }
}
