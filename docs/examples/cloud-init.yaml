#cloud-config
# All machines that start with this file form a cluster, in any order. The one with the address 10.0.0.1
# creates it. Replace TOKEN with the output of "openssl rand -hex 32".
runcmd:
  - curl --fail --output /run/flotilla.deb https://files.example.com/flotilla_1.5.0_amd64.deb
  - apt-get install --yes /run/flotilla.deb
  - |
    if ip -o address show to 10.0.0.1 | grep -q .
    then fleetctl cluster init --token TOKEN
    else fleetctl cluster join --wait 1h 10.0.0.1 TOKEN
    fi
