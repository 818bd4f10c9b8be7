# Written by fleetd. Runs when the lease of this machine has ended and systemd stops the fenced units (Fence=yes).
# A stop that takes longer than StopSec=, because of EXTEND_TIMEOUT_USEC= or a command in a drop-in, is ended
# even if the lease is back: the unit could otherwise never start again.
# The argument is the directory with the drop-ins of the units.
drop_ins=$1
cd "$(dirname "$0")" || exit

kill_if_late() {
    invocation=$(systemctl show --property=InvocationID -- "$1")
    sleep "$(sed -n 's/^StopSec=//p' -- "$drop_ins/$1.d/zz-fleet-fence.conf")"
    still_stopping="ActiveState=deactivating
$invocation"
    # repeated, because a kill ends only the current one of several stop commands
    while [ "$(systemctl show --property=ActiveState --property=InvocationID -- "$1" | sort)" = "$still_stopping" ]; do
        echo "$1 exceeds its stop timeout (Fence=yes): killing its processes"
        systemctl kill --signal=SIGKILL -- "$1"
        sleep 0.2
    done
}

for token in *.d/fleet-fence.env; do
    [ -e "$token" ] && kill_if_late "${token%.d/fleet-fence.env}" &
done
wait
