//! `/metrics` of a running daemon.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::test_cluster::TestCluster;

/// The value of a line such as `fleet_agent_orders_total{type="start"}`.
fn metric(page: &str, sample: &str) -> f64 {
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {sample} in\n{page}"))
        .parse()
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn metrics_count_the_work_of_all_components() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    a.launch("picky.service", "MachineMetadata=disk=ssd").await;
    a.get("/fleet/v1/units/nosuch.service").await;
    a.get("/nowhere").await;
    let daemon = a.daemon.as_ref().unwrap();
    while !daemon
        .dump_state()
        .contains(r#""Pending":["picky.service"]"#)
    {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let response = a.get("/metrics").await;
    let content_type = (
        "Content-Type".to_owned(),
        "text/plain; version=0.0.4".to_owned(),
    );
    assert!(response.headers.contains(&content_type), "{response:?}");
    let page = response.body;
    for (sample, value) in [
        ("fleet_member", 1.0),
        ("fleet_cluster_units_down", 1.0),
        (r#"fleet_cluster_unit_down{unit="picky.service"}"#, 1.0),
        (r#"fleet_agent_unit_up{unit="web.service"}"#, 1.0),
        ("fleet_engine_elections_total", 1.0),
        ("fleet_engine_pending_units", 1.0),
        (
            r#"fleet_engine_reconcile_failure_count_total{type="schedule"}"#,
            1.0,
        ),
        (
            r#"fleet_engine_reconcile_failure_count_total{type="machine_away"}"#,
            0.0,
        ),
        (
            r#"fleet_engine_task_count_total{type="attemptscheduleunit"}"#,
            1.0,
        ),
        (
            r#"fleet_engine_task_count_total{type="unscheduleunit"}"#,
            0.0,
        ),
        (r#"fleet_agent_orders_total{type="start"}"#, 1.0),
        (r#"fleet_agent_units{active="active"}"#, 1.0),
        (
            r#"fleet_api_requests_total{method="GET",route="/fleet/v1/units/{name}",status="404"}"#,
            1.0,
        ),
        (
            r#"fleet_api_requests_total{method="GET",route="other",status="404"}"#,
            1.0,
        ),
        (
            r#"fleet_registry_operation_count_total{operation="granting a lease"}"#,
            1.0,
        ),
    ] {
        assert_eq!(metric(&page, sample), value, "{sample} in\n{page}");
    }
    assert!(metric(&page, "fleet_engine_leader_start_time") > 1e9);
    assert!(metric(&page, "fleet_engine_reconcile_count_total") >= 2.0);
    assert_documented(&page);
}

/// Compares the metrics with the table in `docs/reference/metrics.md`, which has more: they need a
/// failed request, an address, a health check, real processes or a replicated store.
fn assert_documented(page: &str) {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let served: BTreeSet<String> = types
        .map(|line| {
            let (name, kind) = line.split_once(' ').unwrap();
            format!("| `{name}` | {kind} |")
        })
        .collect();
    let document = include_str!("../../../../../docs/reference/metrics.md");
    let rows = document.lines().filter(|line| line.starts_with("| `"));
    let documented: BTreeSet<String> = rows
        .map(|row| row.splitn(4, '|').take(3).collect::<Vec<_>>().join("|") + "|")
        .collect();
    let differences: Vec<_> = documented.symmetric_difference(&served).collect();
    let without_rows = [
        "| `fleet_agent_address` | gauge |",
        "| `fleet_agent_unit_cpu_seconds_total` | counter |",
        "| `fleet_agent_unit_failed_checks_ratio` | gauge |",
        "| `fleet_agent_unit_health_restarts` | gauge |",
        "| `fleet_agent_unit_memory_bytes` | gauge |",
        "| `fleet_agent_unit_unhealthy` | gauge |",
        "| `fleet_front_requests_total` | counter |",
        "| `fleet_front_server_errors_total` | counter |",
        "| `fleet_front_slow_requests_total` | counter |",
        "| `fleet_job_has_run` | gauge |",
        "| `fleet_job_last_run_duration_seconds` | gauge |",
        "| `fleet_job_last_run_failed` | gauge |",
        "| `fleet_job_last_run_timestamp_seconds` | gauge |",
        "| `fleet_job_last_success_timestamp_seconds` | gauge |",
        "| `fleet_network_machine_broken` | gauge |",
        "| `fleet_network_path_broken` | gauge |",
        "| `fleet_registry_operation_failed_count_total` | counter |",
        "| `fleet_set_deploying` | gauge |",
        "| `fleet_set_last_deployment_failed` | gauge |",
        "| `fleet_set_last_deployment_timestamp_seconds` | gauge |",
        "| `fleet_store_backup_age_seconds` | gauge |",
        "| `fleet_store_tolerated_failures` | gauge |",
        "| `fleet_volume_last_backup_timestamp_seconds` | gauge |",
        "| `fleet_volume_last_verify_timestamp_seconds` | gauge |",
        "| `fleet_volume_problems` | gauge |",
        "| `fleet_volume_protection` | gauge |",
        "| `fleet_volume_replica_age_seconds` | gauge |",
        "| `fleet_volume_survives_machine` | gauge |",
    ];
    assert_eq!(differences, without_rows);
}
