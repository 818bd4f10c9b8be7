//! What the relay answers to a group of units, and the addresses at which it does.
//!
//! The relay has an address for each view and each of the machine's name servers. The address of a
//! query therefore says whose names it means, and which server gets it otherwise.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::AddressFilter;
use crate::resolv_conf::MAX_SERVERS;

/// The addresses of the relay. They are link-local, and apart from those that clouds use.
pub(crate) const NETWORK: Ipv4Addr = Ipv4Addr::new(169, 254, 152, 0);
pub(crate) const PREFIX: u32 = 21;

/// Each view has a block of four addresses, and leaves the first unused. View 0 has 169.254.152.1
/// to .3 for the three name servers, and view 1 has .5 to .7.
const ADDRESSES_PER_VIEW: usize = MAX_SERVERS + 1;
pub(crate) const MAX_VIEWS: usize = (1 << (u32::BITS - PREFIX)) / ADDRESSES_PER_VIEW;

/// All that makes the lookups of one unit differ from those of another.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct View {
    /// The namespace whose units have the short names.
    pub namespace: Option<String>,
    /// The servers for other names, if they are not the machine's.
    pub servers: Vec<IpAddr>,
    /// Which servers the unit could reach itself.
    pub filter: AddressFilter,
}

impl View {
    /// Returns the servers that the units would ask without the cluster's names.
    pub(crate) fn servers(&self, machines: &[SocketAddr]) -> Vec<SocketAddr> {
        if self.servers.is_empty() {
            return machines.to_vec();
        }
        let own = self.servers.iter().take(MAX_SERVERS);
        own.map(|ip| SocketAddr::new(*ip, 53)).collect()
    }
}

/// One address of the relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RelayAddress {
    /// The number of the view.
    pub(crate) view: usize,
    /// The position of the name server that it stands for.
    pub(crate) server: usize,
}

impl RelayAddress {
    pub(crate) fn of(ip: Ipv4Addr) -> Option<RelayAddress> {
        let offset = ip.to_bits().checked_sub(NETWORK.to_bits())? as usize;
        let server = (offset % ADDRESSES_PER_VIEW).checked_sub(1)?;
        let view = offset / ADDRESSES_PER_VIEW;
        (view < MAX_VIEWS).then_some(RelayAddress { view, server })
    }

    pub(crate) fn ip(self) -> Ipv4Addr {
        let offset = self.view * ADDRESSES_PER_VIEW + self.server + 1;
        Ipv4Addr::from_bits(NETWORK.to_bits() + offset as u32)
    }
}

/// Returns the addresses of a view for the first `count` name servers.
pub(crate) fn addresses(view: usize, count: usize) -> Vec<IpAddr> {
    let address = |server| RelayAddress { view, server }.ip().into();
    (0..count.clamp(1, MAX_SERVERS)).map(address).collect()
}
