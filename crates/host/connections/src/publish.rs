//! Records where the units of this machine listen.
//!
//! The sockets come from the kernel: a unit need not declare its ports, and may declare one that another
//! program serves. `Port=` decides only about containers whose unit is unknown, as with Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::superseded::{Server, Servers};
use model::{Machine, UnitState};
use network::Listeners;
use network_plan::{Listener, Owner, Protocol};
use records::Membership;
use tokio::sync::OnceCell;
use tokio::time::sleep;
use unitfile::UnitName;

use crate::Connections;

/// A program opens its ports some time after its start. After each change, the sockets are therefore
/// read at doubling intervals. Later ports show in the machine's conditions.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LAST_PAUSE: Duration = Duration::from_secs(16);

/// What the daemon knows about its machine.
pub trait ThisMachine: Send + Sync {
    /// The machine as it is registered now.
    fn machine(&self) -> Machine;
    /// The states of its units.
    fn states(&self) -> BTreeMap<UnitName, UnitState>;
    /// The unit of each `Port=`.
    fn declared_ports(&self) -> BoxFuture<'_, BTreeMap<u16, UnitName>>;
    /// The addresses of its units.
    fn floating_addresses(&self) -> BTreeSet<IpAddr>;
    /// Returns a future that ends at the first change of any of these after this call.
    fn changed(&self) -> BoxFuture<'static, ()>;
}

impl Connections {
    pub(crate) async fn publish_servers(&self, membership: &Membership) -> Infallible {
        let mut listeners = Listeners::default();
        let mut conditions = self.registry.own_conditions().subscribe();
        let (mut published, mut pause) = (None, FIRST_PAUSE);
        loop {
            let (changed, epoch) = (self.machine.changed(), self.registry.epoch());
            // the machine's checks report a failure
            _ = listeners.scan(&self.receipts).await;
            let machine = self.machine.machine();
            let servers = Servers {
                sets_ttl: !machine.early_expiry,
                addresses: machine.all_addresses().collect(),
                floating: self.machine.floating_addresses(),
                units: servers(listeners.known(), &*self.machine).await,
            };
            if published.as_ref() != Some(&servers) {
                let written = membership.put_servers(&servers).await;
                published = written.is_ok().then_some(servers);
            }
            let looks_again = pause <= LAST_PAUSE || published.is_none();
            tokio::select! {
                () = sleep(pause.min(LAST_PAUSE)), if looks_again => {
                    pause = pause.min(LAST_PAUSE) * 2;
                    continue;
                }
                () = changed => pause = FIRST_PAUSE,
                Ok(()) = conditions.changed() => {}
                // a restore brings an earlier record back
                () = self.registry.required_epoch_after(epoch) => published = None,
            }
            // collect the changes of a batch of units
            sleep(FIRST_PAUSE).await;
        }
    }
}

/// Returns the units of the cluster that accept TCP connections from other machines.
async fn servers(
    listeners: BTreeSet<Listener>,
    machine: &dyn ThisMachine,
) -> BTreeMap<UnitName, Server> {
    let (states, declared_ports) = (machine.states(), OnceCell::new());
    let mut servers: BTreeMap<UnitName, Server> = BTreeMap::new();
    for Listener {
        protocol,
        address,
        owner,
    } in listeners
    {
        let Owner::Unit(owner) = owner else { continue };
        if protocol != Protocol::Tcp || address.ip().is_loopback() {
            continue;
        }
        let mut found = states.get_key_value(owner.as_str());
        // the owner is an engine, or a container whose unit is unknown
        if found.is_none() {
            let ports = declared_ports
                .get_or_init(|| machine.declared_ports())
                .await;
            found = ports
                .get(&address.port())
                .and_then(|it| states.get_key_value(it));
        }
        if let Some((unit, state)) = found {
            let server = servers.entry(unit.clone()).or_default();
            server.sockets.insert(address);
            let names = state.health.iter().flat_map(|health| &health.names);
            server.names.extend(names.cloned());
        }
    }
    servers
}
