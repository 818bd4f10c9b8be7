//! Ends this machine's connections to [superseded](model::superseded) copies of units, so that their
//! clients connect to the successors.
//!
//! | module | runs in | |
//! |---|---|---|
//! | `publish` | fleetd | records where the units of this machine listen |
//! | `owners` | fleetd | decides which unit a socket belongs to |
//! | `follow` | fleetd | decides when a task is due |
//! | `task` | that task | ends and probes the connections in all network namespaces |

mod follow;
mod owners;
mod publish;
mod task;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use model::superseded::{Absence, SUPPORTED};
use parking_lot::Mutex;
use records::{Membership, Registry};
use tokio::sync::watch;
use tokio::time::Instant;

pub use publish::ThisMachine;
pub use task::{COMMAND, end_connections};

/// The work of this crate on one machine.
#[derive(Clone)]
pub struct Connections {
    registry: Registry,
    machine: Arc<dyn ThisMachine>,
    receipts: PathBuf,
    last_renewal: Arc<Mutex<Option<Instant>>>,
}

impl Connections {
    /// `receipts` is the directory that has a file for each unit of the cluster.
    pub fn new(registry: Registry, machine: Arc<dyn ThisMachine>, receipts: PathBuf) -> Self {
        Connections {
            registry,
            machine,
            receipts,
            last_renewal: Arc::default(),
        }
    }

    /// Works for as long as one registration of the machine lasts.
    #[boxed::future]
    pub async fn run(&self, membership: Membership) -> Infallible {
        let mut table = self.registry.watch_table::<Absence>("").await;
        let entries = watch::Sender::new(table.entries.clone());
        let forward = async {
            loop {
                table.changed().await;
                entries.send_if_modified(|known| {
                    let has_changed = *known != table.entries;
                    if has_changed {
                        known.clone_from(&table.entries);
                    }
                    has_changed
                });
            }
        };
        let publish = async {
            let mut changes = entries.subscribe();
            // cannot fail: this function has the sender
            _ = changes.wait_for(|it| it.contains_key(SUPPORTED)).await;
            self.publish_servers(&membership).await
        };
        tokio::select! {
            never = forward => never,
            never = publish => never,
            never = follow::follow_list(self.registry.own_conditions(), entries.subscribe()) => never,
            never = follow::probe_after_outages(&membership, &self.last_renewal) => never,
        }
    }
}
