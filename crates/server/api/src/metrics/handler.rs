//! Answers a request for `/metrics`.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{RequestCounts, UnitUsage};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use members::ClusterHandle;
use tokio::time::timeout;

use super::cluster::ClusterMetrics;
use super::page::{CONTENT_TYPE, Page};
use crate::error::ApiError;
use crate::selection::Selection;
use crate::v2::cluster::local_status::describe_store;
use crate::v2::usage;
use crate::{Api, worker};

/// Maximum time for reading the records: half of Prometheus' default timeout. The other metrics
/// matter most while the records are unavailable.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Response, ApiError> {
    let _turn = Arc::clone(&api.scrapes).acquire_owned().await;
    let mut cluster_metrics = None;
    if (api.is_leader)() {
        let read = timeout(RECORDS_TIMEOUT, ClusterMetrics::read(&api)).await;
        cluster_metrics = read.ok().and_then(Result::ok);
    }
    let usage = usage::measure(&api, Selection::default()).await;
    let text = worker::measure(move || {
        let page = Page::new();
        (api.write_component_metrics)(&page);
        api.request_metrics.write(&page);
        write_usage(&page, &usage.unwrap_or_default());
        write_front(&page, &api.front_monitor.totals());
        if let Some(contents) = &api.contents {
            write_contents(&page, contents.usage());
        }
        if let Some(cluster) = &api.cluster {
            write_store(&page, cluster);
        }
        if let Some(metrics) = cluster_metrics {
            metrics.write(&page);
        }
        page.encode()
    });
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], text.await?).into_response())
}

fn write_usage(page: &Page, units: &[UnitUsage]) {
    page.gauges(
        "fleet_agent_unit_memory_bytes",
        "Memory of a unit's processes",
        &["unit"],
        units
            .iter()
            .map(|usage| ([&usage.unit], usage.memory_bytes as f64)),
    );
    page.counters(
        "fleet_agent_unit_cpu_seconds_total",
        "Processor time of a unit since its start",
        &["unit"],
        units
            .iter()
            .map(|usage| ([&usage.unit], usage.cpu_microseconds as f64 / 1e6)),
    );
}

fn write_front(page: &Page, domains: &[(String, RequestCounts)]) {
    let write = |name, help, count: fn(&RequestCounts) -> u64| {
        let rows = domains
            .iter()
            .map(|(url, counts)| ([url], count(counts) as f64));
        page.counters(name, help, &["domain"], rows);
    };
    write(
        "fleet_front_requests_total",
        "Requests that this machine's front has answered",
        |it| it.requests,
    );
    write(
        "fleet_front_server_errors_total",
        "Requests that got a status of 500 or more",
        |it| it.server_errors,
    );
    write(
        "fleet_front_slow_requests_total",
        "Requests that took more than a second",
        |it| it.slow,
    );
}

fn write_contents(page: &Page, usage: file_store::Usage) {
    page.gauge(
        "fleet_content_bytes",
        "Disk space of this machine's copies of files",
        usage.bytes as f64,
    );
    page.gauge(
        "fleet_content_quota_bytes",
        "Limit of the disk space of this machine's copies of files",
        usage.quota as f64,
    );
    page.counter(
        "fleet_content_damaged_total",
        "Copies of files that were found damaged and discarded",
        usage.damaged as f64,
    );
}

fn write_store(page: &Page, cluster: &ClusterHandle) {
    let Some(store) = &cluster.store else {
        return;
    };
    if let Some(failures) =
        diagnosis::status::tolerated_failures(&describe_store(cluster, store.as_ref()))
    {
        page.gauge(
            "fleet_store_tolerated_failures",
            "Machines that may still fail before the cluster takes no changes",
            failures as f64,
        );
    }
    page.gauge(
        "fleet_store_backup_age_seconds",
        "Age of this machine's latest automatic backup; +Inf if there is none",
        store
            .backup_age()
            .map_or(f64::INFINITY, |age| age.as_secs_f64()),
    );
}
