//! What the guard does with a fenced unit or a replicated volume after the machine's lease has ended.
//!
//! A replicated volume and its units are *paused*, which can be undone. Any other fenced unit is
//! *revoked*: it must end. The crate `fence-guard` observes and acts.
//!
//! A lease that returns changes nothing here. Another machine may have taken over meanwhile, so fleetd
//! asks the records, and then confirms or revokes what is paused. The lease service revokes it too.

use std::time::Duration;

/// What the guard sees of a paused unit or volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Paused {
    /// Whether fleetd or the lease service has found that another machine has it.
    pub is_revoked: bool,
    /// Whether fleetd has found that it still belongs to this machine.
    pub is_confirmed: bool,
    /// Whether its processes still stand still. If they have ended, systemd may start new ones.
    pub is_still: bool,
}

/// What becomes of a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// It lasts.
    Hold,
    /// The processes continue.
    Resume,
    /// The processes are killed, and the resource is revoked.
    Kill,
}

/// Decides whether a pause lasts.
pub fn decide_pause(paused: Paused) -> Pause {
    if paused.is_revoked {
        Pause::Kill
    } else if paused.is_confirmed {
        Pause::Resume
    } else if paused.is_still {
        Pause::Hold
    } else {
        Pause::Kill
    }
}

/// What the guard sees of a unit or volume that the machine may no longer use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revoked {
    /// The time since the end of the lease.
    pub elapsed: Duration,
    /// For how long other machines let its processes outlast the lease.
    pub stop_time: Duration,
    /// Whether the orderly stop is still in progress.
    pub is_stopping: bool,
    /// Whether new processes are locked out.
    pub is_closed: bool,
    /// Whether it has processes.
    pub has_processes: bool,
}

/// The next step of the guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Look again in a moment.
    Wait,
    /// Lock new processes out, and kill the present ones.
    Close,
    /// Let fleetd have it again.
    Finish,
}

/// Returns the next step. The guard closes a unit or volume when its orderly stop has ended or is
/// overdue, and finishes only after that.
pub fn decide(revoked: Revoked) -> Step {
    let is_harmless = revoked.is_closed && !revoked.has_processes;
    if is_harmless {
        // wait even for a stop that has nothing left to end: if systemd handles it late, it hits
        // the next start
        return if revoked.is_stopping {
            Step::Wait
        } else {
            Step::Finish
        };
    }
    let is_overdue = revoked.elapsed >= revoked.stop_time;
    let has_stopped = !revoked.is_stopping && !revoked.has_processes;
    if is_overdue || has_stopped {
        Step::Close
    } else {
        Step::Wait
    }
}
