//! Machines: the members of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use unitfile::UnitName;

use crate::address::{IpNetwork, Networks, UnitAddress};
use crate::encoding::{epoch, is_default, millis, optional_millis, seconds};
use crate::network::NetworkState;
use crate::quadlet::PodmanVersion;
use crate::{MachineId, Protocols, Resources, UnknownFields};

/// The record `machine/<machine>`: the registration of a machine, which exists for as long as the
/// machine renews its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The ID of the machine.
    #[serde(skip, default = "MachineId::unset")]
    pub id: MachineId,
    /// The address of the machine; empty if unknown.
    pub address: String,
    /// The name of the machine, which need not be unique; empty if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    /// Metadata from the machine's configuration, without the overrides set through the API.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// The version of its fleetd.
    #[serde(default)]
    pub version: String,
    /// The kind of its processor, such as `x86_64`; empty if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub architecture: String,
    /// The boot in which the machine registered.
    pub boot_id: String,
    /// What tells the machine from a copy of its disk; empty if unknown. Only its claims record it.
    #[serde(skip)]
    pub hardware_id: String,
    /// The create-revision of the record. It tells one registration of the machine from the next.
    #[serde(skip)]
    pub generation: i64,
    /// Whether the machine is shutting down. It gets no new units, and each unit that it has
    /// stopped may start elsewhere at once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaving: bool,
    /// Whether its fleetd is down, and another process renews the lease. Its units keep running, but it
    /// can start no others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarting: bool,
    /// Whether the machine has been a member before in this boot. It still runs the units that it had.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rejoined: bool,
    /// The memory and CPU that the machine has.
    #[serde(flatten)]
    pub capacity: Resources,
    /// The earliest epoch whose schedule the machine follows. The registry sets it when the machine
    /// registers.
    #[serde(rename = "epoch", deserialize_with = "epoch")]
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_epoch: u64,
    /// The protocols of the records that the machine supports.
    #[serde(default, skip_serializing_if = "is_default")]
    pub protocols: Protocols,
    /// Units of the cluster that the machine has refused, because it has units of its own with these
    /// names. The value says where those come from.
    #[serde(deserialize_with = "valid_units")]
    #[serde(default, skip_serializing_if = "is_default")]
    pub own_units: BTreeMap<UnitName, String>,
    /// The networks of the machine's interfaces that have a carrier; none in stored records of 1.0.0.
    #[serde(deserialize_with = "valid_networks")]
    #[serde(default, skip_serializing_if = "is_default")]
    pub networks: Option<Networks>,
    /// The networks of the other interfaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disconnected_networks: Networks,
    /// The interfaces without neighbors, such as WireGuard's. They cannot announce an address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tunnels: BTreeSet<String>,
    /// The addresses of the machine's interfaces, without those of units.
    #[serde(default, skip_serializing_if = "is_default")]
    pub own_addresses: BTreeSet<IpAddr>,
    /// Addresses that the machine's units need, and for which the machine has had no interface with a
    /// carrier for some seconds. These units move.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unusable_addresses: BTreeSet<IpAddr>,
    /// The version of its podman; none if it has no podman.
    #[serde(default, skip_serializing_if = "is_default")]
    pub podman: Option<PodmanVersion>,
    /// The major versions of PostgreSQL whose server it has from Debian's packages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub postgres: BTreeSet<u16>,
    /// Whether other members may end the lease early if the machine answers none of their probes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub early_expiry: bool,
    /// Whether the machine only votes, and runs no unit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub witness: bool,
    /// The value of its metadata key `store_zone_key`; empty if it has none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub zone: String,
    /// Its part of the cluster's network, if there is one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: Option<Box<NetworkState>>,
}

impl Machine {
    /// Its address in an active network. Names keep it while the network is broken: with another
    /// address, clients would talk in clear text.
    pub fn network_address(&self) -> Option<IpAddr> {
        self.network.as_ref()?.address
    }

    /// The addresses at which it can be reached, without those of units.
    pub fn all_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let registered = self.address.parse().ok();
        let others = registered.into_iter().chain(self.network_address());
        self.own_addresses.iter().copied().chain(others)
    }

    /// Whether it is in a network that closes all ports of units.
    pub fn has_closed_network(&self) -> bool {
        self.network.as_ref().is_some_and(|state| state.closed)
    }

    /// Why an active network does not work on the machine.
    pub fn network_problem(&self) -> Option<&str> {
        let state = self.network.as_ref().filter(|it| it.address.is_some())?;
        (!state.problem.is_empty()).then_some(&state.problem)
    }

    /// Whether it reports a working tunnel to `other`.
    pub(crate) fn reaches(&self, other: &Machine) -> bool {
        self.network.as_ref().is_some_and(|state| {
            state.problem.is_empty() && !state.connecting && !state.unreachable.contains(&other.id)
        })
    }

    /// The machine's first own address in a network.
    pub fn address_in(&self, network: IpNetwork) -> Option<IpAddr> {
        self.own_addresses
            .iter()
            .copied()
            .find(|ip| network.contains(*ip))
    }

    /// The interface that gets the address of a unit, if it is a tunnel.
    pub fn tunnel_of<'a>(&'a self, address: &'a UnitAddress) -> Option<&'a String> {
        let interface = address.interface_in(self.networks.as_ref()?, &self.disconnected_networks);
        self.tunnels.get(interface.ok()?)
    }

    /// Creates a machine of this release about which nothing else is known.
    pub fn new(id: MachineId) -> Self {
        Machine {
            id,
            address: String::new(),
            hostname: String::new(),
            metadata: BTreeMap::new(),
            version: String::new(),
            architecture: String::new(),
            boot_id: String::new(),
            hardware_id: String::new(),
            generation: 0,
            leaving: false,
            restarting: false,
            rejoined: false,
            capacity: Resources::default(),
            min_epoch: 0,
            protocols: Protocols::SUPPORTED,
            own_units: BTreeMap::new(),
            networks: None,
            disconnected_networks: Networks::new(),
            tunnels: BTreeSet::new(),
            own_addresses: BTreeSet::new(),
            unusable_addresses: BTreeSet::new(),
            podman: None,
            postgres: BTreeSet::new(),
            early_expiry: false,
            witness: false,
            zone: String::new(),

            network: None,
        }
    }
}

/// Omits the names that only a later release accepts.
fn valid_units<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<UnitName, String>, D::Error> {
    let parse = |(unit, origin): (String, _)| Some((unit.parse().ok()?, origin));
    let units = BTreeMap::deserialize(from)?;
    Ok(units.into_iter().filter_map(parse).collect())
}

/// Omits the networks that only a later release accepts.
fn valid_networks<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Networks>, D::Error> {
    let parse = |(interface, texts): (String, Vec<String>)| {
        let networks = texts.iter().filter_map(|text| text.parse().ok());
        (interface, networks.collect())
    };
    let interfaces = Option::<BTreeMap<_, _>>::deserialize(from)?;
    Ok(interfaces.map(|interfaces| interfaces.into_iter().map(parse).collect()))
}

/// The record `cordon/<machine>`: an operator keeps new units off a machine. It persists while the
/// machine is lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cordon {
    /// The reason that the operator gave; may be empty.
    #[serde(default)]
    pub reason: String,
    /// How many units a drain moves at a time; none if the units stay.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drain: Option<u32>,
    /// Whether the drain also moves units with `Sticky=yes`.
    #[serde(rename = "sticky", default, skip_serializing_if = "is_default")]
    pub drain_sticky: bool,
    /// How long the units stay assigned to the machine whenever it is lost, for example while it
    /// reboots. Overrides the options of the units.
    #[serde(with = "seconds", default, skip_serializing_if = "is_default")]
    pub grace: Duration,
    /// When the leader lets the drain move all remaining units at once, since the Unix epoch.
    #[serde(with = "optional_millis", default, skip_serializing_if = "is_default")]
    pub deadline: Option<Duration>,
}

impl Cordon {
    /// The longest grace period that an operator can set: 30 days.
    pub const MAX_GRACE: Duration = Duration::from_secs(30 * 86_400);
}

/// The record `lost/<machine>`: the lease of a machine has expired, or the machine has announced that it
/// leaves.
///
/// The leader writes it; so does a machine that leaves while there is no leader. The leader deletes
/// it when the machine has returned, or some time after the last of its units was moved.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostMachine {
    /// When the record was first written, since the Unix epoch by the leader's clock.
    #[serde(with = "millis")]
    pub since: Duration,
    /// Whether the machine announced that it leaves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub announced: bool,
    /// Whether the machine was lost together with so many others that its units stay assigned to
    /// it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mass_failure: bool,
    /// Until when the units stay assigned to the machine after a mass failure has ended, since the
    /// Unix epoch.
    #[serde(with = "optional_millis", default, skip_serializing_if = "is_default")]
    pub retain_until: Option<Duration>,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

impl LostMachine {
    /// A loss at the Unix epoch, for forecasts. It has outlasted every delay, and is no part of a mass failure.
    pub fn long_ago() -> Self {
        LostMachine::default()
    }
}

impl LostMachine {
    /// How much remains of a period that began when the machine was lost.
    ///
    /// `now` may come from another clock than the leader's. The result never exceeds `period`.
    pub fn time_left(&self, period: Duration, now: Duration) -> Duration {
        let end = self.since.saturating_add(period);
        end.saturating_sub(now).min(period)
    }
}
