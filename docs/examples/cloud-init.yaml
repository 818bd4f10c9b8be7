#cloud-config
# All machines that start with this file form a cluster, in any order. The one with the address 10.0.0.1
# creates it. Replace TOKEN with the output of "openssl rand -hex 32".
package_update: true
packages: [ca-certificates, curl]
runcmd:
  - set -e
  - curl --fail --location --retry 5 --output /root/flotilla.deb https://files.example.com/flotilla_2.0.0_amd64.deb
  - export DEBIAN_FRONTEND=noninteractive
  - apt-get install --yes --install-recommends -o DPkg::Lock::Timeout=600 /root/flotilla.deb
  - |
    if ip -o address show to 10.0.0.1 | grep -q .
    then fleetctl cluster init --token TOKEN
    else fleetctl cluster join --wait 1h 10.0.0.1 TOKEN
    fi
