# Volumes of both modes with old directories, replicas and backups, and a unit with shipped files.

fill() {
    local service='[Service]\nExecStart=/bin/sleep infinity\nStateDirectory=%s\n[X-Fleet]\nUpdateSettleSec=0\n'
    mkdir wiki
    { printf "$service" pages; echo VolumeMode=follow; } >wiki/pages.service
    { printf "$service" db; printf 'VolumeMode=replicate\nVolumeSize=300M\n'; } >wiki/db.service
    printf '[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nUpdateSettleSec=0\nFiles=page\nConstraint=name!=m3\n' >wiki/site.service
    echo shipped >wiki/page
    fleetctl cordon m1 m3
    fleetctl apply wiki
    fleetctl uncordon m1 m3

    write() { fleetctl exec "$1" sh -c "cd /var/lib/$1; seq 100000 >rows; echo $2 >state; sync"; }
    write pages in-cluster
    fleetctl volume backup pages
    mkdir /mnt/shared/backups
    write db in-target
    fleetctl volume target /mnt/shared/backups >backup.key
    fleetctl volume backup db
    write db latest
    fleetctl move pages m1
    write pages latest
    until grep -qs latest /var/lib/fleet-volumes/*/snapshots/*/state; do sleep 1; done
}

check() {
    holds() { has 1 "^$2 $(seq 100000 | cksum)$" fleetctl exec "$1" sh -c "cd /var/lib/$1; echo \$(cat state; cksum <rows)"; }
    eventually holds pages latest
    eventually holds db latest
    eventually has 1 shipped fleetctl exec site cat /opt/fleet/site/page
    has 1 'pages/moved-' fleetctl volume list
    fleetctl apply --dry-run wiki

    # the saved replicas are compared, and continue
    eventually has 1 '"fidelity":"Exact"' sh -c 'cat $(ls /var/lib/fleet-volumes/*/snapshots/*.ok | tail -n 1)'
    fleetctl move db m3
    holds db latest

    fleetctl volume restore --yes db
    holds db in-target
    fleetctl volume restore --yes pages
    holds pages in-cluster
}
