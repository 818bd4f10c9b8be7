//! Which instances get the requests of each domain, and how long the front listens.
//!
//! Every route expires unless the records or the instance's machine confirm it again. So a front
//! that is cut off from all of them closes its ports by itself. Caddy reads the routes as DNS
//! names, and looks the address of an instance up for each connection. All times count from the
//! machine's boot.
//!
//! The *sites* are what Caddy is configured with, such as the domains and their access rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use model::condition::{ConditionStatus, Conditions, Subject};
use model::names::Zone;
use model::routing::ROUTE_LIFETIME;
use model::{Machine, MachineId};
use serde::{Deserialize, Serialize};

use crate::Sites;
pub use crate::instance::Instance;

/// The label before a domain's name that prefers the instances of this machine, while all instances
/// have one version.
pub(crate) const LOCAL: &str = "local";

/// The label that always prefers the instances of this machine.
pub(crate) const STRICT: &str = "strict";

/// The name that leads to this machine while its front [can serve](Routes::can_serve).
pub(crate) const HEALTH_NAME: &str = "health._domain";

/// The front closes this long before its routes expire, so that it can finish its requests.
const CLOSING_TIME: Duration = Duration::from_secs(1);

/// What a machine tells a front that cannot read the records.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Answer {
    /// The answer of its fleetd.
    Instances {
        /// The instances that run on it.
        instances: Vec<Instance>,
        /// See [`Routes::current_sites`].
        current_sites: Option<String>,
    },
    /// The answer while its fleetd is down.
    Ports {
        /// The ports whose sockets have had the same owner since fleetd went down.
        held_ports: BTreeSet<u16>,
    },
}

/// What a machine has just learned about the instances.
#[derive(Clone, Copy)]
pub enum Evidence<'a> {
    /// The records are current, and have all instances.
    Records(&'a [Instance]),
    /// The records are out of reach. These machines have answered for themselves.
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
    /// Whether any unit with a domain should run.
    #[serde(default, rename = "has_domains")]
    expects_instances: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Route {
    instance: Instance,
    rank: Rank,
    is_local: bool,
    expires: Duration,
    /// The result of this machine's check. A machine checks only some instances.
    #[serde(default)]
    reach: ConditionStatus,
}

/// How much a route is preferred. A domain's requests go to its routes of the earliest rank.
///
/// The serialized names must not change. The service `fleet:front-guard.service`
/// keeps running through an upgrade, and closes the front if it reads an unknown name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Rank {
    Ready,
    /// The instance runs, but it stops soon, ignores requests, or no fleetd checks its health.
    #[serde(rename = "StopsSoon")]
    Reserve,
    /// The machine does not answer, or nothing shows that the unit still has the port.
    Unconfirmed,
}

impl Answer {
    fn instances(&self) -> &[Instance] {
        match self {
            Answer::Instances { instances, .. } => instances,
            Answer::Ports { .. } => &[],
        }
    }

    fn contradicts(&self, sites: &Sites) -> bool {
        matches!(self, Answer::Instances { current_sites: Some(version), .. } if *version != sites.version)
    }
}

impl Route {
    fn new(instance: &Instance, own: &Machine, expires: Duration) -> Route {
        let (mut instance, is_local) = (instance.clone(), instance.machine == own.id);
        // a machine without an address still reaches its own instances
        if is_local && instance.addresses.is_empty() {
            instance.addresses.push(Ipv4Addr::LOCALHOST.into());
        }
        Route {
            rank: if instance.is_reserve {
                Rank::Reserve
            } else {
                Rank::Ready
            },
            is_local,
            instance,
            expires,
            reach: ConditionStatus::Unknown,
        }
    }

    /// Returns the sort key of the route; the lowest wins. An instance that this machine has failed
    /// to reach comes after all others.
    fn preference(&self) -> (bool, Rank) {
        (self.reach == ConditionStatus::False, self.rank)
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
        let has_domains = sites.paths().next().is_some();
        let (routes, end) = match evidence {
            // let the routes expire: another machine has other sites, so this front may lack an
            // access rule
            Evidence::Answers(answers) if answers.values().any(|it| it.contradicts(sites)) => {
                return Routes {
                    current_sites: None,
                    ..self.clone()
                };
            }
            // stay open even without instances: with current records, no other front could do
            // better
            Evidence::Records(instances) => {
                let routes = instances.iter().map(|it| Route::new(it, own, expires));
                (routes.collect(), expires)
            }
            Evidence::Answers(answers) => {
                let routes = self.without_records(own, sites, answers, seen);
                let end = match routes.iter().map(|route| route.expires).max() {
                    Some(last_expiry) => last_expiry,
                    // close at once, because another front may still reach an instance
                    None if has_domains => Duration::ZERO,
                    None => expires,
                };
                (routes, end)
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
            expects_instances: has_domains && !sites.is_idle,
        }
    }

    /// Returns the routes while the records are out of reach: the instances that machines have
    /// named, and the earlier routes to machines whose fleetd has not answered.
    fn without_records(
        &self,
        own: &Machine,
        sites: &Sites,
        answers: &BTreeMap<MachineId, Answer>,
        seen: Duration,
    ) -> Vec<Route> {
        let renewed = seen + ROUTE_LIFETIME;
        let named = answers.values().flat_map(Answer::instances);
        let named = named.map(|instance| Route::new(instance, own, renewed));
        let kept = self.by_domain.values().flatten().filter_map(|route| {
            let (rank, expires) = match answers.get(&route.instance.machine) {
                Some(Answer::Instances { .. }) => return None,
                Some(Answer::Ports { held_ports }) if held_ports.contains(&route.instance.port) => {
                    (Rank::Reserve, renewed)
                }
                None if route.expires <= seen => return None,
                // Keep the route without renewing it. If the machine answers, keep even an expired
                // one: its unit may restart, and a later answer then renews it.
                Some(Answer::Ports { .. }) | None => (Rank::Unconfirmed, route.expires),
            };
            Some(Route {
                rank,
                expires,
                ..route.clone()
            })
        });
        let domains = BTreeSet::from_iter(sites.paths().map(|path| &path.dns_name));
        let mut routes = Vec::from_iter(named.chain(kept));
        routes.retain_mut(|route| {
            // drop a remote address that this machine has too, such as that of a bridge
            let addresses = &mut route.instance.addresses;
            addresses.retain(|ip| route.is_local || !own.own_addresses.contains(ip));
            !addresses.is_empty() && domains.contains(&route.instance.domain)
        });
        routes
    }

    /// Notes which instances this machine reaches, according to its own conditions.
    pub fn note_checks(&mut self, conditions: &Conditions) {
        let mut results = BTreeMap::new();
        for (subject, condition) in conditions {
            // during an update, an address may have the results of two versions
            if let Subject::Site(site) = subject
                && results.get(&site.address) != Some(&ConditionStatus::True)
            {
                results.insert(site.address, condition.status);
            }
        }
        for route in self.by_domain.values_mut().flatten() {
            let result = route.instance.endpoints().find_map(|it| results.get(&it));
            route.reach = result.copied().unwrap_or_default();
        }
    }

    /// The time since the latest evidence.
    /// It is derived from `open_until`, which is the time of that evidence plus `ROUTE_LIFETIME`
    /// minus `CLOSING_TIME`.
    pub fn age(&self, now: Duration) -> Duration {
        (now + ROUTE_LIFETIME).saturating_sub(self.open_until + CLOSING_TIME)
    }

    /// Whether a load balancer should send visitors here: this machine reaches an instance, has
    /// found no fault with any, or no site should run.
    pub fn can_serve(&self, now: Duration) -> bool {
        let has = |reach| self.valid_at(now).any(|route| route.reach == reach);
        !self.expects_instances
            || has(ConditionStatus::True)
            || (has(ConditionStatus::Unknown) && !has(ConditionStatus::False))
    }

    /// Whether no route leads to another machine.
    pub fn are_all_local(&self) -> bool {
        let mut routes = self.by_domain.values().flatten();
        routes.all(|route| route.is_local)
    }

    /// Whether the front listens.
    pub fn is_open(&self, now: Duration) -> bool {
        now < self.open_until
    }

    /// Whether a name of the cluster belongs to the routes.
    pub fn have_name(name: &str) -> bool {
        name.ends_with("._domain")
    }

    /// Returns the zone that answers a query for `[LABEL.]...DIGEST._domain`.
    ///
    /// The labels may include [`LOCAL`], [`STRICT`], and the name of an instance that has just
    /// failed a request. Other labels have no effect.
    pub fn zone(&self, name: &str, now: Duration) -> Zone {
        let mut zone = Zone::default();
        if name == HEALTH_NAME && self.can_serve(now) {
            zone.extend(name, &[Ipv4Addr::LOCALHOST.into()], &[]);
        }
        // `local.abc._domain` has the labels `local.`, and `abc._domain` has none
        let start = name
            .rmatch_indices('.')
            .nth(1)
            .map_or(0, |(dot, _)| dot + 1);
        let (labels, domain) = name.split_at(start);
        let has_label = |label| labels.split('.').any(|it| it == label);
        let routes = self
            .by_domain
            .get(domain)
            .into_iter()
            .flatten()
            .filter(|route| now < route.expires);
        // prefer local instances only while all have one version, so that a canary gets its share
        // of the requests wherever the visitors arrive
        let versions = BTreeSet::from_iter(routes.clone().map(|route| route.instance.version));
        let prefers_local =
            has_label(STRICT) || (has_label(LOCAL) && versions.iter().flatten().count() <= 1);
        let preference = |route: &Route| {
            let has_failed = labels.contains(&route.instance.target().host);
            (
                route.preference(),
                has_failed,
                prefers_local && !route.is_local,
            )
        };
        let best = routes.clone().map(preference).min();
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
        routes.flat_map(|route| route.instance.endpoints())
    }

    fn valid_at(&self, now: Duration) -> impl Iterator<Item = &Route> {
        self.by_domain
            .values()
            .flatten()
            .filter(move |route| now < route.expires)
    }
}
