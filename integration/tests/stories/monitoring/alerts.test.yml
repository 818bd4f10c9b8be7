# For "promtool test rules". There is one sample a minute; "stale" ends a series.
rule_files: [../../../../unitfiles/examples/prometheus/credentials/alerts.yml]
evaluation_interval: 1m
tests:
  - name: an election does not reset an alert, and the next leader ends it
    interval: 1m
    input_series:
      - {series: 'fleet_cluster_machines{instance="n1"}', values: 3 3 3 stale}
      - {series: 'fleet_cluster_unit_down{instance="n1", unit="db.service"}', values: 1 1 1 stale}
      - {series: 'fleet_cluster_machines{instance="n2"}', values: _ _ _ _ 2 2 2 2}
      - {series: 'fleet_cluster_unit_down{instance="n2", unit="db.service"}', values: _ _ _ _ 1 1 stale}
    alert_rule_test:
      - {eval_time: 4m, alertname: FleetUnitDown}
      - eval_time: 5m
        alertname: FleetUnitDown
        exp_alerts:
          - exp_labels: {severity: page, unit: db.service}
            exp_annotations:
              summary: db.service should run and does not
              command: fleetctl why db.service
      - {eval_time: 6m, alertname: FleetUnitDown}

  - name: a job that never runs is overdue after 26 hours, and not at an election before
    interval: 1m
    input_series:
      - {series: fleet_cluster_machines, values: 3x9 stale 3x1600}
      - {series: 'fleet_job_has_run{unit="backup.service"}', values: 0x9 stale 0x1600}
    alert_rule_test:
      - {eval_time: 10m, alertname: FleetJobOverdue}
      - {eval_time: 25h, alertname: FleetJobOverdue}
      - eval_time: 26h
        alertname: FleetJobOverdue
        exp_alerts:
          - exp_labels: {severity: ticket, runs: none, unit: backup.service}
            exp_annotations:
              summary: backup.service has not finished its first run within 26 hours
              command: fleetctl why backup.service

  - name: the second restart of an unhealthy unit is an alert
    interval: 1m
    input_series:
      - {series: 'fleet_agent_unit_health_restarts{unit="web.service"}', values: 0x30 1x9 2x9}
    alert_rule_test:
      - {eval_time: 35m, alertname: FleetUnitUnhealthy}
      - eval_time: 45m
        alertname: FleetUnitUnhealthy
        exp_alerts:
          - exp_labels: {severity: page, unit: web.service}
            exp_annotations:
              summary: web.service keeps failing its health check
              command: fleetctl events web.service
