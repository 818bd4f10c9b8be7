//! The metrics of the engine, the agent and the registry, which `/metrics` shows.
//!
//! `docs/reference/metrics.md` lists all metrics; a test compares it with the page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use agent::Agent;
use api::metrics::Page;
use model::{Activity, HealthStatus};
use records::{Membership, OperationStats, Registry};
use tokio::sync::watch;

/// The metrics of all components except the API.
pub(crate) struct ComponentMetrics {
    pub(crate) agent: Arc<Agent>,
    pub(crate) engine: watch::Receiver<leader::Status>,
    pub(crate) memberships: watch::Receiver<Option<Membership>>,
    pub(crate) registry: Registry,
}

impl ComponentMetrics {
    /// Adds the metrics to a page.
    pub(crate) fn write(&self, page: &Page) {
        write_engine(page, &self.engine.borrow());
        write_agent(page, &self.agent);
        write_registry(page, &self.registry);
        let is_member = self.memberships.borrow().is_some();
        page.gauge(
            "fleet_member",
            "1 while this machine is a member of the cluster",
            f64::from(is_member),
        );
    }
}

/// The first five metrics are those of fleet 1.0, with its names and labels.
fn write_engine(page: &Page, status: &leader::Status) {
    let leader_since = status
        .leader_since_time
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    page.gauge(
        "fleet_engine_leader_start_time",
        "Unix time at which this machine became the leader; 0 if it does not lead",
        leader_since.map_or(0.0, |time| time.as_secs_f64()),
    );
    page.counter(
        "fleet_engine_reconcile_count_total",
        "Plans made while this machine was the leader",
        status.plans as f64,
    );
    let failures = &status.reconcile_failures;
    page.counters(
        "fleet_engine_reconcile_failure_count_total",
        "Units whose machine was lost (machine_away), whose machine may no longer run them (run), or that became pending (schedule)",
        &["type"],
        [
            (["machine_away"], failures.machine_lost as f64),
            (["run"], failures.machine_refused as f64),
            (["schedule"], failures.no_machine as f64),
        ],
    );
    page.counters(
        "fleet_engine_task_count_total",
        "Units assigned to a machine (attemptscheduleunit) and removed from one (unscheduleunit); a move counts as both",
        &["type"],
        task_counts(&status.tasks),
    );
    page.counters(
        "fleet_engine_task_failure_count_total",
        "Assignments and removals that could not be written",
        &["type"],
        task_counts(&status.failed_tasks),
    );
    page.counter(
        "fleet_engine_reconcile_duration_seconds_total",
        "Time spent on planning",
        status.total_plan_time.as_secs_f64(),
    );
    page.counter(
        "fleet_engine_elections_total",
        "Number of times this machine was elected as the leader",
        status.elections as f64,
    );
    page.gauge(
        "fleet_engine_mass_failure",
        "1 while this machine leads and mass-failure protection keeps units on lost machines",
        f64::from(status.mass_failure),
    );
    page.gauge(
        "fleet_engine_pending_units",
        "Units that no machine can run; 0 if this machine does not lead",
        status.pending.len() as f64,
    );
    page.counters(
        "fleet_engine_rollouts_total",
        "Rollouts that ended while this machine led",
        &["outcome"],
        [
            (["succeeded"], status.rollouts.succeeded as f64),
            (["failed"], status.rollouts.failed as f64),
        ],
    );
}

fn task_counts(tasks: &leader::TaskCounts) -> [([&'static str; 1], f64); 2] {
    [
        (["attemptscheduleunit"], tasks.assign as f64),
        (["unscheduleunit"], tasks.unassign as f64),
    ]
}

fn write_agent(page: &Page, agent: &Agent) {
    let counters = agent.counters();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
    page.counters(
        "fleet_agent_orders_total",
        "Jobs requested from systemd: start, stop, reload",
        &["type"],
        [
            (["start"], count(&counters.starts)),
            (["stop"], count(&counters.stops)),
            (["reload"], count(&counters.reloads)),
        ],
    );
    page.counter(
        "fleet_agent_order_failures_total",
        "Jobs that failed",
        count(&counters.failures),
    );
    let states = agent.states();
    let mut units_by_state: BTreeMap<&str, u64> = BTreeMap::new();
    for state in states.values() {
        *units_by_state.entry(&state.active).or_default() += 1;
    }
    page.gauges(
        "fleet_agent_units",
        "Units on this machine by systemd's ActiveState",
        &["active"],
        units_by_state
            .iter()
            .map(|(state, count)| ([*state], *count as f64)),
    );
    let count_activity = |activity: Activity| {
        let matching = states.values().filter(|state| state.activity() == activity);
        matching.count() as f64
    };
    page.gauges(
        "fleet_agent_unit_activity",
        "Units on this machine by what they are doing, such as running, skipped or failed",
        &["activity"],
        Activity::ALL
            .iter()
            .map(|activity| ([activity.as_str()], count_activity(*activity))),
    );
    let down = states.values().filter(|state| {
        state.is_down_unexpectedly()
            || state.activity() == Activity::Restarting
            || state.will_not_elapse
    });
    page.gauge(
        "fleet_agent_units_down",
        "Units that should run on this machine and do not: failed, unhealthy, restarting, stopped or exited",
        down.count() as f64,
    );
    page.gauges(
        "fleet_agent_unit_up",
        "1 if a unit on this machine is running",
        &["unit"],
        states
            .iter()
            .map(|(name, state)| ([name.as_str()], f64::from(state.is_ready()))),
    );
    page.gauges(
        "fleet_agent_unit_restarts",
        "Restarts of a unit by systemd since fleetd last started it",
        &["unit"],
        states
            .iter()
            .map(|(name, state)| ([name.as_str()], f64::from(state.restarts))),
    );
    let checked = || {
        let states = states.iter();
        states.filter_map(|(name, state)| Some(([name.as_str()], state.health.as_ref()?)))
    };
    page.gauges(
        "fleet_agent_unit_unhealthy",
        "1 if a unit on this machine fails its health check",
        &["unit"],
        checked().map(|(name, health)| (name, f64::from(health.status == HealthStatus::Unhealthy))),
    );
    page.gauges(
        "fleet_agent_unit_health_restarts",
        "Restarts of a unit in a row because it was unhealthy",
        &["unit"],
        checked().map(|(name, health)| (name, f64::from(health.restarts))),
    );
    let failed =
        checked().filter_map(|([name], health)| Some((name, health.failed_checks.as_ref()?)));
    page.gauges(
        "fleet_agent_unit_failed_checks_ratio",
        "Share of the health checks that a version of a unit has failed while it was ready",
        &["unit", "version"],
        failed
            .flat_map(|(name, checks)| {
                [
                    ([name, "current"], checks.current),
                    ([name, "previous"], checks.previous),
                ]
            })
            .filter_map(|(labels, count)| Some((labels, count.ratio()?))),
    );
    let addresses = agent.addresses().into_iter();
    page.gauges(
        "fleet_agent_address",
        "1 for each address of a unit on this machine that the machine has, 0 while it waits for it",
        &["address"],
        addresses.map(|(ip, is_there)| ([ip.to_string()], f64::from(is_there))),
    );
    page.gauge(
        "fleet_agent_unpublished_units",
        "Units whose latest state is not published yet",
        agent.unpublished().len() as f64,
    );
}

/// Returns the label of an operation. It keeps the spelling of 1.0.0, on which the queries of
/// operators depend.
fn operation_label(operation: &str) -> &str {
    match operation {
        "pinging the store" => "pinging etcd",
        other => other,
    }
}

fn write_registry(page: &Page, registry: &Registry) {
    let operations = registry.operations();
    let rows = |value: fn(&OperationStats) -> f64| {
        let operations = operations.iter();
        operations.map(move |(name, operation)| ([operation_label(name)], value(operation)))
    };
    page.counters(
        "fleet_registry_operation_count_total",
        "Requests to the store by operation",
        &["operation"],
        rows(|operation| operation.count as f64),
    );
    page.counters(
        "fleet_registry_operation_failed_count_total",
        "Requests to the store that failed after all attempts",
        &["operation"],
        rows(|operation| operation.failures as f64).filter(|(_, failures)| *failures > 0.0),
    );
    page.counters(
        "fleet_registry_operation_duration_seconds_total",
        "Time spent on requests to the store",
        &["operation"],
        rows(|operation| operation.time.as_secs_f64()),
    );
    page.counter(
        "fleet_registry_watch_events_total",
        "Records that this machine has received through watches",
        registry.watched_records() as f64,
    );
    if let Some(elapsed) = registry.last_contact() {
        page.gauge(
            "fleet_registry_last_contact_seconds",
            "Time since the last response from the store",
            elapsed.as_secs_f64(),
        );
    }
}
