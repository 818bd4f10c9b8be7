//! The front: Caddy on several machines, with certificates that the cluster keeps.
//!
//! Each machine of the front gives its Caddy the configuration that follows from the records. The leader
//! orders the certificates. Caddy keeps serving without fleetd.
//!
//! | file | content |
//! |---|---|
//! | `server` | keeps this machine's Caddy as the records say, and reports |
//! | `caddy` | drives the program and its service |
//! | `issuer` | orders certificates |
//! | `keys` | creates the account, and checks certificates |

mod caddy;
mod issuer;
mod keys;
mod server;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use front_plan::{Front, PREFIX, Records};
use members::Vault;
use model::MachineId;
use records::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub use caddy::{adapt, uninstall};
pub use keys::{check_certificate, new_account};

/// How often Caddy is checked, and certificates that have become due are noticed.
const INTERVAL: Duration = Duration::from_secs(10);

/// The front, and the leader.
type View = (Arc<Front>, Option<MachineId>);

/// Does this machine's part. `has_names`: it serves the cluster's DNS names.
///
/// # Errors
/// The vault cannot be read.
#[boxed::future]
pub async fn run(
    machine: MachineId,
    registry: Registry,
    vault: Vault,
    has_names: bool,
) -> io::Result<()> {
    let (records, view) = (watch::Sender::default(), watch::Sender::default());
    tokio::select! {
        failed = vault.follow(PREFIX, Records::enter, &records) => failed,
        () = Box::pin(follow(&registry, records.subscribe(), &view)) => Ok(()),
        () = Box::pin(server::run(&machine, &vault, has_names, view.subscribe())) => Ok(()),
        () = Box::pin(issuer::run(&machine, &vault, view.subscribe())) => Ok(()),
    }
}

/// Reads the units only while the front is enabled.
async fn follow(
    registry: &Registry,
    mut records: watch::Receiver<Records>,
    view: &watch::Sender<View>,
) {
    let publish = |records: &Records, cluster: &model::Cluster| {
        view.send_replace((
            Arc::new(Front::new(records.clone(), cluster)),
            cluster.leader.clone(),
        ));
    };
    while records.changed().await.is_ok() {
        if records.borrow().is_enabled() {
            let mut mirror = registry.mirror().await;
            while records.borrow().is_enabled() {
                let started = Instant::now();
                publish(&records.borrow_and_update(), mirror.cluster());
                sleep((started.elapsed() * 20).max(Duration::from_millis(100))).await;
                tokio::select! {
                    _ = mirror.changed() => {}
                    _ = records.changed() => {}
                }
            }
        }
        let latest = records.borrow();
        if !latest.is_enabled() {
            publish(&latest, &model::Cluster::default());
        }
    }
}

/// Waits for a change, or for the next regular look at an enabled front.
async fn next(view: &mut watch::Receiver<View>) -> View {
    let limit = if view.borrow().0.settings.enabled {
        INTERVAL
    } else {
        Duration::MAX
    };
    _ = tokio::time::timeout(limit, view.changed()).await;
    view.borrow_and_update().clone()
}
