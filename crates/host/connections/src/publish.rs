//! Records where the units of this machine listen.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::superseded::Servers;
use model::{Machine, UnitState};
use network::Listeners;
use records::Membership;
use tokio::time::sleep;
use unitfile::UnitName;

use crate::Connections;
use crate::owners::Found;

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
        let (mut listeners, mut units) = (Listeners::default(), BTreeMap::new());
        let mut conditions = self.registry.own_conditions().subscribe();
        let (mut published, mut pause) = (None, FIRST_PAUSE);
        loop {
            let (changed, epoch) = (self.machine.changed(), self.registry.epoch());
            // the machine's checks report a failure
            _ = listeners.scan(&self.receipts).await;
            let machine = self.machine.machine();
            let mut found = Found::new(
                listeners.known(),
                self.machine.states(),
                machine.all_addresses().collect(),
            );
            // podman may publish a port through its firewall rules alone
            if found.has_unknown_owners() || machine.podman.is_some() {
                found.declared_ports = self.machine.declared_ports().await;
            }
            units = found.servers(&units);
            let servers = Servers {
                sets_ttl: !machine.early_expiry,
                addresses: found.addresses,
                floating: self.machine.floating_addresses(),
                units: units.clone(),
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
