//! Decides which copies of units on absent machines are [superseded](model::superseded) for good.
//!
//! A copy is superseded when its clients have another server, and it can no longer be
//! [recalled](crate::recall()):
//!
//! | copy | has a successor when | waits for [`SHORT_OUTAGE`] |
//! |---|---|---|
//! | with replicated volumes, `Fence=yes` or `Address=` | the unit is ready on another machine | no |
//! | with names of `NameCheck=` | the same, or other copies have all of its names | yes |
//! | any other | the unit is ready on another machine | unless its machine sets `agent_ttl` |
//! | on a machine that has booted again | as above, or the unit is ready there | no |
//!
//! An earlier end of the connections would not help: a client that fails before the successor is
//! ready may use up its attempts. A machine that returns in the same boot stops its superseded copies,
//! which closes their connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::address::address_service;
use model::protocol::SUPERSEDED;
use model::superseded::{Absence, Boot, Peer, SUPPORTED, Server, Servers, entry_name};
use model::{Cluster, Machine, MachineId, Requirements, UnitState};
use unitfile::UnitName;

use crate::recall::SHORT_OUTAGE;

/// For how long the servers of an absent boot are kept. Their addresses may later belong to strangers.
const KEEP: Duration = Duration::from_secs(24 * 3600);

/// What the leader writes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Supersession {
    /// The entries that change; `None` deletes one.
    pub entries: BTreeMap<String, Option<Absence>>,
    /// The boots whose records of servers are obsolete.
    pub obsolete: Vec<Boot>,
    /// When time alone may supersede a copy.
    pub replan_at: Option<Duration>,
}

/// Compares the entries with the servers of absent boots.
pub fn supersede(cluster: &Cluster, now: Duration) -> Supersession {
    let mut plan = Supersession::default();
    plan.entries
        .extend(cluster.superseded.keys().map(|name| (name.clone(), None)));
    if cluster.machine_without(SUPERSEDED).is_none() {
        plan.entries
            .insert(SUPPORTED.to_owned(), Some(Absence::default()));
    }
    for (boot, servers) in &cluster.servers {
        let present_boot = cluster.machines.get(&boot.0).map(|it| &it.boot_id);
        if present_boot == Some(&boot.1) {
            continue;
        }
        let known = cluster.superseded.get(&entry_name(boot)).cloned();
        let mut absence = known.unwrap_or_else(|| Absence {
            since: now,
            ..Absence::default()
        });
        let time = now.abs_diff(absence.since);
        if time > KEEP || (servers.units.is_empty() && servers.floating.is_empty()) {
            plan.obsolete.push(boot.clone());
            continue;
        }
        let next_boot =
            present_boot.and_then(|id| cluster.servers.get(&(boot.0.clone(), id.clone())));
        absence.next_boot = absence.next_boot.or(next_boot.map(|it| it.booted));
        let is_short_outage = absence.next_boot.is_none() && time <= SHORT_OUTAGE;
        if is_short_outage {
            let end = absence.since + SHORT_OUTAGE + Duration::from_millis(1);
            plan.replan_at = plan.replan_at.into_iter().chain([end]).min();
        }
        // a machine that has registered with another boot tells the time of that boot in a moment
        if present_boot.is_none() || absence.next_boot.is_some() {
            let absent = AbsentBoot {
                cluster,
                machine: &boot.0,
                servers,
                known: &absence,
                is_short_outage,
            };
            absence.peers = absent.peers();
        }
        plan.entries.insert(entry_name(boot), Some(absence));
    }
    plan.entries
        .retain(|name, entry| cluster.superseded.get(name) != entry.as_ref());
    plan
}

struct AbsentBoot<'a> {
    cluster: &'a Cluster,
    machine: &'a MachineId,
    servers: &'a Servers,
    known: &'a Absence,
    /// Whether the machine has been absent for no longer than [`SHORT_OUTAGE`], and has not booted.
    is_short_outage: bool,
}

impl AbsentBoot<'_> {
    /// Returns the peers of the superseded copies. A copy stays superseded if its successor fails.
    fn peers(&self) -> BTreeSet<Peer> {
        let known = self.known;
        let known_units = BTreeSet::from_iter(known.peers.iter().map(|peer| &peer.unit));
        let superseded = (self.servers.units.iter()).filter(|(unit, server)| {
            known_units.contains(unit) || self.is_superseded(unit, server)
        });
        let reused_since = known.next_boot;
        let (mut peers, mut addresses) = (BTreeSet::new(), None);
        for (unit, server) in superseded {
            let addresses = addresses.get_or_insert_with(|| self.exclusive_addresses());
            for socket in &server.sockets {
                let reached = addresses.iter().filter(|ip| accepts(socket, **ip));
                peers.extend(reached.map(|&ip| Peer {
                    unit: unit.clone(),
                    ip,
                    port: Some(socket.port()),
                    reused_since,
                }));
            }
        }
        // An address takes all its connections along, whichever program has accepted them. The machine
        // has given it up before the leader has noticed its absence.
        peers.extend(self.servers.floating.iter().filter_map(|&ip| {
            Some(Peer {
                unit: self.ready_holder(ip)?.clone(),
                ip,
                port: None,
                reused_since: reused_since.into_iter().chain([known.since]).min(),
            })
        }));
        peers
    }

    /// Applies the table at the top of this file.
    fn is_superseded(&self, unit: &UnitName, server: &Server) -> bool {
        let is_exclusive = |it: &Requirements| {
            it.fence || !it.addresses.is_empty() || !it.replicated_volumes().is_empty()
        };
        if self.is_short_outage {
            let is_final =
                self.servers.sets_ttl || self.requirements(unit).is_some_and(is_exclusive);
            return is_final && self.has_successor(unit);
        }
        let has_moved = |name| self.has_name(unit, name);
        self.has_successor(unit) || (!server.names.is_empty() && server.names.iter().all(has_moved))
    }

    /// Whether the unit is ready where it belongs now. A global unit belongs on the same machine.
    fn has_successor(&self, unit: &UnitName) -> bool {
        let machine = self.cluster.targets.get(unit).unwrap_or(self.machine);
        let states = self.cluster.unit_states.get(unit);
        let state = states.and_then(|states| states.get(machine));
        state.is_some_and(UnitState::is_ready)
    }

    /// Whether any copy in the namespace of `unit` passes the check of a name.
    fn has_name(&self, unit: &UnitName, name: &String) -> bool {
        let namespace = |unit| self.requirements(unit).map(|it| &it.namespace);
        let passes = |state: &UnitState| state.health.iter().any(|it| it.names.contains(name));
        self.cluster.unit_states.iter().any(|(other, states)| {
            states.iter().any(|(_, state)| passes(state)) && namespace(other) == namespace(unit)
        })
    }

    /// Returns the ready unit that has a floating address.
    fn ready_holder(&self, ip: IpAddr) -> Option<&UnitName> {
        let claim = self.cluster.claims.get(&address_service(ip)?)?;
        self.cluster
            .schedule
            .get(&claim.machine)?
            .keys()
            .find(|unit| {
                let mut addresses = self
                    .requirements(unit)
                    .into_iter()
                    .flat_map(|it| &it.addresses);
                addresses.any(|address| address.ip() == ip) && self.has_successor(unit)
            })
    }

    /// Returns the addresses that no other machine has. Bridges for containers have the same address
    /// everywhere. A replacement may have got the address of the absent machine, and be absent too.
    fn exclusive_addresses(&self) -> BTreeSet<IpAddr> {
        let machines = self.cluster.machines.values();
        let registered = machines
            .filter(|it| it.id != *self.machine)
            .flat_map(Machine::all_addresses);
        let later_boots =
            self.cluster.servers.iter().filter(|((id, _), servers)| {
                id != self.machine && servers.booted > self.known.since
            });
        let later = later_boots.flat_map(|(_, servers)| servers.addresses.iter().copied());
        &self.servers.addresses - &registered.chain(later).collect()
    }

    fn requirements(&self, unit: &UnitName) -> Option<&Requirements> {
        self.cluster.units.get(unit)?.requirements.as_deref()
    }
}

/// Whether a listening socket takes the connections to an address of its machine.
fn accepts(socket: &SocketAddr, ip: IpAddr) -> bool {
    let is_wildcard = socket.ip().is_unspecified();
    socket.ip() == ip || (is_wildcard && (socket.is_ipv6() || ip.is_ipv4()))
}
