//! What the guard does with a fenced unit or a replicated volume after the machine's lease has ended.
//!
//! The crate `guard` observes and acts. A lease that returns changes nothing here: another machine may
//! have taken over meanwhile, so fleetd must ask the records before it uses the unit or volume again.

use std::time::Duration;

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

/// Returns the next step.
pub fn decide(revoked: Revoked) -> Step {
    let is_late = revoked.elapsed >= revoked.stop_time;
    let has_stopped = !revoked.is_stopping && !revoked.has_processes;
    let is_harmless = revoked.is_closed && !revoked.has_processes;
    if !is_harmless && (is_late || has_stopped) {
        Step::Close
    } else if has_stopped {
        Step::Finish
    } else {
        // wait even for a stop that has nothing left to end: if systemd handles it late, it hits
        // the next start
        Step::Wait
    }
}
