# Units of each kind and state, their versions, a set, secrets, a user and the settings of machines.

on() { printf '[X-Fleet]\nMachineMetadata=name=%s\n' "$1"; }

fill() {
    mkdir -p shop/credentials
    printf 'first secret' >shop/credentials/key
    cat >shop/web@.service <<END
[Service]
ExecStart=/bin/sleep infinity
Environment=TAG=1
LoadCredential=key
[X-Fleet]
Instances=2
UpdateSettleSec=0
Constraint=name!=m3
END
    fleetctl apply shop
    sed -i s/TAG=1/TAG=2/ shop/web@.service
    fleetctl apply shop

    local sleeps='[Service]\nExecStart=/bin/sleep infinity\n'
    { printf "${sleeps}StateDirectory=ledger\nExecStartPre=/bin/sh -c 'echo started >>/var/lib/ledger/log'\n"
      on m2; echo Fence=yes; } >ledger.service
    printf "$sleeps[X-Fleet]\nGlobal=true\n" >everywhere.service
    { printf "[Unit]\nConditionPathExists=/missing\n$sleeps"; on m1; } >gpu.service
    { printf '[Timer]\nOnCalendar=2100-01-01\n'; on m1; } >report.timer
    printf '[Service]\nType=oneshot\nExecStart=/bin/true\n[X-Fleet]\nMachineOf=report.timer\n' >report.service
    { printf "$sleeps"; on m1; } >loaded.service
    printf "$sleeps" >stored.service
    fleetctl load report.timer report.service loaded.service
    fleetctl start ledger.service everywhere.service gpu.service report.timer
    fleetctl submit stored.service

    fleetctl cluster user add alice --role operator
    fleetctl cluster backup records.backup
    fleetctl export exported
}

check() {
    diff unit-files <(fleetctl list-unit-files --full --fields=unit,hash,dstate)
    eventually has 3 'everywhere.*running' fleetctl list-units --fields=unit,activity
    for state in web@1.*running web@2.*running ledger.*running report.timer.*running 'gpu.*\(skipped\|finished\)'; do
        eventually has 1 "^$state" fleetctl list-units --fields=unit,activity
    done
    has 1 'loaded.service.*inactive' fleetctl list-units

    has 2 started fleetctl exec ledger cat /var/lib/ledger/log
    has 1 fence.conf fleetctl exec ledger systemctl show --property=DropInPaths ledger
    has 1 =no fleetctl exec ledger systemctl show --property=NeedDaemonReload ledger

    fleetctl destroy stored.service
    fleetctl import exported
    has 1 stored.service fleetctl list-unit-files

    has 1 '^2 first secret$' fleetctl exec web@1 sh -c 'echo $TAG $(cat $CREDENTIALS_DIRECTORY/key)'
    fleetctl apply --dry-run shop
    fleetctl undo web@
    has 1 '^1$' fleetctl exec web@2 printenv TAG

    has 3 name=m fleetctl --cluster ./alice.json list-machines
}
