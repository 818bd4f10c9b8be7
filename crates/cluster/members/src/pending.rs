//! Limits the connections of clients that have no valid certificate.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Maximum number of connections without a certificate.
const MAX_PENDING: usize = 512;

/// The connections of clients that have not shown a valid certificate, oldest first.
///
/// If there are too many, a new one closes the oldest one of the address that has most of them. A
/// stranger who opens connections can therefore not keep others from connecting.
#[derive(Debug, Default)]
pub(super) struct PendingConnections(Mutex<VecDeque<(IpAddr, Arc<CancellationToken>)>>);

/// One such connection, until it is dropped.
#[derive(Debug)]
pub(super) struct PendingConnection {
    all: Arc<PendingConnections>,
    closing: Arc<CancellationToken>,
}

impl PendingConnections {
    /// Adds a connection.
    pub(super) fn add(self: &Arc<Self>, address: IpAddr) -> PendingConnection {
        let closing = Arc::new(CancellationToken::new());
        let mut queue = self.0.lock();
        if queue.len() >= MAX_PENDING {
            let busiest = busiest_address(&queue);
            let oldest = queue
                .iter()
                .position(|(address, _)| Some(*address) == busiest);
            if let Some((_, oldest)) = oldest.and_then(|oldest| queue.remove(oldest)) {
                oldest.cancel();
            }
        }
        queue.push_back((sender(address), closing.clone()));
        PendingConnection {
            all: self.clone(),
            closing,
        }
    }
}

impl PendingConnection {
    /// Waits until the connection must be closed in favor of a newer one.
    pub(super) async fn displaced(&self) {
        self.closing.cancelled().await;
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        let mut queue = self.all.0.lock();
        queue.retain(|(_, closing)| !Arc::ptr_eq(closing, &self.closing));
    }
}

/// The address under which a client is counted. One host may use all addresses of an IPv6 /64.
fn sender(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// The address that has most connections.
fn busiest_address(queue: &VecDeque<(IpAddr, Arc<CancellationToken>)>) -> Option<IpAddr> {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for (address, _) in queue {
        *counts.entry(*address).or_default() += 1;
    }
    let busiest = counts.into_iter().max_by_key(|(_, count)| *count)?;
    Some(busiest.0)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn many_addresses_of_one_ipv6_network_displace_only_each_other() {
        let all = Arc::new(PendingConnections::default());
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let member = all.add(address(2, 1));
        let stranger = Vec::from_iter((0..1000).map(|host| all.add(address(1, host))));
        assert!(stranger[0].closing.is_cancelled() && !member.closing.is_cancelled());
    }

    #[test]
    fn new_connection_closes_the_oldest_one_of_the_busiest_address() {
        let all = Arc::new(PendingConnections::default());
        let address = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        let others = [all.add(address(1)), all.add(address(2))];
        let busy: Vec<PendingConnection> = (2..=MAX_PENDING).map(|_| all.add(address(3))).collect();
        let closed = |connection: &PendingConnection| connection.closing.is_cancelled();
        assert!(closed(&busy[0]));
        assert!(!others.iter().chain(&busy[1..]).any(closed));
        drop((others, busy));
        assert!(all.0.lock().is_empty());
    }
}
