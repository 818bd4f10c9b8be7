//! Counts the requests to the API.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::{Method, StatusCode};

use super::Page;

/// The number and duration of requests by method, route and status.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics(Mutex<BTreeMap<Labels, RequestStats>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Labels {
    method: &'static str,
    route: String,
    status: u16,
}

#[derive(Debug, Default)]
struct RequestStats {
    count: u64,
    duration: Duration,
}

impl RequestMetrics {
    /// Counts a request. `route` is a pattern such as `/fleet/v1/units/{name}`.
    pub(crate) fn count(
        &self,
        method: &Method,
        route: &str,
        status: StatusCode,
        duration: Duration,
    ) {
        let labels = Labels {
            method: method_label(method),
            route: route.to_owned(),
            status: status.as_u16(),
        };
        let mut metrics = self.lock();
        let stats = metrics.entry(labels).or_default();
        stats.count += 1;
        stats.duration += duration;
    }

    /// Adds the metrics to a page.
    pub(crate) fn write(&self, page: &Page) {
        let metrics = self.lock();
        let rows = |value: fn(&RequestStats) -> f64| {
            metrics.iter().map(move |(labels, stats)| {
                let label_values = [
                    labels.method.to_owned(),
                    labels.route.clone(),
                    labels.status.to_string(),
                ];
                (label_values, value(stats))
            })
        };
        let label_names = ["method", "route", "status"];
        page.counters(
            "fleet_api_requests_total",
            "Requests to the API by method, route and status",
            &label_names,
            rows(|stats| stats.count as f64),
        );
        page.counters(
            "fleet_api_request_duration_seconds_total",
            "Time until the responses began",
            &label_names,
            rows(|stats| stats.duration.as_secs_f64()),
        );
    }

    /// Locks the metrics. Ignores poisoning: a lost count does no harm.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Labels, RequestStats>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Clients can send any method. Unknown ones share a label, so that the number of metrics is
/// limited.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::PATCH => "PATCH",
        Method::POST => "POST",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}
