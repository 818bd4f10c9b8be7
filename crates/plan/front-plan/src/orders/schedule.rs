//! Chooses the next order among those of all sites.

use std::collections::{BTreeMap, BTreeSet};

use super::{PER_HOUR, RETRIES_PER_HOUR, Task, below_limit};
use crate::Front;

impl Front {
    /// Returns the leader's next task, skipping the `busy` host names, which have one already. Due
    /// orders come first; without any, it asks for advice or forgets an unused name.
    pub fn next_task(&self, busy: &BTreeSet<String>, now: u64) -> Option<(&str, Task)> {
        let orders = &self.records.orders;
        let mut schedule = self.schedule(now);
        schedule.retain(|host, _| !busy.contains(*host));
        let due = schedule
            .iter()
            .filter(|(_, time)| **time <= now)
            .map(|(host, _)| *host);
        // fewest failures first; among equals, a renewal comes before a first certificate
        let first = due.min_by_key(|host| {
            orders.get(*host).map_or((0, true), |orders| {
                (orders.failures, orders.certificate.is_none())
            })
        });
        if let Some(host) = first {
            return Some((host, Task::Order));
        }
        orders.iter().find_map(|(host, orders)| {
            let host = host.as_str();
            if schedule.contains_key(host) {
                orders
                    .needs_advice(now)
                    .then_some((host, Task::AskForAdvice))
            } else {
                let is_used = self.hosts.contains_key(host) || busy.contains(host);
                (!is_used && orders.is_obsolete(now)).then_some((host, Task::Forget))
            }
        })
    }

    /// Whether a challenge can succeed: a machine serves, and none is yet to start its Caddy.
    pub fn answers_challenges(&self) -> bool {
        let mut reports = self
            .machines
            .iter()
            .map(|id| self.records.reports.get(id.as_str()));
        reports.clone().all(|report| report.is_some())
            && reports.any(|report| report.is_some_and(|report| report.problem.is_empty()))
    }

    /// Whether the machines of the front serve the present sites, and answer for the present account.
    pub fn is_up_to_date(&self) -> bool {
        let version = self.version();
        self.machines.iter().all(|id| {
            let report = self.records.reports.get(id.as_str());
            report.is_some_and(|report| report.version == version)
        })
    }

    /// When the next order is due, for each host name that needs certificates.
    pub(crate) fn schedule(&self, now: u64) -> BTreeMap<&str, u64> {
        let orders = &self.records.orders;
        let mut attempts = Vec::from_iter(orders.values().flat_map(|orders| orders.recent(now)));
        attempts.sort_unstable();
        let [first_attempt_at, retry_at] =
            [PER_HOUR, RETRIES_PER_HOUR].map(|limit| below_limit(attempts.iter().copied(), limit));
        let due = |host| match orders.get(host) {
            Some(orders) => {
                let is_retry = orders.failures > 0 && !orders.requested;
                orders.due(&self.settings.authority, now).max(if is_retry {
                    retry_at
                } else {
                    first_attempt_at
                })
            }
            None => now.max(first_attempt_at),
        };
        let needed = self.hosts.keys().filter(|host| {
            self.settings.enabled && self.is_secure(host) && self.own_certificate(host).is_none()
        });
        needed.map(|host| (host.as_str(), due(host))).collect()
    }
}
