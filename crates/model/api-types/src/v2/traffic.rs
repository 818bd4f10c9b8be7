//! What the visitors of a domain get.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::Sample;

/// The requests for a domain in a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct RequestCounts {
    /// All requests.
    pub requests: u64,
    /// The requests that got a status of 500 or more.
    pub server_errors: u64,
    /// The requests that took more than a second, except WebSockets and event streams.
    pub slow: u64,
}

/// The requests that the fronts have counted for a domain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Traffic {
    /// The requests of the last hour.
    pub last_hour: RequestCounts,
    /// The minutes of the last four hours that had requests, oldest first. Only on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Sample<RequestCounts>>,
}

/// The outcome of the cluster's own `GET` request for the URL of a domain, through a front.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Visit {
    /// The status of the last response; none if no response has arrived in time.
    pub status: Option<u16>,
    /// Whether five redirects within the cluster's domains have led to yet another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub too_many_redirects: bool,
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.server_errors = self.server_errors.saturating_add(other.server_errors);
        self.slow = self.slow.saturating_add(other.slow);
    }
}

impl Traffic {
    /// Adds the requests of another front.
    pub fn add(&mut self, other: &Traffic) {
        self.last_hour += other.last_hour;
        let mut minutes = BTreeMap::<u64, RequestCounts>::new();
        for sample in self.history.iter().chain(&other.history) {
            *minutes.entry(sample.time).or_default() += sample.value;
        }
        let samples = minutes.into_iter();
        self.history = Vec::from_iter(samples.map(|(time, value)| Sample { time, value }));
    }
}

impl Visit {
    /// Whether the site has answered with a page, a redirect to another site or a request to log in.
    pub fn works(self) -> bool {
        matches!(self.status, Some(..=399 | 401)) && !self.too_many_redirects
    }

    /// Whether the site has failed, and not refused the request. "Not Implemented" refuses `GET`.
    pub fn is_failure(self) -> bool {
        matches!(self.status, None | Some(500 | 502..)) || self.too_many_redirects
    }
}

/// What a visitor gets: `HTTP 400`, `too many redirects` or `no response`.
impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            _ if self.too_many_redirects => f.write_str("too many redirects"),
            Some(status) => write!(f, "HTTP {status}"),
            None => f.write_str("no response"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minutes_of_two_fronts_add_up() {
        let counts = |requests| RequestCounts {
            requests,
            server_errors: 1,
            slow: 0,
        };
        let front = |times: [u64; 2]| Traffic {
            last_hour: counts(4),
            history: times
                .map(|time| Sample {
                    time,
                    value: counts(2),
                })
                .into(),
        };
        let mut sum = front([60, 180]);
        sum.add(&front([120, 180]));
        let minutes = Vec::from_iter(sum.history.iter().map(|it| (it.time, it.value.requests)));
        assert_eq!(minutes, [(60, 2), (120, 2), (180, 4)]);
        assert_eq!(
            (sum.last_hour.requests, sum.last_hour.server_errors),
            (8, 2)
        );
    }
}
