//! Which host names the front serves, and on which machines.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::FrontSettings;
use model::content::Digest;
use model::domain::Domain;
use model::requirements::Expression;
use model::{Cluster, MachineId};

use crate::{Certificate, Records};

/// The front as the records describe it.
#[derive(Default)]
pub struct Front {
    /// Its own records.
    pub records: Records,
    /// The settings, or their defaults.
    pub settings: FrontSettings,
    /// The registered machines that are to run Caddy.
    pub machines: BTreeSet<MachineId>,
    /// The other registered machines. One that is in neither set has lost its lease, and keeps what it has.
    pub others: BTreeSet<MachineId>,
    /// The domains of each host name. One that has only directives of its own has none.
    pub(crate) hosts: BTreeMap<String, Vec<Domain>>,
}

impl Front {
    /// Joins the records of the front and those of the cluster.
    pub fn new(records: Records, cluster: &Cluster) -> Front {
        let settings = records.settings.clone().unwrap_or_default();
        let constraint = Expression::parse(&settings.machines).ok();
        let (machines, others) = cluster.machines.keys().cloned().partition(|id| {
            let it = &cluster.machines[id];
            settings.enabled
                && !it.witness
                && constraint
                    .iter()
                    .all(|rule| rule.matches(&cluster.effective_metadata(it)))
        });
        let mut hosts =
            BTreeMap::from_iter(records.sites.keys().map(|it| (it.clone(), Vec::new())));
        for domain in cluster.domains().into_keys() {
            hosts
                .entry(domain.host().to_owned())
                .or_default()
                .push(domain);
        }
        Front {
            machines,
            others,
            records,
            settings,
            hosts,
        }
    }

    /// A digest of all that Caddy's configuration depends on.
    pub fn version(&self) -> String {
        let sites = self.hosts.iter().map(|(host, domains)| {
            let directives = self.records.sites.get(host).map(|it| &it.directives);
            (
                host,
                Vec::from_iter(domains.iter().map(Domain::to_string)),
                directives,
                self.certificate(host),
            )
        });
        let input =
            serde_json::to_vec(&(&self.settings, &self.records.account, Vec::from_iter(sites)));
        Digest::of(&input.unwrap_or_default()).to_string()
    }

    /// Whether a host name is served with HTTPS.
    pub(crate) fn is_secure(&self, host: &str) -> bool {
        self.hosts
            .get(host)
            .is_some_and(|it| it.is_empty() || !it.iter().all(Domain::is_plain))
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
