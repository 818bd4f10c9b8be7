//! When certificates are ordered. All times are in seconds since the Unix epoch.
//!
//! Let's Encrypt allows 5 failures an hour for a name, and 300 orders in three hours for an account. It
//! pauses a name that keeps failing more than once a day for months.

use serde::{Deserialize, Serialize};

use crate::{Certificate, Front};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

const PER_HOST_AND_HOUR: usize = 4;
const PER_HOUR: usize = 90;

/// The certificate of a host name, and the attempts to get the next one.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Orders {
    /// The latest certificate.
    pub certificate: Option<Certificate>,
    /// Why the latest attempt has failed.
    pub complaint: String,
    /// Whether an administrator has asked for an attempt now.
    pub requested: bool,
    /// The authority of the latest attempt.
    authority: String,
    /// The attempts since the latest success. Each counts before it begins: its machine may fail.
    failures: u32,
    /// When the latest attempts began.
    attempts: Vec<u64>,
}

impl Certificate {
    /// When two thirds of its life are over.
    pub(crate) fn renewal(&self) -> u64 {
        self.expires - self.expires.saturating_sub(self.begins) / 3
    }
}

impl Orders {
    /// Notes an attempt if one is due, and returns whether it is.
    pub fn begin(&mut self, authority: &str, now: u64) -> bool {
        if self.due(authority, now) > now {
            return false;
        }
        if self.authority != authority {
            *self = Orders {
                certificate: self.certificate.take(),
                authority: authority.to_owned(),
                ..Orders::default()
            };
        }
        self.attempts = self.recent(now).chain([now]).collect();
        (self.failures, self.requested) = (self.failures + 1, false);
        true
    }

    /// Notes the outcome of an attempt.
    pub fn end(&mut self, outcome: Result<Certificate, String>) {
        match outcome {
            Ok(new) => {
                (self.certificate, self.failures, self.complaint) = (Some(new), 0, String::new())
            }
            Err(complaint) => self.complaint = complaint,
        }
    }

    fn due(&self, authority: &str, now: u64) -> u64 {
        if self.authority != authority {
            return now;
        }
        // a leader whose clock was ahead must not postpone the renewal
        let last = self
            .attempts
            .last()
            .copied()
            .filter(|it| *it < now + HOUR)
            .unwrap_or(0);
        let due = match self.failures {
            _ if self.requested => now,
            0 => self.certificate.as_ref().map_or(now, |it| {
                it.renewal()
                    .max(last + it.renewal().saturating_sub(it.begins) / 2)
            }),
            1..=3 => last + MINUTE * 4_u64.pow(self.failures - 1),
            4..=48 => last + HOUR,
            49..=200 => last + 4 * HOUR,
            _ => last + DAY,
        };
        due.max(
            self.recent(now)
                .rev()
                .nth(PER_HOST_AND_HOUR - 1)
                .map_or(0, |it| it + HOUR),
        )
    }

    fn recent(&self, now: u64) -> impl DoubleEndedIterator<Item = u64> {
        self.attempts
            .iter()
            .copied()
            .filter(move |it| it.abs_diff(now) < HOUR)
    }
}

impl Front {
    /// The host name whose certificate is to be ordered now. Names that keep failing come last.
    pub fn next_order(&self, now: u64) -> Option<&String> {
        let orders = &self.records.orders;
        if orders.values().flat_map(|it| it.recent(now)).count() >= PER_HOUR {
            return None;
        }
        let due = self
            .hosts
            .keys()
            .filter(|host| self.due(host, now).is_some_and(|it| it <= now));
        due.min_by_key(|host| {
            orders
                .get(*host)
                .map_or((0, true), |it| (it.failures, it.certificate.is_none()))
        })
    }

    /// Whether a challenge can succeed: a machine serves, and none is yet to start its Caddy.
    pub fn answers_challenges(&self) -> bool {
        let mut reports = self
            .machines
            .iter()
            .map(|it| self.records.reports.get(it.as_str()));
        reports.clone().all(|it| it.is_some())
            && reports.any(|it| it.is_some_and(|it| it.problem.is_empty()))
    }

    /// A host name that is not served, and has nothing that would spare an order if it returned.
    pub fn obsolete_orders(&self, now: u64) -> Option<&String> {
        let mut unused = self
            .records
            .orders
            .iter()
            .filter(|it| !self.hosts.contains_key(it.0));
        unused
            .find(|(_, it)| {
                it.recent(now).next().is_none() && it.certificate.iter().all(|it| it.expires < now)
            })
            .map(|it| it.0)
    }

    /// When the next certificate of a host name is due; none if it needs none.
    pub fn due(&self, host: &str, now: u64) -> Option<u64> {
        let is_needed =
            self.settings.enabled && self.is_secure(host) && self.own_certificate(host).is_none();
        is_needed.then(|| {
            self.records
                .orders
                .get(host)
                .map_or(now, |it| it.due(&self.settings.authority, now))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000;

    fn front(hosts: usize) -> Front {
        let mut front = Front::default();
        front.settings.enabled = true;
        front
            .hosts
            .extend((0..hosts).map(|it| (format!("{it}.example.com"), Vec::new())));
        front
    }

    /// Plays the leader, and returns the times of the orders. `issued` returns when a new certificate begins.
    fn play(front: &mut Front, from: u64, length: u64, issued: fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut times = Vec::new();
        for now in (START + from..START + from + length).step_by(60) {
            while let Some(host) = front.next_order(now).cloned() {
                let orders = front.records.orders.entry(host).or_default();
                assert!(orders.begin(&front.settings.authority, now));
                assert!(
                    !orders.begin(&front.settings.authority, now),
                    "a second leader orders too"
                );
                let new = issued(now).map(|begins| Certificate {
                    pem: String::new(),
                    begins,
                    expires: begins + 90 * DAY,
                });
                orders.end(new.ok_or_else(|| "no DNS record".to_owned()));
                times.push(now - START);
            }
        }
        times
    }

    fn stays_below(times: &[u64], limit: usize, period: u64) -> bool {
        times
            .windows(limit)
            .all(|it| it[limit - 1] - it[0] >= period)
    }

    #[test]
    fn a_certificate_is_ordered_once_and_renewed_after_two_thirds() {
        assert_eq!(
            play(&mut front(1), 0, 130 * DAY, Some),
            [0, 60 * DAY, 120 * DAY]
        );
    }

    #[test]
    fn a_wrong_dns_record_stays_within_the_limits_and_its_repair_is_noticed() {
        let mut front = front(1);
        let times = play(&mut front, 0, 7 * DAY, |_| None);
        assert!(
            stays_below(&times, 5, HOUR) && times.len() < 100,
            "{times:?}"
        );
        assert_eq!(play(&mut front, 7 * DAY, 4 * HOUR, Some).len(), 1);
    }

    #[test]
    fn many_names_stay_within_the_limit_of_the_account_and_each_gets_a_turn() {
        let mut front = front(400);
        assert!(stays_below(
            &play(&mut front, 0, 5 * HOUR, |_| None),
            300,
            3 * HOUR
        ));
        assert_eq!(front.records.orders.len(), 400);
    }

    #[test]
    fn an_impatient_administrator_stays_within_the_limits() {
        let mut front = front(1);
        let times = (0..120).flat_map(|minute| {
            front
                .records
                .orders
                .values_mut()
                .for_each(|it| it.requested = true);
            play(&mut front, minute * MINUTE, MINUTE, |_| None)
        });
        assert_eq!(times.count(), 2 * PER_HOST_AND_HOUR);
    }

    #[test]
    fn a_clock_that_is_ahead_orders_once() {
        assert_eq!(
            play(&mut front(1), 0, 7 * DAY, |now| Some(now - 365 * DAY)),
            [0]
        );
    }

    #[test]
    fn another_authority_replaces_the_certificate() {
        let mut front = front(1);
        play(&mut front, 0, HOUR, Some);
        front.settings.authority = "https://ca.example.com".to_owned();
        assert_eq!(play(&mut front, HOUR, DAY, Some), [HOUR]);
    }
}
