//! Describes the front to operators.
//!
//! A host name has either its *own* certificate, which an administrator has supplied, or one that
//! the leader orders from the ACME authority.

use std::collections::BTreeSet;

use api_types::v2::{DomainStatus, FrontMachine, FrontStatus, WebUi};
use model::domain::Domain;
use model::{Cluster, MachineId, format_time_span};

use crate::{Cause, Front, KeyReplacement, Orders};

/// An own certificate is reported when less than this many seconds, and less than a third of its
/// life, remain.
const NOTICE: u64 = 21 * 86_400;

impl Front {
    /// Describes the machines and domains of the front. `now` is in seconds since the Unix epoch.
    pub fn status(&self, cluster: &Cluster, now: u64) -> FrontStatus {
        FrontStatus {
            settings: self.settings.clone(),
            machines: self.machine_statuses(cluster),
            domains: self.domain_statuses(cluster, now),
            ..FrontStatus::default()
        }
    }

    fn machine_statuses(&self, cluster: &Cluster) -> Vec<FrontMachine> {
        let version = self.version();
        let machines = cluster
            .machines
            .values()
            .filter(|machine| self.machines.contains(&machine.id))
            .map(|machine| {
                let report = self.records.reports.get(machine.id.as_str());
                FrontMachine {
                    machine_id: machine.id.to_string(),
                    address: machine.address.clone(),
                    changing: report.is_none_or(|report| report.version != version),
                    problem: report
                        .map(|report| report.problem.clone())
                        .unwrap_or_default(),
                }
            });
        machines.collect()
    }

    fn domain_statuses(&self, cluster: &Cluster, now: u64) -> Vec<DomainStatus> {
        let copies = cluster
            .copies()
            .into_iter()
            .filter(|copy| copy.availability.is_listed());
        let ready = BTreeSet::from_iter(copies.map(|copy| copy.unit));
        let mut domains = cluster.domains();
        let without_units = self.hosts.iter().filter(|(_, domains)| domains.is_empty());
        domains.extend(
            without_units.filter_map(|(host, _)| Some((Domain::parse(host)?, BTreeSet::new()))),
        );
        let schedule = self.schedule(now);
        let due = |domain: &Domain| schedule.get(domain.host()).copied();
        let domains = domains.iter().map(|(domain, units)| DomainStatus {
            url: domain.to_string(),
            set: units
                .iter()
                .find_map(|unit| cluster.units.get(*unit)?.set.as_deref())
                .unwrap_or_default()
                .to_owned(),
            units: units
                .iter()
                .map(|unit| (unit.to_string(), ready.contains(unit)))
                .collect(),
            expires: self
                .certificate(domain.host())
                .map(|certificate| certificate.expires),
            next_order: due(domain),
            problem: self
                .problem(domain.host(), due(domain), now)
                .or_else(|| self.web_ui_problem(domain.host(), cluster))
                .unwrap_or_default(),
            ..DomainStatus::default()
        });
        domains.collect()
    }

    /// The most urgent problem of a host name. `due` is the time of its next order; none if it
    /// needs no ordered certificate.
    fn problem(&self, host: &str, due: Option<u64>, now: u64) -> Option<String> {
        let mut reports = self
            .machines
            .iter()
            .filter_map(|id| self.records.reports.get(id.as_str()));
        if reports.any(|report| report.refused.contains(host)) {
            return Some("a Caddy refuses its directives or its certificate; see \"journalctl -u fleet\" on the front's machines".to_owned());
        }
        if let Some(own) = self.own_certificate(host) {
            let state = if own.expires > now {
                "expires soon"
            } else {
                "has expired"
            };
            let must_be_replaced = own.renewal() < now && own.expires < now + NOTICE;
            return must_be_replaced.then(|| {
                format!(
                    "its own certificate {state}; replace it with \"fleetctl cluster front set\""
                )
            });
        }
        let wait = due?.saturating_sub(now);
        if let Some(problem) = self.order_problem(host, wait) {
            return Some(problem);
        }
        let is_closing = matches!(
            self.records.key_replacement,
            Some(KeyReplacement::Closes(_))
        );
        is_closing.then(|| "the ACME account from before \"replace-ca\" is not closed yet; see \"journalctl -u fleet\" on the leader".to_owned())
    }

    /// Says why a host name that leads to the web UI does not give all visitors what they expect.
    fn web_ui_problem(&self, host: &str, cluster: &Cluster) -> Option<String> {
        if !WebUi::is_in(&self.records.sites.get(host)?.directives) {
            return None;
        }
        if !self.hosts.get(host)?.is_empty() {
            return Some(
                "the web UI answers in place of the units; give them another Domain=".to_owned(),
            );
        }
        let lacks_it = |id: &&MachineId| {
            let report = self.records.reports.get(id.as_str());
            report.is_some_and(|report| report.without_web_ui.contains(host))
        };
        let machine = cluster.machines.get(self.machines.iter().find(lacks_it)?)?;
        Some(format!(
            "{} does not serve the web UI; set web_url=https://{host} in its fleet.conf, and restart fleet",
            machine.address
        ))
    }

    /// Says why an order has failed or must wait, and for how long. `wait` is in seconds.
    fn order_problem(&self, host: &str, wait: u64) -> Option<String> {
        let next = match wait {
            0 if self.answers_challenges() => "the next attempt is due".to_owned(),
            0 => "the next attempt follows when the front serves".to_owned(),
            _ => format!(
                "the next attempt is in {}",
                format_time_span(wait.next_multiple_of(60))
            ),
        };
        let orders = self.records.orders.get(host);
        let Some(failed) = orders.filter(|orders| !orders.complaint.is_empty()) else {
            // There is no failure to report. A wait for the renewal is normal, but a first or an
            // urgent order waits only because of the limits.
            let is_wanted_now = orders.is_none_or(Orders::is_urgent);
            return (is_wanted_now && wait > 0).then(|| {
                format!(
                    "the order of its certificate waits for the authority's hourly limits; {next}"
                )
            });
        };
        let remedy = match failed.cause {
            Cause::Postponed(_) => ", as the authority has asked".to_owned(),
            _ if failed.requested => String::new(),
            Cause::Unreachable => format!(
                "; open port 80, or remove the DNS record of a machine that stays down; \"fleetctl cluster front renew {host}\" tries again"
            ),
            Cause::Other => format!("; \"fleetctl cluster front renew {host}\" tries again"),
        };
        Some(format!(
            "no certificate was issued: {}; {next}{remedy}",
            failed.complaint
        ))
    }
}
