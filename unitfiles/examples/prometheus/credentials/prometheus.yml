global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

# Alertmanager delivers the alerts.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [alertmanager.example.com:9093]

# For a Prometheus outside of the cluster, replace 127.0.0.1 with the address of a member.
scrape_configs:
  # fleetd on every member, also on those that are off
  - job_name: fleet
    scheme: https
    tls_config: &viewer
      ca_file: ca.pem
      cert_file: viewer.pem
      key_file: viewer.pem
      server_name: member.fleet.internal
    http_sd_configs:
      - url: https://127.0.0.1:7443/fleet/v2/cluster?format=prometheus
        refresh_interval: 15s
        tls_config: *viewer
    relabel_configs:
      - source_labels: [__meta_fleet_hostname]
        target_label: hostname

  # every running unit with Port=metrics:NUMBER
  - job_name: units
    http_sd_configs:
      - url: https://127.0.0.1:7443/fleet/v2/endpoints?format=prometheus&port=metrics
        refresh_interval: 15s
        tls_config: *viewer
    relabel_configs:
      - source_labels: [__meta_fleet_unit]
        target_label: unit
      - source_labels: [__meta_fleet_hostname]
        target_label: hostname
