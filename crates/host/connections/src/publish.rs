//! Records where the units of this machine listen.
//!
//! The sockets come from the kernel: a unit need not declare its ports, and may declare one that another
//! program serves. `Port=` decides only about containers whose unit is unknown, as with Compose, and
//! about ports without a socket.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::superseded::{Server, Servers};
use model::{Machine, UnitState};
use network::Listeners;
use network_plan::{Listener, Owner, Protocol};
use records::Membership;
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
    let states = machine.states();
    let listeners = Vec::from_iter(
        listeners
            .into_iter()
            .filter(|it| it.protocol == Protocol::Tcp),
    );
    let (mut owned, mut anonymous) = (Vec::new(), Vec::new());
    for Listener { address, owner, .. } in &listeners {
        if let Owner::Unit(name) = owner
            && !address.ip().is_loopback()
        {
            match states.get_key_value(name.as_str()) {
                Some((unit, _)) => owned.push((unit.clone(), *address)),
                None => anonymous.push(*address),
            }
        }
    }
    // podman may publish a port through its firewall rules alone
    if !anonymous.is_empty() || machine.machine().podman.is_some() {
        for (port, unit) in machine.declared_ports().await {
            let is_free = listeners.iter().all(|it| it.address.port() != port);
            let everywhere = is_free.then_some((Ipv6Addr::UNSPECIFIED, port).into());
            let sockets = anonymous.iter().copied().filter(|it| it.port() == port);
            owned.extend(
                sockets
                    .chain(everywhere)
                    .map(|socket| (unit.clone(), socket)),
            );
        }
    }
    let mut servers: BTreeMap<UnitName, Server> = BTreeMap::new();
    for (unit, socket) in owned {
        let health = states.get(&unit).and_then(|state| state.health.as_ref());
        let server = servers.entry(unit).or_default();
        server.sockets.insert(socket);
        server
            .names
            .extend(health.into_iter().flat_map(|it| it.names.iter().cloned()));
    }
    servers
}
