# All machines that start with this file form a cluster, in any order. The one with the address 10.0.0.1
# creates it. Replace TOKEN with the output of "openssl rand -hex 32".
# The ports of units are closed to the outside. After an automatic update, the cluster drains and reboots
# one machine at a time.
# For Ignition: butane --strict butane.yaml > config.ign
variant: flatcar
version: 1.0.0
passwd:
  groups:
    - name: fleet
      system: true
storage:
  files:
    - path: /etc/extensions/flotilla.raw
      contents:
        source: https://files.example.com/flotilla-2.0.0-x86_64.raw
    - path: /etc/fleet/join.sh
      mode: 0600
      contents:
        inline: |
          if ip -o address show to 10.0.0.1 | grep -q .
          then fleetctl cluster init --network --closed --token TOKEN
          else fleetctl cluster join --wait 1h 10.0.0.1 TOKEN
          fi
systemd:
  units:
    - name: fleet-join.service
      enabled: true
      contents: |
        [Unit]
        ConditionPathExists=!/var/lib/fleet/identity
        Wants=network-online.target
        After=network-online.target systemd-sysext.service
        [Service]
        Type=oneshot
        ExecStart=/bin/sh /etc/fleet/join.sh
        [Install]
        WantedBy=multi-user.target
    # it would reboot all machines at once
    - name: locksmithd.service
      mask: true
    - name: reboot-after-update.path
      enabled: true
      contents: |
        [Path]
        PathExists=/run/reboot-required
        [Install]
        WantedBy=multi-user.target
    - name: reboot-after-update.service
      contents: |
        [Service]
        Type=oneshot
        RemainAfterExit=yes
        ExecStart=/usr/bin/fleetctl reboot --no-block %m
        # the cluster refuses the request while another machine reboots
        Restart=on-failure
        RestartSec=2min
