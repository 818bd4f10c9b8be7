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
//!
//! An earlier end of the connections would not help: a client that fails before the successor is
//! ready may use up its attempts. A unit that was stopped or destroyed needs no successor.
//!
//! Once an address answers again, its kernel knows best which connections are left. So the machines
//! only probe those to a machine that has returned, and to an `Address=` that has moved.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::address::address_service;
use model::superseded::{Absence, Boot, Measure, SUPPORTED, Server, Servers, entry_name};
use model::{Cluster, DesiredState, Machine, MachineId, Requirements, UnitState};
use unitfile::UnitName;

use crate::recall::SHORT_OUTAGE;

/// For how long the servers of an absent boot are kept. Their addresses may later belong to strangers.
const KEEP: Duration = Duration::from_secs(24 * 3600);
/// For how long the probes of a machine that has returned are listed.
const KEEP_PROBES: Duration = Duration::from_secs(180);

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
    for (name, known) in &cluster.superseded {
        let stays = known.has_ended && now.abs_diff(known.since) <= KEEP_PROBES;
        plan.entries
            .insert(name.clone(), stays.then(|| known.clone()));
    }
    plan.entries
        .insert(SUPPORTED.to_owned(), Some(Absence::default()));
    for (boot, servers) in &cluster.servers {
        let name = entry_name(boot);
        let known = cluster.superseded.get(&name).filter(|it| !it.has_ended);
        let absent = AbsentBoot {
            cluster,
            machine: &boot.0,
            servers,
        };
        let absence = match cluster.machines.get(&boot.0) {
            Some(machine) if machine.boot_id != boot.1 => {
                plan.obsolete.push(boot.clone());
                after_return(servers, now)
            }
            Some(_) if known.is_some() => after_return(servers, now),
            Some(_) => continue,
            None if known.is_some_and(|it| now.abs_diff(it.since) > KEEP) => {
                plan.obsolete.push(boot.clone());
                continue;
            }
            None => {
                let known = known.cloned().unwrap_or_else(|| absent.begin(now));
                let is_short_outage = now.abs_diff(known.since) <= SHORT_OUTAGE;
                let end = known.since + SHORT_OUTAGE + Duration::from_millis(1);
                let times = plan
                    .replan_at
                    .into_iter()
                    .chain(is_short_outage.then_some(end));
                plan.replan_at = times.min();
                absent.update(known, is_short_outage)
            }
        };
        plan.entries.insert(name, Some(absence));
    }
    plan.entries
        .retain(|name, entry| cluster.superseded.get(name) != entry.as_ref());
    plan
}

/// The machine has forgotten its connections if it has booted. Otherwise it may have closed some while it
/// was cut off.
fn after_return(servers: &Servers, now: Duration) -> Absence {
    let addresses = servers.addresses.iter().chain(&servers.floating);
    let has_servers = !(servers.units.is_empty() && servers.floating.is_empty());
    Absence {
        since: now,
        has_ended: true,
        measures: addresses
            .filter(|_| has_servers)
            .copied()
            .map(Measure::Probe)
            .collect(),
        ..Absence::default()
    }
}

struct AbsentBoot<'a> {
    cluster: &'a Cluster,
    machine: &'a MachineId,
    servers: &'a Servers,
}

impl AbsentBoot<'_> {
    fn begin(&self, now: Duration) -> Absence {
        let units = self.servers.units.iter();
        let shared = units.filter(|(unit, server)| self.others_have_names(unit, server));
        Absence {
            since: now,
            shared_names: shared.map(|(unit, _)| unit.clone()).collect(),
            ..Absence::default()
        }
    }

    /// Adds the measures that are due. A copy stays superseded if its successor fails.
    fn update(&self, mut absence: Absence, is_short_outage: bool) -> Absence {
        // Bridges for containers have the same address everywhere, and a replacement may have got the
        // address of the absent machine.
        let in_use = self
            .cluster
            .machines
            .values()
            .flat_map(Machine::all_addresses);
        absence
            .shared_addresses
            .extend(in_use.filter(|ip| self.servers.addresses.contains(ip)));
        for (unit, server) in &self.servers.units {
            let measure = if self.has_moved(unit, is_short_outage) {
                Measure::End
            } else if is_short_outage || !self.others_have_names(unit, server) {
                continue;
            } else if absence.shared_names.contains(unit) {
                // nothing has replaced it, and only its machine's fleetd may have failed
                Measure::EndIfUnreachable
            } else {
                Measure::End
            };
            let sockets = server
                .sockets
                .iter()
                .flat_map(|socket| self.reached(*socket));
            absence
                .measures
                .extend(sockets.map(|socket| measure(socket, unit.clone())));
        }
        let shared = &absence.shared_addresses;
        absence.measures.retain(|measure| {
            !matches!(measure, Measure::End(to, _) | Measure::EndIfUnreachable(to, _) if shared.contains(&to.ip()))
        });
        let moved = self
            .servers
            .floating
            .iter()
            .filter(|ip| self.has_ready_holder(**ip));
        absence.measures.extend(moved.copied().map(Measure::Probe));
        absence
    }

    /// Whether the machine will stop a unit when it returns, and the clients need not wait any longer.
    fn has_moved(&self, unit: &UnitName, is_short_outage: bool) -> bool {
        let is_exclusive = |it: &Requirements| {
            it.fence || !it.addresses.is_empty() || !it.replicated_volumes().is_empty()
        };
        let is_final = self.servers.sets_ttl || self.requirements(unit).is_some_and(is_exclusive);
        let desired = self.cluster.units.get(unit).map(|it| it.desired);
        let is_given_up = desired != Some(DesiredState::Launched)
            && self.cluster.is_removal_ordered(self.machine, unit);
        (is_final || !is_short_outage) && (self.is_ready_on_target(unit) || is_given_up)
    }

    fn is_ready_on_target(&self, unit: &UnitName) -> bool {
        let state = || {
            self.cluster
                .unit_states
                .get(unit)?
                .get(self.cluster.targets.get(unit)?)
        };
        state().is_some_and(UnitState::is_ready)
    }

    /// Whether a copy had names, and other copies in its namespace pass the checks of all of them.
    fn others_have_names(&self, unit: &UnitName, server: &Server) -> bool {
        let namespace = |unit| self.requirements(unit).map(|it| &it.namespace);
        let is_held = |name: &String| {
            let passes = |state: &UnitState| state.health.iter().any(|it| it.names.contains(name));
            self.cluster.unit_states.iter().any(|(other, states)| {
                states.iter().any(|(_, state)| passes(state)) && namespace(other) == namespace(unit)
            })
        };
        !server.names.is_empty() && server.names.iter().all(is_held)
    }

    /// Whether a ready unit has a floating address on another machine.
    fn has_ready_holder(&self, ip: IpAddr) -> bool {
        let claim = address_service(ip).and_then(|service| self.cluster.claims.get(&service));
        let schedule = claim.and_then(|claim| self.cluster.schedule.get(&claim.machine));
        schedule
            .into_iter()
            .flat_map(|units| units.keys())
            .any(|unit| {
                let mut addresses = self
                    .requirements(unit)
                    .into_iter()
                    .flat_map(|it| &it.addresses);
                addresses.any(|address| address.ip() == ip) && self.is_ready_on_target(unit)
            })
    }

    /// Returns the addresses of the machine at which a listening socket takes connections.
    fn reached(&self, socket: SocketAddr) -> impl Iterator<Item = SocketAddr> {
        let is_wildcard = socket.ip().is_unspecified();
        let accepts = move |ip: &IpAddr| {
            socket.ip() == *ip || (is_wildcard && (socket.is_ipv6() || ip.is_ipv4()))
        };
        let addresses = self.servers.addresses.iter().copied().filter(accepts);
        addresses.map(move |ip| SocketAddr::new(ip, socket.port()))
    }

    fn requirements(&self, unit: &UnitName) -> Option<&Requirements> {
        self.cluster.units.get(unit)?.requirements.as_deref()
    }
}
