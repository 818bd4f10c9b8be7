//! Publishes the ports on which the units of this machine really listen.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;

use model::condition::{Condition, Subject};
use model::requirements::PortRange;
use network::{FIRST_EPHEMERAL_PORT, Listeners};
use network_plan::{Listener, Owner, Protocol};

use crate::Inspector;

/// The most records of one kind for one unit.
const MAX_RANGES: usize = 32;

pub(crate) struct ListenerCheck {
    receipts: PathBuf,
    listeners: Listeners,
    published: BTreeSet<Subject>,
}

impl ListenerCheck {
    pub(crate) fn new(receipts: PathBuf) -> Self {
        ListenerCheck {
            receipts,
            listeners: Listeners::default(),
            published: BTreeSet::new(),
        }
    }
}

impl Inspector {
    /// Publishes who listens on a port of this machine that has just answered, unless that is known.
    pub(crate) async fn identify_listener(&self, port: u16) {
        if !self.listeners.lock().await.listeners.has_tcp_port(port) {
            self.check_listeners().await;
        }
    }

    pub(crate) async fn check_listeners(&self) {
        let (check, own) = (
            &mut *self.listeners.lock().await,
            self.registry.own_conditions(),
        );
        match check.listeners.scan(&check.receipts).await {
            Ok(()) => own.remove(&Subject::Listeners),
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                own.set(Subject::Listeners, Condition::failed(error.to_string()))
            }
            Err(error) => own.set(Subject::Listeners, Condition::unknown(error.to_string())),
        }
        let found = subjects(check.listeners.known());
        for ended in check.published.difference(&found) {
            own.remove(ended);
        }
        for subject in &found {
            own.set(subject.clone(), Condition::passed());
        }
        check.published = found;
    }
}

/// The sockets of a unit, either inside the private network or outside of it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UnitSockets {
    unit: String,
    is_private: bool,
}

/// Groups the ports of each unit into ranges, private ones separately. Leaves out loopback
/// addresses, and UDP sockets on ephemeral ports, which are taken for clients.
fn subjects(listeners: BTreeSet<Listener>) -> BTreeSet<Subject> {
    let mut ports: BTreeMap<UnitSockets, Vec<u16>> = BTreeMap::new();
    for Listener {
        protocol,
        address,
        owner,
    } in listeners
    {
        if let Owner::Unit(unit) = owner
            && (protocol == Protocol::Tcp || address.port() < FIRST_EPHEMERAL_PORT)
            && !address.ip().is_loopback()
        {
            let is_private = network::is_inside(address.ip());
            ports
                .entry(UnitSockets { unit, is_private })
                .or_default()
                .push(address.port());
        }
    }
    let of_unit = |(UnitSockets { unit, is_private }, ports): (UnitSockets, Vec<u16>)| {
        let subject = if is_private {
            Subject::PrivateListener
        } else {
            Subject::Listener
        };
        let ranges = PortRange::merge(ports).into_iter().take(MAX_RANGES);
        ranges.map(move |range| subject(unit.clone(), range))
    };
    ports.into_iter().flat_map(of_unit).collect()
}
