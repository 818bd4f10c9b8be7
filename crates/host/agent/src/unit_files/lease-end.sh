# Written by fleetd. Runs when the lease of this machine has ended and systemd stops the fenced units (Fence=yes).
# Other machines wait for a unit no longer than its StopSec=. Units that take longer, because of EXTEND_TIMEOUT_USEC= or a command
# in a drop-in, are killed.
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
    # from now on, another machine may claim the unit; a token shows that none has
    systemctl --quiet is-active fleet-lease.target || rm -f -- "$1.d/fleet-fence.env"
}

for token in *.d/fleet-fence.env; do
    [ -e "$token" ] && kill_if_late "${token%.d/fleet-fence.env}" &
done
wait
