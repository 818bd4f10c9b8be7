//! Which host names the front serves, and on which machines.
//!
//! A *domain* is a value of `Domain=`: a host name with an optional path, such as
//! `example.com/api`. A *site* is all that is served under one host name. Its *own* certificate is
//! one that an administrator has supplied, in place of one ordered with ACME.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{FrontSettings, WebUi};
use model::content::Digest;
use model::domain::Domain;
use model::endpoints::{Availability, UnitCopy};
use model::requirements::Expression;
use model::routing::Routing;
use model::{Cluster, DesiredState, MachineId, Rollout};
use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::instance::Instance;
use crate::visit::Visitor;
use crate::{Certificate, Records, SiteOptions};

/// The front as the records describe it.
#[derive(Default)]
pub struct Front {
    /// Its own records.
    pub records: Records,
    /// The settings, or their defaults.
    pub settings: FrontSettings,
    /// The registered machines that are to run Caddy.
    pub machines: BTreeSet<MachineId>,
    /// The other registered machines. A machine that is in neither set has lost its lease, and
    /// leaves its Caddy as it is.
    pub others: BTreeSet<MachineId>,
    /// The domains of each host name. The list is empty for a host name that only an administrator
    /// has set up.
    pub(crate) hosts: BTreeMap<String, Vec<Domain>>,
    /// The instances of all domains.
    pub instances: Vec<Instance>,
    /// The epoch of the records. Restored records name instances of the past until the next epoch begins.
    pub epoch: u64,
    /// The routing of each domain that does not have the default, by URL.
    pub(crate) routing: BTreeMap<String, Routing>,
    /// Whether there are domains, and operators have stopped all their units.
    pub(crate) is_idle: bool,
}

/// All that a machine needs to serve without the records. It has private keys.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Sites {
    /// The [version](Front::version) of the records.
    pub version: String,
    /// The settings of the front.
    pub settings: FrontSettings,
    /// The sites by host name.
    pub hosts: BTreeMap<String, Site>,
    /// The members that have had instances. They are asked while the records are out of reach.
    pub machines: BTreeSet<MachineId>,
    /// The thumbprint of the ACME account, which is part of each answer to a challenge.
    pub(crate) thumbprint: Option<String>,
    /// See [`Front::is_idle`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_idle: bool,
}

/// What is served under one host name.
#[derive(Clone, Serialize, Deserialize)]
pub struct Site {
    /// Directives of a Caddyfile; may be empty.
    pub directives: String,
    /// The own or the ordered certificate.
    pub certificate: Option<Certificate>,
    #[serde(default, skip_serializing_if = "SiteOptions::is_default")]
    pub(crate) options: SiteOptions,
    pub(crate) is_secure: bool,
    pub(crate) paths: Vec<SitePath>,
}

/// One domain of a host name.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SitePath {
    pub(crate) prefix: String,
    pub(crate) is_secure: bool,
    pub(crate) dns_name: String,
    pub(crate) routing: Routing,
}

impl Sites {
    /// The ports to which visitors connect directly. Behind a balancer, a firewall may close them to
    /// everyone else.
    pub fn public_ports(&self) -> Vec<u16> {
        let [http, https] = self.settings.ports();
        if self.hosts.is_empty() || !self.settings.trusted_proxies.is_empty() {
            Vec::new()
        } else if self.hosts.values().any(|site| site.is_secure) {
            vec![http, https]
        } else {
            vec![http]
        }
    }

    /// The host names that lead to the web UI, but not to the one of a machine.
    pub fn without_web_ui(&self, web_ui: Option<&WebUi>) -> BTreeSet<String> {
        let hosts = self.hosts.iter().filter(|(host, site)| {
            WebUi::is_in(&site.directives) && !web_ui.is_some_and(|it| it.is_at(host))
        });
        hosts.map(|(host, _)| host.clone()).collect()
    }

    /// The domains that are served. A host name with only directives counts as one.
    pub fn domains(&self) -> Vec<Domain> {
        let mut domains = Vec::new();
        for (host, site) in &self.hosts {
            if site.paths.is_empty() {
                domains.extend(Domain::parse(host));
            }
            domains.extend(site.paths.iter().filter_map(|path| {
                let scheme = if path.is_secure { "https" } else { "http" };
                Domain::parse(&format!("{scheme}://{host}{}", path.prefix))
            }));
        }
        domains
    }

    /// Begins the front's own request for a domain; none if that would say nothing about it.
    pub fn visitor(&self, domain: &Domain) -> Option<Visitor> {
        let mut domains = self.domains();
        domains.retain(|domain| self.can_visit(domain));
        Visitor::new(domain, domains, self.settings.ports())
    }

    /// Whether a `GET` request shows that a domain works: not for gRPC, or before it has its certificate.
    fn can_visit(&self, domain: &Domain) -> bool {
        let name = domain.dns_name();
        self.hosts.get(domain.host()).is_some_and(|site| {
            let path = site.paths.iter().find(|path| path.dns_name == name);
            path.is_some_and(|path| {
                !path.routing.is_grpc && (!path.is_secure || site.certificate.is_some())
            })
        })
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &SitePath> {
        self.hosts.values().flat_map(|site| &site.paths)
    }
}

impl Front {
    /// Joins the records of the front and those of the cluster.
    pub fn new(records: Records, cluster: &Cluster) -> Front {
        Front::with_active_domains(records, cluster).0
    }

    /// As [`new`](Self::new). Also returns the DNS names of the domains that are not stopped.
    pub(crate) fn with_active_domains(
        records: Records,
        cluster: &Cluster,
    ) -> (Front, BTreeSet<String>) {
        let settings = records.settings.clone().unwrap_or_default();
        let constraint = Expression::parse(&settings.machines).ok();
        let (machines, others) = cluster.machines.keys().cloned().partition(|id| {
            let machine = &cluster.machines[id];
            settings.enabled
                && !machine.witness
                && constraint
                    .iter()
                    .all(|rule| rule.matches(&cluster.effective_metadata(machine)))
        });
        let mut hosts =
            BTreeMap::from_iter(records.sites.keys().map(|host| (host.clone(), Vec::new())));
        let mut routing = BTreeMap::new();
        let domains = cluster.domains();
        let is_launched = |name: &&UnitName| {
            let unit = cluster.units.get(*name);
            !name.is_template() && unit.is_some_and(|unit| unit.desired == DesiredState::Launched)
        };
        let (has_domains, mut active) = (!domains.is_empty(), BTreeSet::new());
        for (domain, units) in domains {
            active.extend(units.iter().any(is_launched).then(|| domain.dns_name()));
            // the first unit that asks for a routing other than the default decides
            let custom = units
                .iter()
                .filter_map(|unit| Some(cluster.units.get(*unit)?.requirements.as_ref()?.routing))
                .find(|wish| *wish != Routing::default());
            if let Some(custom) = custom {
                routing.insert(domain.to_string(), custom);
            }
            hosts
                .entry(domain.host().to_owned())
                .or_default()
                .push(domain);
        }
        let epoch = cluster
            .scheduled_epochs
            .values()
            .copied()
            .max()
            .unwrap_or_default();
        let instances = current_instances(cluster, epoch);
        // a socket starts its service without a launch
        let serving = instances.iter().filter(|instance| !instance.is_reserve);
        active.extend(serving.map(|instance| instance.domain.clone()));
        let front = Front {
            instances,
            epoch,
            routing,
            is_idle: has_domains && active.is_empty(),
            machines,
            others,
            records,
            settings,
            hosts,
        };
        (front, active)
    }

    /// Whether a domain has an instance that takes requests.
    pub fn has_instance(&self, domain: &Domain) -> bool {
        let name = domain.dns_name();
        self.instances.iter().any(|it| it.domain == name)
    }

    /// A digest of all that Caddy's configuration depends on.
    pub fn version(&self) -> String {
        let sites = self.hosts.iter().map(|(host, domains)| {
            let directives = self.records.sites.get(host).map(|site| &site.directives);
            (
                host,
                Vec::from_iter(domains.iter().map(Domain::to_string)),
                directives,
                self.certificate(host),
            )
        });
        let input =
            serde_json::to_vec(&(&self.settings, &self.records.account, Vec::from_iter(sites)));
        let mut input = input.unwrap_or_default();
        // leave out defaults, so that machines of the previous release arrive at the same digest
        if !self.routing.is_empty() {
            input.extend(serde_json::to_vec(&self.routing).unwrap_or_default());
        }
        for (host, site) in &self.records.sites {
            if site.options != SiteOptions::default() {
                input.extend(serde_json::to_vec(&(host, &site.options)).unwrap_or_default());
            }
        }
        Digest::of(&input).to_string()
    }

    /// What the machines of the front serve.
    pub fn sites(&self) -> Sites {
        let path = |domain: &Domain| SitePath {
            prefix: domain.path().to_owned(),
            is_secure: !domain.is_plain(),
            dns_name: domain.dns_name(),
            routing: self
                .routing
                .get(&domain.to_string())
                .copied()
                .unwrap_or_default(),
        };
        let hosts = self.hosts.iter().map(|(host, domains)| {
            let site = Site {
                directives: self
                    .records
                    .sites
                    .get(host)
                    .map(|own| own.directives.clone())
                    .unwrap_or_default(),
                certificate: self.certificate(host).cloned(),
                options: self
                    .records
                    .sites
                    .get(host)
                    .map(|own| own.options.clone())
                    .unwrap_or_default(),
                is_secure: self.is_secure(host),
                paths: domains.iter().map(path).collect(),
            };
            (host.clone(), site)
        });
        Sites {
            version: self.version(),
            settings: self.settings.clone(),
            hosts: hosts.collect(),
            machines: self
                .instances
                .iter()
                .map(|instance| instance.machine.clone())
                .collect(),
            thumbprint: self
                .records
                .account
                .as_ref()
                .map(|account| account.thumbprint.clone()),
            is_idle: self.is_idle,
        }
    }

    /// Whether a host name is served with HTTPS.
    pub(crate) fn is_secure(&self, host: &str) -> bool {
        self.hosts
            .get(host)
            .is_some_and(|domains| domains.is_empty() || !domains.iter().all(Domain::is_plain))
    }

    pub(crate) fn own_certificate(&self, host: &str) -> Option<&Certificate> {
        self.records.sites.get(host)?.certificate.as_ref()
    }

    pub(crate) fn certificate(&self, host: &str) -> Option<&Certificate> {
        let ordered = || self.records.orders.get(host)?.certificate.as_ref();
        self.own_certificate(host)
            .or_else(ordered)
            .filter(|_| self.is_secure(host))
    }
}

/// Returns the instances of all domains. Skips machines that have not registered since a restore,
/// because their unit states are from the backup.
///
/// Once a unit with `DomainFrom=blog` is ready, the instances of the set `blog` become a reserve
/// for that unit's domains: the front prefers other instances to them.
fn current_instances(cluster: &Cluster, epoch: u64) -> Vec<Instance> {
    let copies = cluster.copies();
    let (taken_over, mut unanswered) = (taken_over(&copies), BTreeMap::new());
    copies
        .into_iter()
        .filter(|copy| copy.machine.min_epoch >= epoch)
        .flat_map(|copy| {
            let mut instances =
                Instance::of(cluster, copy.machine, &copy.requirements, copy.availability);
            for instance in &mut instances {
                instance.version = Some(copy.state.hash);
                instance.is_reserve |= taken_over.iter().any(|(domain, owner)| {
                    *domain == instance.domain && belongs_to(cluster, copy.unit, owner)
                });
                // its own machine has found that it ignores requests; others may see only an open port
                let silent = unanswered.entry(&copy.machine.id);
                let silent = silent.or_insert_with(|| cluster.unanswered_sites(&copy.machine.id));
                let is_silent = instance.endpoints().any(|own| silent.contains(&own));
                instance.is_reserve |= is_silent;
            }
            instances
        })
        .collect()
}

/// The DNS names of the domains that a ready unit takes over, each with the value of its `DomainFrom=`.
fn taken_over(copies: &[UnitCopy<'_>]) -> BTreeSet<(String, String)> {
    let ready = copies
        .iter()
        .filter(|copy| copy.availability == Availability::Ready);
    let domains = ready.filter_map(|copy| {
        let owner = copy.requirements.domain_from.as_ref()?;
        Some(
            copy.requirements
                .domains
                .iter()
                .map(|domain| (domain.dns_name(), owner.clone())),
        )
    });
    domains.flatten().collect()
}

/// Whether `owner` names the unit's set or, for a unit without a set, its service.
fn belongs_to(cluster: &Cluster, unit: &UnitName, owner: &str) -> bool {
    let service = Rollout::service(unit);
    let set = [unit, &service]
        .into_iter()
        .find_map(|name| cluster.units.get(name)?.set.as_deref());
    set.unwrap_or(service.as_str()) == owner
}
