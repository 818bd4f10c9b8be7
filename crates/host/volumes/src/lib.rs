//! Copies, replicates and backs up the volumes of one machine. `volume-plan` decides; this crate
//! observes and acts.
//!
//! rsync, btrfs and restic handle the data. fleetd has no right to mount or to change owners, so they run
//! in [tasks](task): short services of systemd. A task reaches another machine through a *session*, which
//! the two fleetds carry over the cluster's TLS (`─` is within a machine, `═` between machines):
//!
//! ```text
//! task ─ socket ─ fleetd ═ TLS ═ fleetd ─ pipes ─ task
//! ```
//!
//! | file | content |
//! |---|---|
//! | `machine` | what all parts share, and the loop that runs them |
//! | `ledger` | the machine's notes about its volumes, on its disk |
//! | `place`, `images`, `files` | where a volume is, and its image; walks through its files |
//! | `inventory`, `outside_links` | finds the volumes on the disks, and publishes them; data that they only link to |
//! | `keeper` | follows the plan for one managed volume |
//! | `in_sync` | records which replicas keep up |
//! | `replication` | waits for replicas, before a shutdown and after a restore |
//! | `departure` | lets machines shut down in any order |
//! | `other_writers` | names the processes outside of a volume's units that an operation affects |
//! | `sender` | sends snapshots while fleetd is down |
//! | `backup` | makes, finds, verifies, restores and deletes backups |
//! | `check_requests` | asks for a check of the backups |
//! | `requests` | restores, adopts and removes volumes for an operator |
//! | `adopt` | continues with a state that the machine has |
//! | `deployments` | makes and restores the backups that deployments ask for |
//! | `protocol`, `sessions` | the kinds of sessions; both ends of one in fleetd |
//! | `launch`, `task` | starts a task; what it does |
//!
//! The *holder* of a volume is the machine with the valid data. A replicated volume lives in an
//! *image*, a file with a btrfs file system. Data that is *set aside* is kept under another name
//! instead of being deleted.

mod adopt;
mod backup;
mod check_requests;
mod departure;
mod deployments;
mod files;
mod images;
mod in_sync;
mod inventory;
mod keeper;
mod launch;
mod ledger;
mod machine;
mod operation;
mod other_writers;
mod outside_links;
mod place;
mod progress;
mod protocol;
mod replication;
mod requests;
mod sender;
mod sessions;
pub mod task;

use os::time::{since_epoch, unix_time};

pub use machine::{Options, Volumes};
pub use protocol::{SESSION_PATH, Session};
pub use sender::{SnapshotSender, superseded};
pub use volume_plan::Replication;

/// The directory of fleetd's runtime files, to which `model::volume::permit_path` refers.
const RUNTIME_DIRECTORY: &str = "/run/fleet";

/// The locks of tasks, and the socket for their sessions.
const TASK_DIRECTORY: &str = "/run/fleet/volume-tasks";

/// The name of the output of `VolumeDump=` in a backup.
const DUMP_PATH: &str = "/dump";

/// Random bytes in hexadecimal digits.
fn random_text(bytes: usize) -> anyhow::Result<String> {
    use ring::rand::SecureRandom;
    let mut random = vec![0; bytes];
    let filled = ring::rand::SystemRandom::new().fill(&mut random);
    filled.map_err(|_| anyhow::anyhow!("the kernel has no random numbers"))?;
    Ok(hex::encode(random))
}
