//! How far an operation, a rollout or a deployment is as a whole. [`Progress`](crate::Progress) says
//! the same about each of its units.
//!
//! | record | while it is active | at its end |
//! |---|---|---|
//! | operation | `running` | `succeeded`, `failed`, `cancelled` |
//! | rollout | `requested`, `running`, `restoring` | `succeeded`, `failed` |
//! | deployment | `preparing`, `running`, `paused`, `pruning` | `succeeded`, `failed`, `replaced`, `cancelled` |
//!
//! The previous release cannot read a record with a phase from another row.

use crate::enum_names::names;

/// How far an operation, a rollout or a deployment is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Phase {
    /// The leader has not begun.
    Requested,
    /// Data is being backed up or restored, or new units that others need are being loaded.
    Preparing,
    /// The units change.
    #[default]
    Running,
    /// The canaries run, and the other units wait for a promotion.
    Paused,
    /// A target has failed, so all targets get the previous version back.
    Restoring,
    /// Units that the set no longer has are being removed.
    Pruning,
    /// All changes have succeeded.
    Succeeded,
    /// A change has failed, and any rollback has ended.
    Failed,
    /// A later deployment has taken over before the end.
    Replaced,
    /// It was ended early, for example because the records were restored from a backup.
    Cancelled,
}

names! { Phase:
    Requested "requested",
    Preparing "preparing",
    Running "running",
    Paused "paused",
    Restoring "restoring",
    Pruning "pruning",
    Succeeded "succeeded",
    Failed "failed",
    Replaced "replaced",
    Cancelled "cancelled",
}

impl Phase {
    /// Whether units may still change.
    pub fn is_active(self) -> bool {
        !matches!(
            self,
            Phase::Succeeded | Phase::Failed | Phase::Replaced | Phase::Cancelled
        )
    }
}
