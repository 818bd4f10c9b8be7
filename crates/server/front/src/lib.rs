//! The front: Caddy on several machines, with certificates that the cluster keeps.
//!
//! Each machine of the front gives its Caddy the configuration that follows from the records. The leader
//! orders the certificates. Caddy serves without fleetd, and stops when its routes expire.
//!
//! A site is a host name with its settings. A route leads the requests of a domain to one instance,
//! and expires unless it is renewed. The vault is the encrypted part of the records.
//!
//! | file | content |
//! |---|---|
//! | `follow` | reads the records, and confirms that they are current |
//! | `source` | where the domains and instances come from: the leader's table, or all records |
//! | `router` | renews the routes, from the records or from the answers of machines |
//! | `keeper` | renews them while fleetd is down or hangs |
//! | `server` | gives this machine's Caddy the sites that it accepts, and reports |
//! | `monitor` | counts the requests of each domain, and publishes which domains fail |
//! | `tail` | reads the new lines of Caddy's log of requests |
//! | `visit` | requests a domain as a visitor would |
//! | `guard` | the service that stops Caddy when the routes expire |
//! | `departure` | closes the front when the machine leaves |
//! | `caddy` | drives the program and its service |
//! | `issuer` | orders certificates, and replaces their keys after a leak |
//! | `keys` | creates the account, and checks certificates |

mod caddy;
mod departure;
mod follow;
pub mod guard;
mod issuer;
mod keeper;
mod keys;
mod monitor;
mod router;
mod server;
mod source;
mod tail;
mod visit;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::WebUi;
use dns::NameFiles;
use front_plan::Front;
use futures_util::future::BoxFuture;
use members::{ClusterHandle, Vault};
use model::Machine;
use records::Registry;
use tokio::sync::watch;

pub use caddy::{adapt, definitions, http_port, uninstall};
pub use departure::{Departure, leave};
pub use follow::Follower;
pub use front_plan::routes::{Answer, Instance};
pub use keeper::RouteKeeper;
pub use keys::{check_certificate, new_account};
pub use monitor::Monitor;
pub use router::{ANSWER_PATH, written_routes};

/// Without a confirmation for this long, the records are out of reach.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often Caddy is checked, and certificates that have become due are noticed.
const INTERVAL: Duration = Duration::from_secs(10);

/// What a machine knows of the front.
#[derive(Clone, Default)]
pub struct View {
    /// The front. Only the leader's has the other machines and their reports.
    pub front: Arc<Front>,
    leads: bool,
}

/// What the front knows about its machine without the records.
pub trait ThisMachine: Send + Sync {
    /// The machine as it would register.
    fn machine(&self) -> Machine;
    /// Its web UI, if that has a permanent address.
    fn web_ui(&self) -> Option<&WebUi>;
    /// What it tells the fronts now.
    fn answer(&self) -> BoxFuture<'_, io::Result<Answer>>;
}

/// Does this machine's part. `names` is none if it does not serve the cluster's DNS names.
#[boxed::future]
pub async fn run(
    cluster: ClusterHandle,
    registry: Registry,
    local: Arc<dyn ThisMachine>,
    names: Option<NameFiles>,
    monitor: Monitor,
) -> Result<(), Infallible> {
    let (machine, vault) = (cluster.machine.clone(), Vault(cluster.records.clone()));
    let follower = Follower::new(machine.clone(), registry.clone(), vault.clone());
    let (view, confirmed) = (&follower.view, &follower.confirmed);
    // what the router asks of the server
    let duty = watch::Sender::default();
    let router = router::Router::new(&cluster, &registry, &*local, names.as_ref());
    tokio::select! {
        () = follower.run() => Ok(()),
        () = Box::pin(router.run(view.subscribe(), confirmed.subscribe(), &duty)) => Ok(()),
        () = Box::pin(server::run(&machine, &vault, registry.own_conditions(), names.as_ref(), local.web_ui(), duty.subscribe())) => Ok(()),
        () = Box::pin(monitor.run(registry.own_conditions(), duty.subscribe())) => Ok(()),
        () = Box::pin(issuer::run(&vault, view.subscribe())) => Ok(()),
        () = Box::pin(issuer::replace_keys(&vault, &cluster, view.subscribe())) => Ok(()),
    }
}

/// Waits for a change, or for the next regular look at an enabled front.
async fn next(view: &mut watch::Receiver<View>) -> View {
    let limit = if view.borrow().front.settings.enabled {
        INTERVAL
    } else {
        Duration::MAX
    };
    _ = tokio::time::timeout(limit, view.changed()).await;
    view.borrow_and_update().clone()
}
