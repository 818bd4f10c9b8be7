//! `fleet:fence.service`: ends fenced units and pauses the writers of replicated volumes before another
//! machine may take them over. [`model::fence`] describes the protocol, and [`agent_plan::guard`] decides.
//!
//! fleetd writes the end of the machine's lease to a file at each renewal. When that time passes, each
//! guarded [`Resource`] is *paused* or *revoked*. A paused one waits until fleetd confirms or revokes it.
//! The guard asks systemd to stop a revoked one, and kills what is late.
//!
//! The guard does not rely on systemd: a stop job waits for the units that are ordered after it, a start
//! job replaces it, and no job runs during a reload. All state is in files, so the guard can be restarted
//! at any time.
//!
//! | file | content |
//! |---|---|
//! | `files` | what fleetd and the guard tell each other |
//! | `watch` | the loop of the guard, on a real or a simulated [`Host`] |
//! | `linux` | the real host |
//! | `freezer` | makes the processes of a unit stand still |
//! | `writers` | finds the processes that write to a directory |
//! | `earlier_release` | the lease of a fleetd before 1.5.0 |

mod earlier_release;
mod files;
pub mod freezer;
mod linux;
mod watch;
mod writers;

pub use files::{DROP_IN_NAME, GuardFiles, Resource, TOKEN_NAME};
pub use linux::serve;
pub use watch::{Host, watch};
pub use writers::{other_writers, send, writers};

/// The service of the guard.
pub const SERVICE: &str = model::own_service::FENCE.name;

/// The service that renews the lease while fleetd is down. A shutdown stops it after the fenced units.
pub const LEASE_SERVICE: &str = model::own_service::LEASE.name;

/// The unit file of the guard, without `ExecStart=`. Neither a shutdown nor `systemctl isolate` stops
/// it, because they may take longer to stop the units than the lease lasts.
pub const UNIT_FILE: &str = "\
# written by fleetd; ends fenced units and pauses the writers of replicated volumes when the machine's lease ends
[Unit]
Description=Guard of this machine's fleet lease
DefaultDependencies=no
IgnoreOnIsolate=yes
StartLimitIntervalSec=0
CollectMode=inactive-or-failed
[Service]
Type=notify
Restart=on-failure
RestartForceExitStatus=SIGTERM SIGINT SIGHUP
RestartSec=200ms
Nice=-10
CPUWeight=1000
OOMScoreAdjust=-900
NoNewPrivileges=yes
";
