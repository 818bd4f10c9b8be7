//! The requests that one front has counted for each domain.
//!
//! Only the domains of the cluster have counts, so the names that clients send take no memory.

use std::collections::BTreeMap;
use std::time::Duration;

use api_types::v2::{RequestCounts, Sample, Traffic, Visit};
use model::domain::Domain;
use percent_encoding::percent_decode_str;

use crate::request_log::{Reader, Target};
use crate::server_errors::Recent;

const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const HISTORY_MINUTES: usize = 240;

/// The requests of this time before the start are recent too. They include the visits of a predecessor,
/// so a site that fails stays known through a restart of fleetd.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// The counts of one front.
#[derive(Default)]
pub struct Counter {
    /// When the counting began. The totals leave out earlier lines, which a predecessor has counted.
    start: Duration,
    reader: Reader,
    /// The domains of each host name, a path before its prefixes.
    hosts: BTreeMap<String, Vec<Counted>>,
}

struct Counted {
    domain: Domain,
    total: RequestCounts,
    /// The requests since [`Counter::take_recent`].
    recent: Recent,
    /// The minutes that had requests, by their end.
    minutes: BTreeMap<u64, RequestCounts>,
}

impl Counter {
    /// Begins to count. `now` is the time since the Unix epoch.
    pub fn new(now: Duration) -> Counter {
        Counter {
            start: now,
            ..Counter::default()
        }
    }

    /// Sets the domains to count, and forgets all others.
    pub fn set_domains(&mut self, mut domains: Vec<Domain>) {
        let known = std::mem::take(&mut self.hosts).into_values().flatten();
        let mut known = BTreeMap::from_iter(known.map(|it| (it.domain.clone(), it)));
        domains.sort();
        for domain in domains.into_iter().rev() {
            let of_host = self.hosts.entry(domain.host().to_owned()).or_default();
            of_host.push(known.remove(&domain).unwrap_or(Counted {
                domain,
                total: RequestCounts::default(),
                recent: Recent::default(),
                minutes: BTreeMap::new(),
            }));
        }
    }

    /// Counts a line of the [log](crate::request_log).
    pub fn count(&mut self, line: &[u8]) {
        let Some(entry) = self.reader.read(line) else {
            return;
        };
        let is_new = entry.time >= self.start;
        let is_recent = entry.time + RESTART_TIME >= self.start;
        let Some(counted) = self.find(&entry.target) else {
            return;
        };
        if is_new {
            counted.total += entry.counts;
        }
        if is_recent {
            counted.recent += entry.recent;
        }
        let minute = end_of_minute(entry.time.as_secs());
        *counted.minutes.entry(minute).or_default() += entry.counts;
        if counted.minutes.len() > HISTORY_MINUTES {
            counted.minutes.pop_first();
        }
    }

    /// Counts a visit that a client has asked for. Its lines in the log may be few among those of the
    /// previous version of the site.
    pub fn count_visit(&mut self, domain: &Domain, visit: Visit) {
        let mut of_host = self.hosts.get_mut(domain.host()).into_iter().flatten();
        if let Some(counted) = of_host.find(|it| it.domain == *domain) {
            counted.recent.failed_visits += u64::from(visit.is_failure());
        }
    }

    /// Finds the domain of a request. As in Caddy, the port and the case do not matter.
    fn find(&mut self, target: &Target<'_>) -> Option<&mut Counted> {
        let host = target.host.split(':').next()?.to_ascii_lowercase();
        let path = matched_path(&target.uri);
        let is_below = |prefix: &str| {
            path.split_at_checked(prefix.len())
                .is_some_and(|(head, rest)| {
                    head.eq_ignore_ascii_case(prefix) && rest.starts_with('/')
                })
        };
        let mut domains = self.hosts.get_mut(&host)?.iter_mut();
        domains.find(|it| it.domain.path().is_empty() || is_below(it.domain.path()))
    }

    /// Returns the domains that have had requests since the previous call.
    pub fn take_recent(&mut self) -> BTreeMap<Domain, Recent> {
        let all = self.hosts.values_mut().flatten();
        all.filter(|it| it.recent != Recent::default())
            .map(|it| (it.domain.clone(), std::mem::take(&mut it.recent)))
            .collect()
    }

    /// Returns the requests of each domain since the start.
    pub fn totals(&self) -> impl Iterator<Item = (&Domain, RequestCounts)> {
        self.hosts
            .values()
            .flatten()
            .map(|it| (&it.domain, it.total))
    }

    /// Returns the traffic of the domains that have had requests, by URL. Those in `with_history` get
    /// their history. `now` is in seconds since the Unix epoch.
    pub fn traffic(&self, with_history: &[String], now: u64) -> BTreeMap<String, Traffic> {
        let describe = |counted: &Counted| {
            let last = |seconds| {
                let end = end_of_minute(now);
                counted.minutes.range(end.saturating_sub(seconds) + 1..=end)
            };
            let (url, mut traffic) = (counted.domain.to_string(), Traffic::default());
            last(HOUR).for_each(|(_, counts)| traffic.last_hour += *counts);
            if with_history.contains(&url) {
                let minutes = last(HISTORY_MINUTES as u64 * MINUTE);
                traffic.history =
                    Vec::from_iter(minutes.map(|(&time, &value)| Sample { time, value }));
            }
            (url, traffic)
        };
        let all = self.hosts.values().flatten();
        all.filter(|it| !it.minutes.is_empty())
            .map(describe)
            .collect()
    }
}

fn end_of_minute(time: u64) -> u64 {
    (time / MINUTE + 1) * MINUTE
}

/// Returns the path of a request as Caddy matches it, with a slash at its end.
fn matched_path(uri: &str) -> String {
    let absolute = uri.split_once("://").filter(|_| !uri.starts_with('/'));
    let path = absolute.map_or(uri, |(_, rest)| rest.trim_start_matches(|c| c != '/'));
    let (decoded, mut segments) = (percent_decode_str(path).decode_utf8_lossy(), Vec::new());
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    format!("/{}/", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_errors::Suspects;

    const SHOP: &str = "https://shop.test";

    fn counter(start: u64) -> Counter {
        let mut counter = Counter::new(Duration::from_secs(start));
        counter.set_domains(Vec::from_iter(
            ["shop.test/api", "shop.test"]
                .into_iter()
                .filter_map(Domain::parse),
        ));
        counter
    }

    /// `time` and `duration` are in milliseconds.
    fn request(counter: &mut Counter, time: u64, url: &str, status: u16, duration: u64) {
        let (host, uri) = url.split_at(url.find('/').unwrap_or(url.len()));
        let line = serde_json::json!({
            "level": if status < 500 { "info" } else { "error" },
            "ts": time * 1_000_000,
            "request": {"host": host, "uri": uri},
            "duration": duration * 1_000_000,
            "status": status,
        });
        counter.count(line.to_string().as_bytes());
    }

    fn totals(counter: &Counter) -> Vec<[u64; 3]> {
        Vec::from_iter(
            counter
                .totals()
                .map(|(_, it)| [it.requests, it.server_errors, it.slow]),
        )
    }

    #[test]
    fn one_failed_visit_outweighs_the_requests_that_worked() {
        let shop = Vec::from_iter(Domain::parse(SHOP));
        for (too_many_redirects, expected) in [(true, &shop[..]), (false, &[])] {
            let mut counter = counter(0);
            (0..20).for_each(|time| request(&mut counter, time, "shop.test/", 200, 1));
            let visit = Visit {
                status: Some(302),
                too_many_redirects,
            };
            counter.count_visit(&shop[0], visit);
            let due = Suspects::default().to_visit(&counter.take_recent());
            assert_eq!(Vec::from_iter(due), expected);
        }
    }

    #[test]
    fn a_request_counts_for_its_domain_in_any_spelling() {
        let mut counter = counter(0);
        for (url, status, duration) in [
            ("shop.test/API/a", 500, 1),
            ("SHOP.test:443/api", 200, 1001),
            ("shop.test/apiary", 404, 1),
            ("shop.test/socket", 101, 9000),
            ("shop.test/\"é", 200, 1000),
            ("invented.test/", 500, 1),
        ] {
            request(&mut counter, 0, url, status, duration);
        }
        counter.count(b"{\"level\":");
        assert_eq!(totals(&counter), [[2, 1, 1], [3, 0, 0]]);
        assert_eq!(counter.take_recent().len(), 2);
        assert_eq!(counter.take_recent().len(), 0);
        counter.set_domains(Vec::from_iter(Domain::parse(SHOP)));
        assert_eq!(totals(&counter), [[3, 0, 0]]);
    }

    #[test]
    fn a_path_is_read_as_caddy_reads_it() {
        for uri in [
            "//api/x",
            "/%61pi/x/",
            "/a/../api/./x",
            "http://shop.test/api/x",
        ] {
            assert_eq!(matched_path(uri), "/api/x/");
        }
    }

    #[test]
    fn a_visitor_who_gives_up_has_got_a_slow_answer_and_a_stream_has_not() {
        let mut counter = counter(0);
        for (status, duration) in [(0, 12_000), (499, 12_000), (0, 900), (302, 1)] {
            request(&mut counter, 0, "shop.test/", status, duration);
        }
        counter.count(
            br#"{"level":"info","ts":0,"request":{"host":"shop.test"},"user_id":"-","duration":9000000000,"status":0}"#,
        );
        assert_eq!(totals(&counter)[1], [5, 0, 2]);
        let recent = counter.take_recent().into_values();
        let recent = Vec::from_iter(recent.map(|it| (it.abandoned, it.redirects)));
        assert_eq!(recent, [(2, 1)]);
    }

    #[test]
    fn the_lines_after_the_first_thousand_of_a_second_are_samples() {
        let mut counter = counter(0);
        for _ in 0..1002 {
            request(&mut counter, 500, "shop.test/", 200, 1);
        }
        request(&mut counter, 600, "shop.test/", 502, 1);
        request(&mut counter, 1500, "shop.test/", 200, 1);
        assert_eq!(totals(&counter)[1], [1000 + 2 * 19 + 2, 1, 0]);
    }

    #[test]
    fn the_history_is_bounded_and_outlasts_a_restart_that_the_totals_do_not() {
        let now = 299 * MINUTE;
        let mut counter = counter(now);
        for minute in 0..300 {
            request(&mut counter, minute * MINUTE * 1000, "shop.test/", 200, 1);
        }
        assert_eq!(totals(&counter)[1], [1, 0, 0]);
        let recent = counter.take_recent().into_values();
        assert_eq!(Vec::from_iter(recent.map(|it| it.requests)), [2]);
        let shape = |with_history: &[String], now| {
            let traffic = &counter.traffic(with_history, now)[SHOP];
            (traffic.last_hour.requests, traffic.history.len())
        };
        assert_eq!(shape(&[], now), (60, 0));
        assert_eq!(shape(&[SHOP.to_owned()], now), (60, 240));
        assert_eq!(shape(&[SHOP.to_owned()], now + HOUR), (0, 180));
    }
}
