//! `fleet:fence.service`: ends fenced units and pauses the writers of replicated volumes before another
//! machine may take them over. [`model::fence`] describes the protocol, and [`agent_plan::guard`] decides.
//!
//! fleetd writes the end of the machine's lease to a file at each renewal. When that time passes, each
//! guarded [`Resource`] is *paused* or *revoked*. A paused one waits until fleetd confirms or revokes it.
//! The guard asks systemd to stop a revoked one, and kills what is late.
//!
//! The guard does not rely on systemd: a stop job waits for the units that are ordered after it, a start
//! job replaces it, and no job runs during a reload. All state is in files, so the guard can be restarted
//! at any time. systemd in turn keeps the guard running, with or without fleetd.
//!
//! | file | content |
//! |---|---|
//! | `files` | what fleetd and the guard tell each other |
//! | `watch` | the loop of the guard, on a real or a simulated [`Host`] |
//! | `linux` | the real host |
//! | `freezer` | makes the processes of a unit stand still |
//! | `writers` | finds the processes that write to a directory |
//! | `last_resort.sh` | ends the fenced units if the guard cannot run |

mod files;
pub mod freezer;
mod linux;
mod watch;
mod writers;

use std::time::Duration;

pub use files::{DROP_IN_NAME, GuardFiles, Resource, TOKEN_NAME};
pub use linux::serve;
pub use watch::{Host, watch};
pub use writers::{other_writers, send, writers};

/// The service of the guard.
pub const SERVICE: &str = model::own_service::FENCE.name;

/// The service that renews the lease while fleetd is down. A shutdown stops it after the fenced units.
pub const LEASE_SERVICE: &str = model::own_service::LEASE.name;

/// The time after which systemd restarts a guard that hangs. The next one must pause the writers
/// before a successor takes their volume, 2.6 s after the end of the lease.
pub const WATCHDOG: Duration = Duration::from_millis(1500);

/// The shell script that systemd runs whenever the guard has ended. Its argument is
/// [`GuardFiles::runtime_units`].
pub const LAST_RESORT: &str = include_str!("last_resort.sh");

/// The unit file of the guard, without its commands. Nothing stops the guard: a shutdown or
/// `systemctl isolate` may take longer to stop the units than the lease lasts, and
/// `systemctl stop 'fleet*'` leaves them running. It restarts without a delay, because writers may
/// be running beside a successor meanwhile. [`LAST_RESORT`] slows a series of failures down, and
/// must run often enough even if each start hangs.
pub const UNIT_FILE: &str = "\
# written by fleetd; ends fenced units and pauses the writers of replicated volumes when the machine's lease ends
[Unit]
Description=Guard of this machine's fleet lease
DefaultDependencies=no
IgnoreOnIsolate=yes
RefuseManualStop=yes
StartLimitIntervalSec=0
CollectMode=inactive-or-failed
[Service]
Type=notify
Restart=on-failure
RestartForceExitStatus=SIGTERM SIGINT SIGHUP
RestartSec=0
TimeoutStartSec=2
TimeoutStartFailureMode=kill
WatchdogSignal=SIGKILL
Nice=-10
CPUWeight=1000
OOMScoreAdjust=-900
NoNewPrivileges=yes
";
