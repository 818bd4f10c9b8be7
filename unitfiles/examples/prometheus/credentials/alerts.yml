# "page": a service is down, or the cluster cannot repair itself. "ticket": it can wait until morning.
# Only the leader serves the metrics of the cluster. While none answers, "ALERTS unless on ()
# fleet_cluster_machines" keeps an alert as it is, so that an election does not reset it.
groups:
  - name: fleet
    rules:
      - alert: FleetUnitDown
        expr: |
          max by (unit) (fleet_cluster_unit_down)
          or (max by (unit) (ALERTS{alertname="FleetUnitDown"}) unless on () fleet_cluster_machines)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.unit }} should run and does not"
          command: "fleetctl why {{ $labels.unit }}"

      - alert: FleetUnitCrashing
        expr: sum by (unit) (increase(fleet_agent_unit_restarts[10m])) > 3
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.unit }} keeps crashing"
          command: "fleetctl journal {{ $labels.unit }}"

      # A unit that recovers after each restart is never down for long.
      - alert: FleetUnitUnhealthy
        expr: sum by (unit) (increase(fleet_agent_unit_health_restarts[30m])) > 1.5
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.unit }} keeps failing its health check"
          command: "fleetctl events {{ $labels.unit }}"

      - alert: FleetNoLeader
        expr: absent(fleet_cluster_machines)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "No leader answers: units of lost machines are not replaced"
          command: "fleetctl cluster status"

      - alert: FleetMassFailure
        expr: |
          max(fleet_engine_mass_failure) == 1
          or (max(ALERTS{alertname="FleetMassFailure"}) unless on () fleet_cluster_machines)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Many machines were lost at once, and their units wait"
          command: "fleetctl list-machines"

      - alert: FleetVolumeProblem
        expr: max by (unit) (fleet_volume_problems) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The data of {{ $labels.unit }} has lost some of its protection"
          command: "fleetctl why {{ $labels.unit }}"

      - alert: FleetVolumeUnprotected
        expr: max by (unit) (fleet_volume_survives_machine) == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.unit }} would not survive its machine"
          command: "fleetctl why {{ $labels.unit }}"

      - alert: FleetJobFailed
        expr: |
          max by (unit) (fleet_job_last_run_failed) == 1
          or (max by (unit) (ALERTS{alertname="FleetJobFailed"}) unless on () fleet_cluster_machines)
        labels: {severity: ticket}
        annotations:
          summary: "The last run of {{ $labels.unit }} failed"
          command: "fleetctl runs {{ $labels.unit }}"

      # Name your daily jobs in this rule and in the next one.
      - alert: FleetJobOverdue
        expr: |
          time() - min by (unit) (fleet_job_last_success_timestamp_seconds{unit="backup.service"}) > 26 * 3600
          or (max by (unit) (ALERTS{alertname="FleetJobOverdue", runs=""}) unless on () fleet_cluster_machines)
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.unit }} has not succeeded for 26 hours"
          command: "fleetctl runs {{ $labels.unit }}"

      - alert: FleetJobOverdue
        expr: |
          max by (unit) (fleet_job_has_run{unit="backup.service"}) == 0
          or (max by (unit) (ALERTS{alertname="FleetJobOverdue", runs="none"}) unless on () fleet_cluster_machines)
        for: 26h
        labels: {severity: ticket, runs: none}
        annotations:
          summary: "{{ $labels.unit }} has not finished its first run within 26 hours"
          command: "fleetctl why {{ $labels.unit }}"

      - alert: FleetMachineDown
        expr: up{job="fleet"} == 0 or fleet_member == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.hostname }} is off or cannot reach the cluster"
          command: "fleetctl cluster status"

      - alert: FleetNoFailureTolerated
        expr: max(fleet_store_tolerated_failures) == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The cluster may stop taking changes when the next machine fails"
          command: "fleetctl cluster status"

      - alert: FleetFilesLackCopies
        expr: max(fleet_cluster_files_lacking_copies) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The files of some units are on too few machines"
          command: "fleetctl cluster status"

      - alert: FleetBackupOverdue
        expr: min(fleet_store_backup_age_seconds) > 25 * 3600
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "No machine has backed up the cluster's store for a day"
          command: "journalctl -u fleet"
