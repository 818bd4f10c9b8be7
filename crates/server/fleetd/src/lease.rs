//! Keeps the machine's lease while fleetd restarts or stalls, so that the cluster takes neither for a
//! failure of the machine.
//!
//! fleetd starts `fleet:lease.service`, which waits for its end. The service then does the two things that
//! cannot wait, for up to [`MAX_ABSENCE`]: it renews the lease, and it sends snapshots to the replicas of
//! the machine's volumes. The lease keeps its length, so a machine that dies meanwhile is lost as soon as
//! any other. A starting fleetd renews the lease in the same way, until its agent runs.
//!
//! The service also keeps the routes of the front, for as long as fleetd is down or hangs.
//!
//! | file | content |
//! |---|---|
//! | `renewal` | renews the lease, and extends what depends on it |
//! | `handoff` | fleetd's side of the service |
//! | `service` | the service |
//! | `absence` | keeps the lease in fleetd's place, and tells the cluster |
//! | `stall` | notices a fleetd that stands still |
//! | `port` | answers replicas and other fronts on the cluster's port |
//! | `replicas` | pauses the writers if no replica gets their writes; ends them when the volume leaves |

mod absence;
mod handoff;
mod port;
mod renewal;
mod replicas;
mod service;
mod stall;

use std::time::Duration;

pub(crate) use handoff::{Handoff, LeaseService};
pub use renewal::{Grants, renew, renew_inherited};
pub use service::serve;

/// For how long the lease outlasts fleetd.
pub const MAX_ABSENCE: Duration = Duration::from_secs(120);

/// The time after which systemd restarts a service that hangs. The lease outlasts that.
pub const WATCHDOG: Duration = Duration::from_secs(2);
