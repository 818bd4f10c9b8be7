//! Ends the connections to superseded units, under each membership of this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use agent::Agent;
use connections::{Connections, ThisMachine};
use futures_util::future::BoxFuture;
use model::network::NetworkState;
use model::{Machine, UnitState};
use tokio::sync::watch;
use unitfile::UnitName;

use super::Daemon;
use super::membership::{MembershipReceiver, Registration, membership_changed, next_membership};

impl Daemon {
    pub(super) fn start_connections(
        &self,
        receipts: PathBuf,
        network: watch::Receiver<Option<NetworkState>>,
    ) {
        let sources = Sources {
            agent: self.agent.clone(),
            registration: self.registration.subscribe(),
            network,
        };
        let connections = Connections::new(self.registry.clone(), Arc::new(sources), receipts);
        let memberships = self.memberships.clone();
        let run = move || run(connections.clone(), memberships.clone());
        self.components.agent.spawn_supervised("connections", run);
    }
}

async fn run(
    connections: Connections,
    mut memberships: MembershipReceiver,
) -> Result<(), Infallible> {
    loop {
        let membership = next_membership(&mut memberships).await;
        tokio::select! {
            never = connections.run(membership) => match never {},
            () = membership_changed(&mut memberships) => {}
        }
    }
}

struct Sources {
    agent: Arc<Agent>,
    registration: watch::Receiver<Registration>,
    network: watch::Receiver<Option<NetworkState>>,
}

impl ThisMachine for Sources {
    fn machine(&self) -> Machine {
        Machine {
            network: self.network.borrow().clone().map(Box::new),
            ..self.registration.borrow().machine.clone()
        }
    }

    fn states(&self) -> BTreeMap<UnitName, UnitState> {
        self.agent.states()
    }

    fn declared_ports(&self) -> BoxFuture<'_, BTreeMap<u16, UnitName>> {
        self.agent.declared_ports()
    }

    fn floating_addresses(&self) -> BTreeSet<IpAddr> {
        self.agent.addresses().into_keys().collect()
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        let (mut registration, mut network) = (self.registration.clone(), self.network.clone());
        registration.mark_unchanged();
        network.mark_unchanged();
        let mut states = self.agent.state_changes();
        Box::pin(async move {
            tokio::select! {
                Ok(()) = states.changed() => {}
                Ok(()) = registration.changed() => {}
                Ok(()) = network.changed() => {}
                else => std::future::pending().await,
            }
        })
    }
}
