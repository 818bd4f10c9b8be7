//! Which instances get the requests of each domain, and how long the front listens.
//!
//! Every route expires unless the records or the instance's machine confirm it again. So a front whose
//! fleetd is dead, hung or cut off needs no order to stop. Caddy reads the routes as DNS names, and looks
//! the address of an instance up for each connection. All times count from the machine's boot.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::content::Digest;
use model::endpoints::Availability;
use model::names::{Target, Zone, machine_addresses};
use model::routing::ROUTE_LIFETIME;
use model::{Cluster, Machine, MachineId, Requirements};
use serde::{Deserialize, Serialize};

use crate::Sites;

/// The label before a domain's name that prefers the instances of this machine.
pub(crate) const LOCAL: &str = "local";

/// The front closes this long before its routes expire, so that it can finish its requests.
const CLOSING_TIME: Duration = Duration::from_secs(1);

/// A port at which a unit serves a domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The [name](model::domain::Domain::dns_name) of the domain.
    pub(crate) domain: String,
    /// The machine that runs the unit.
    pub machine: MachineId,
    addresses: Vec<IpAddr>,
    port: u16,
    stops_soon: bool,
}

/// What a machine tells a front that cannot read the records.
#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The instances that run on it.
    pub instances: Vec<Instance>,
    /// See [`Routes::current_sites`].
    pub current_sites: Option<String>,
}

/// What a machine has just learned about the instances.
#[derive(Clone, Copy)]
pub enum Evidence<'a> {
    /// The records are current, and have all instances.
    Records(&'a [Instance]),
    /// The records are out of reach. These machines have named their own instances.
    Answers(&'a BTreeMap<MachineId, Answer>),
}

/// The routes of one front.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Routes {
    /// When the front closes its ports.
    pub open_until: Duration,
    /// The version of the sites, if the routes come from current records.
    pub current_sites: Option<String>,
    by_domain: BTreeMap<String, Vec<Route>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Route {
    instance: Instance,
    rank: Rank,
    is_local: bool,
    expires: Duration,
}

/// How much a route is preferred. A domain's requests go to its routes of the earliest rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Rank {
    Ready,
    StopsSoon,
    /// The machine does not answer. Its fleetd may be restarting.
    Unconfirmed,
}

impl Instance {
    /// Returns an instance for each domain of a unit on a machine; none if the unit is down.
    pub fn of(
        cluster: &Cluster,
        machine: &Machine,
        unit: &Requirements,
        availability: Availability,
    ) -> Vec<Instance> {
        let ports = unit
            .site_ports()
            .filter(|_| availability != Availability::Down);
        let instances = ports.flat_map(|port| {
            unit.domains.iter().map(move |domain| Instance {
                domain: domain.dns_name(),
                machine: machine.id.clone(),
                addresses: match &unit.addresses[..] {
                    [] => machine_addresses(cluster, machine),
                    own => own.iter().map(|address| address.ip()).collect(),
                },
                port,
                stops_soon: availability != Availability::Ready,
            })
        });
        instances.collect()
    }

    /// Returns the target of the instance's SRV record. The name is the same on all fronts, because
    /// the cookie of a sticky session is its hash.
    fn target(&self) -> Target {
        let machine = Digest::of(self.machine.as_str().as_bytes()).to_string();
        Target {
            host: format!("{machine:.16}-{}.{}", self.port, self.domain),
            port: self.port,
            port_name: String::new(),
        }
    }
}

impl Routes {
    /// Returns the next routes of the machine `own`. The evidence was true at the time `seen`.
    #[must_use]
    pub fn plan(
        &self,
        own: &Machine,
        sites: &Sites,
        evidence: Evidence<'_>,
        seen: Duration,
    ) -> Routes {
        let expires = seen + ROUTE_LIFETIME;
        let confirm = |instance: &Instance| Route {
            rank: if instance.stops_soon {
                Rank::StopsSoon
            } else {
                Rank::Ready
            },
            is_local: instance.machine == own.id,
            instance: instance.clone(),
            expires,
        };
        let has_other_sites = |answer: &Answer| {
            answer
                .current_sites
                .as_ref()
                .is_some_and(|version| *version != sites.version)
        };
        let (routes, end) = match evidence {
            // let the routes expire: another machine has other sites, so this front may lack an
            // access rule
            Evidence::Answers(answers) if answers.values().any(has_other_sites) => {
                return Routes {
                    current_sites: None,
                    ..self.clone()
                };
            }
            // stay open even without instances: with current records, no other front could do
            // better
            Evidence::Records(instances) => {
                (Vec::from_iter(instances.iter().map(confirm)), expires)
            }
            Evidence::Answers(answers) => {
                let domains = BTreeSet::from_iter(sites.paths().map(|path| &path.dns_name));
                let unconfirmed = self
                    .valid_at(seen)
                    .filter(|route| !answers.contains_key(&route.instance.machine));
                let unconfirmed = unconfirmed.map(|route| Route {
                    rank: Rank::Unconfirmed,
                    ..route.clone()
                });
                let mut routes = Vec::from_iter(
                    answers
                        .values()
                        .flat_map(|answer| &answer.instances)
                        .map(confirm)
                        .chain(unconfirmed),
                );
                routes.retain_mut(
                    |Route {
                         instance, is_local, ..
                     }| {
                        // drop a remote address that this machine has too, such as that of a bridge
                        instance
                            .addresses
                            .retain(|ip| *is_local || !own.own_addresses.contains(ip));
                        domains.contains(&instance.domain) && !instance.addresses.is_empty()
                    },
                );
                let last = routes.iter().map(|route| route.expires).max();
                (
                    routes,
                    if domains.is_empty() {
                        expires
                    } else {
                        last.unwrap_or_default()
                    },
                )
            }
        };
        let mut by_domain: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for route in routes {
            by_domain
                .entry(route.instance.domain.clone())
                .or_default()
                .push(route);
        }
        Routes {
            open_until: end.saturating_sub(CLOSING_TIME),
            current_sites: matches!(evidence, Evidence::Records(_)).then(|| sites.version.clone()),
            by_domain,
        }
    }

    /// Whether the front listens.
    pub fn is_open(&self, now: Duration) -> bool {
        now < self.open_until
    }

    /// Whether a name of the cluster belongs to the routes.
    pub fn have_name(name: &str) -> bool {
        name.ends_with("._domain")
    }

    /// Returns the zone that answers a query for `[LABEL.]DIGEST._domain`.
    pub fn zone(&self, name: &str, now: Duration) -> Zone {
        let (label, domain) = name
            .split_once('.')
            .filter(|(_, rest)| Routes::have_name(rest))
            .unwrap_or(("", name));
        let routes = self
            .by_domain
            .get(domain)
            .into_iter()
            .flatten()
            .filter(|route| now < route.expires);
        let preference = |route: &Route| (route.rank, label == LOCAL && !route.is_local);
        let best = routes.clone().map(preference).min();
        let mut zone = Zone::default();
        for route in routes {
            // publish the addresses of all routes, not only the preferred ones, because Caddy
            // caches a target for a moment
            let target = route.instance.target();
            zone.extend(&target.host, &route.instance.addresses, &[]);
            if Some(preference(route)) == best {
                zone.extend(name, &[], &[target]);
            }
        }
        zone
    }

    /// The addresses of the instances that are known to run.
    pub(crate) fn confirmed(&self, now: Duration) -> impl Iterator<Item = SocketAddr> {
        let routes = self
            .valid_at(now)
            .filter(|route| route.rank != Rank::Unconfirmed);
        routes.flat_map(|Route { instance, .. }| {
            instance
                .addresses
                .iter()
                .map(|ip| SocketAddr::new(*ip, instance.port))
        })
    }

    fn valid_at(&self, now: Duration) -> impl Iterator<Item = &Route> {
        self.by_domain
            .values()
            .flatten()
            .filter(move |route| now < route.expires)
    }
}
