//! Notices when this machine's address or networks differ from what it has registered.
//!
//! A machine has two addresses, which may differ. `Machine::address` is in its registration, and is
//! by default the IPv4 address on the interface with the default route. `OwnAddress` is where other
//! members reach its fleetd. The first follows the second only if an administrator has selected an
//! address, or the machine has only IPv6.

use std::io;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use address::{Interfaces, NetworkWatch};
use members::{AddressReader, OwnAddress, ThisMember, first_address};
use model::Machine;
use tokio::time::{Instant, sleep_until};

use crate::config::Config;
use crate::machine::{MachineFacts, set_networks};

/// Interval between checks whether the machine's address has changed. A check at each change of an
/// interface would publish what a network manager leaves for a moment.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Follows the address and the networks of this machine.
pub(crate) struct NetworkChanges {
    facts: MachineFacts,
    watch: NetworkWatch,
    next_address_check: Instant,
}

impl NetworkChanges {
    pub(crate) fn start(facts: MachineFacts) -> io::Result<Self> {
        Ok(NetworkChanges {
            watch: NetworkWatch::start(facts.unit_addresses.clone())?,
            facts,
            next_address_check: Instant::now() + ADDRESS_CHECK_INTERVAL,
        })
    }

    /// Waits until this machine has another address or network than in `registered`. Returns the machine
    /// as it is now. Meanwhile, tells the member about its address.
    pub(crate) async fn next(
        &mut self,
        config: &Config,
        registered: &Machine,
        member: Option<&ThisMember>,
    ) -> Machine {
        let mut machine = registered.clone();
        self.check_networks(&mut machine, member);
        while machine == *registered {
            tokio::select! {
                () = self.watch.changed() => {}
                () = sleep_until(self.next_address_check) => {
                    self.next_address_check = Instant::now() + ADDRESS_CHECK_INTERVAL;
                    self.check_address(config, &mut machine, member);
                }
            }
            self.check_networks(&mut machine, member);
        }
        machine
    }

    fn check_address(&self, config: &Config, machine: &mut Machine, member: Option<&ThisMember>) {
        let Ok(mut found) = self
            .facts
            .describe(&config.public_ip, config.metadata.clone())
        else {
            return;
        };
        // Keep the previous address while the machine has none, as during an outage. An IPv6
        // address is not kept, because `choose_addresses` chooses it again.
        if found.address.is_empty() && machine.address.parse::<Ipv6Addr>().is_err() {
            found.address.clone_from(&machine.address);
        }
        if let Some(member) = member {
            choose_addresses(member, config, &mut found, &self.facts);
        }
        if !found.address.is_empty() {
            machine.address = found.address;
        }
    }

    fn check_networks(&mut self, machine: &mut Machine, member: Option<&ThisMember>) {
        let Ok(interfaces) = Interfaces::read(&self.facts.unit_addresses) else {
            return;
        };
        let source = member.and_then(|member| member.connector.addresses().own());
        if interfaces.is_cut_off(source.or_else(|| machine.address.parse().ok())) {
            // Register nothing while the machine is cut off. The change would reach the store only
            // when the network is back, and would then move units for nothing.
            return self.watch.reset();
        }
        set_networks(machine, &interfaces);
        machine.unusable_addresses = self.watch.unusable_addresses(&interfaces);
    }
}

/// The address that the administrator has selected, for members and units alike.
fn selected_address(member: &ThisMember, config: &Config, machine: &Machine) -> Option<String> {
    if !config.public_ip.is_empty() {
        return Some(config.public_ip.clone());
    }
    let preferred = || {
        let network = member.access_list.preferred_network()?;
        // While the interface is missing, keep the published address in the preferred network.
        // Falling back to a public address would expose the traffic.
        let published = member.access_list.host(&machine.id)?.parse().ok();
        machine
            .address_in(network)
            .or(published.filter(|ip| network.contains(*ip)))
    };
    config
        .cluster_listen
        .or_else(preferred)
        .map(|it| it.to_string())
}

/// Returns the first that exists: the source address of connections to other members, the address
/// of the registration, or any address of the machine.
fn detect_address(member: &ThisMember, machine: &Machine, own: &OwnAddress) -> Option<String> {
    let towards_members = member.connector.addresses().own().map(|it| it.to_string());
    if let Some(source) = towards_members.filter(|it| own.is_own(it)) {
        return Some(source);
    }
    if !machine.address.is_empty() {
        return Some(machine.address.clone());
    }
    first_address(&own.reader).map(|it| it.to_string())
}

/// Sets the address at which the others reach the member, and that of the newly described `machine`.
///
/// A selected address wins. Otherwise the published address stays while the machine has it, and is
/// then replaced by a detected one. For example, m1 has 203.0.113.9 on its default route, and the
/// members reach it at 10.0.0.1. It registers 203.0.113.9 until an administrator selects 10.0.0.1.
pub(crate) fn choose_addresses(
    member: &ThisMember,
    config: &Config,
    machine: &mut Machine,
    facts: &MachineFacts,
) {
    let of_units = facts.unit_addresses.clone();
    let read = move || Some(Interfaces::read(&of_units).ok()?.without_units().collect());
    let mut address = OwnAddress {
        configured: selected_address(member, config, machine).unwrap_or_default(),
        detected: String::new(),
        port: member.port.number(),
        hostname: machine.hostname.clone(),
        zone: config
            .metadata
            .get(&config.store_zone_key)
            .cloned()
            .unwrap_or_default(),
        reader: AddressReader(Arc::new(read)),
    };
    address.detected = detect_address(member, machine, &address).unwrap_or_default();
    let published = member.access_list.host(&machine.id).unwrap_or_default();
    let chosen = address.choose(&published);
    let is_ipv6_only = machine.address.is_empty() && chosen.parse::<Ipv6Addr>().is_ok();
    if is_ipv6_only || !address.configured.is_empty() {
        machine.address = chosen;
    }
    if !member.own_address.borrow().publishes_same_as(&address) {
        member.own_address.send_replace(address);
    }
}
