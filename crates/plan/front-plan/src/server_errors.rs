//! Whether a domain fails its visitors.
//!
//! The counts prove nothing, because any client can ask for a broken path a thousand times. They only
//! make the front *visit* the domain: it requests the domain's own URL. Two failed visits in a row are a
//! fault. A site that answers its requests gets no visits, unless one that `apply` has asked for fails.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;
use std::time::Duration;

use api_types::v2::Visit;
use model::condition::Condition;
use model::domain::Domain;

use crate::visit::MAX_REDIRECTS;

/// The time between two rounds of counting and visiting.
pub const ROUND: Duration = Duration::from_secs(5);

/// How long errors that no visit has confirmed stay published. A client can therefore cause only one
/// write to the store in this time.
const UNCONFIRMED_TIME: Duration = Duration::from_secs(120);

/// Errors are published without a confirmation only from this number in one round.
const MIN_UNCONFIRMED_ERRORS: u64 = 3;

/// The requests for a domain in one round.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Recent {
    pub(crate) requests: u64,
    pub(crate) server_errors: u64,
    /// The slow requests whose client has left without a response.
    pub(crate) abandoned: u64,
    pub(crate) redirects: u64,
    /// The visits that a client has asked for, and that have failed.
    pub(crate) failed_visits: u64,
}

impl Recent {
    /// Whether the site may be failing. The request after a redirect tells what its visitor got.
    fn is_suspicious(&self) -> bool {
        let failures = self.server_errors + self.abandoned;
        let may_loop = self.redirects > MAX_REDIRECTS && self.redirects * 2 > self.requests;
        let mostly_fails = failures > 0 && failures * 2 + self.redirects >= self.requests;
        self.failed_visits > 0 || may_loop || mostly_fails
    }

    fn has_many_errors(&self) -> bool {
        self.server_errors >= MIN_UNCONFIRMED_ERRORS && self.server_errors * 2 >= self.requests
    }
}

impl AddAssign for Recent {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.server_errors += other.server_errors;
        self.abandoned += other.abandoned;
        self.redirects += other.redirects;
        self.failed_visits += other.failed_visits;
    }
}

/// The domains whose requests have mostly failed on this front.
#[derive(Default)]
pub struct Suspects(BTreeMap<Domain, State>);

#[derive(Clone, Copy)]
enum State {
    /// The visit got no server error. The state ends at this time.
    Unconfirmed(Duration),
    /// One visit has failed, as it may during a failover.
    FailedOnce,
    /// Only a visit ends this state, so that no client can hide a fault with requests that work.
    Failing(Visit),
}

impl Suspects {
    /// Returns the domains to visit in this round. `recent` has the requests since the previous one.
    pub fn to_visit(&self, recent: &BTreeMap<Domain, Recent>) -> BTreeSet<Domain> {
        let new = recent.iter().filter(|(_, counts)| counts.is_suspicious());
        let failed = self
            .0
            .iter()
            .filter(|(_, state)| !matches!(state, State::Unconfirmed(_)));
        new.map(|(domain, _)| domain)
            .chain(failed.map(|(domain, _)| domain))
            .cloned()
            .collect()
    }

    /// Takes the result of a visit, which is none if the domain cannot be visited or has no instance.
    pub fn note(&mut self, domain: Domain, recent: Recent, visit: Option<Visit>, now: Duration) {
        let previous = self.0.remove(&domain);
        let has_failed = matches!(previous, Some(State::FailedOnce | State::Failing(_)));
        let next = match visit {
            None => None,
            Some(visit) if visit.is_failure() => Some(if has_failed {
                State::Failing(visit)
            } else {
                State::FailedOnce
            }),
            // the recent errors are those of the failure that has just ended
            Some(_) if has_failed => None,
            Some(_) if recent.has_many_errors() => Some(State::Unconfirmed(now + UNCONFIRMED_TIME)),
            Some(_) => previous,
        };
        self.0.extend(next.map(|state| (domain, state)));
    }

    /// Returns the conditions to publish.
    pub fn conditions(&mut self, now: Duration) -> BTreeMap<Domain, Condition> {
        self.0
            .retain(|_, state| !matches!(state, State::Unconfirmed(end) if *end <= now));
        let condition = |state: &State| match state {
            State::Unconfirmed(_) => Some(Condition::unknown("its own URL gets no server error")),
            State::FailedOnce => None,
            State::Failing(visit) => Some(Condition::failed(visit.to_string())),
        };
        let all = self.0.iter();
        all.filter_map(|(domain, state)| Some((domain.clone(), condition(state)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Plays rounds of requests, their errors, and the status of the site's own URL, where 0 is a site
    /// without an instance. Returns `v` for a visit, and the first letter of the published status.
    fn play(rounds: &[(u64, u64, u16)]) -> String {
        let (mut suspects, domain) = (Suspects::default(), Domain::parse("shop.test").unwrap());
        let (mut now, mut outcome) = (Duration::ZERO, Vec::new());
        for &(requests, server_errors, status) in rounds {
            now += UNCONFIRMED_TIME / 2;
            let recent = Recent {
                requests,
                server_errors,
                ..Recent::default()
            };
            let mut text = String::new();
            for due in suspects.to_visit(&BTreeMap::from([(domain.clone(), recent)])) {
                let visit = (status > 0).then_some(Visit {
                    status: Some(status),
                    ..Visit::default()
                });
                suspects.note(due, recent, visit, now);
                text += "v";
            }
            let published = suspects.conditions(now).remove(&domain);
            text += published.map_or("-", |it| if it.is_false() { "F" } else { "U" });
            outcome.push(text);
        }
        outcome.join(" ")
    }

    #[test]
    fn one_visitor_reveals_a_broken_site_and_only_a_visit_clears_it() {
        let rounds = [
            (1, 1, 500),
            (0, 0, 500),
            (900, 1, 500),
            (9, 9, 200),
            (1, 0, 200),
        ];
        assert_eq!(play(&rounds), "v- vF vF v- -");
    }

    #[test]
    fn visitors_who_give_up_or_go_in_circles_cause_a_visit() {
        let is_visited = |requests, server_errors, abandoned, redirects| {
            let recent = Recent {
                requests,
                server_errors,
                abandoned,
                redirects,
                ..Recent::default()
            };
            recent.is_suspicious()
        };
        assert!(is_visited(1, 0, 1, 0) && is_visited(20, 0, 0, 20) && is_visited(4, 1, 0, 3));
        assert!(!is_visited(9, 0, 1, 0) && !is_visited(40, 0, 0, 20) && !is_visited(6, 0, 0, 5));
    }

    #[test]
    fn requests_for_a_broken_path_are_no_fault() {
        let rounds = [
            (1, 1, 200),
            (900, 900, 200),
            (900, 900, 404),
            (0, 0, 200),
            (0, 0, 200),
        ];
        assert_eq!(play(&rounds), "v- vU vU U -");
        assert_eq!(play(&[(9, 9, 501), (9, 9, 501)]), "vU vU");
    }

    #[test]
    fn a_working_site_a_short_failure_and_a_stopped_site_publish_nothing() {
        assert_eq!(play(&[(0, 0, 200), (100, 49, 500)]), "- -");
        assert_eq!(play(&[(9, 9, 502), (9, 9, 200), (9, 0, 200)]), "v- v- -");
        assert_eq!(
            play(&[(9, 9, 500), (9, 9, 500), (9, 9, 0), (0, 0, 0)]),
            "v- vF v- -"
        );
    }
}
