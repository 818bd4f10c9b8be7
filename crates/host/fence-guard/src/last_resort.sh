#!/bin/sh
# Ends the fenced units if the lease is about to end while the guard keeps failing, for example
# because its program is gone or hangs. systemd runs this after each attempt.
case $SERVICE_RESULT/$EXIT_STATUS in
timeout/* | oom-kill/*) ;;
*/0 | */KILL | */TERM) exit 0 ;;
esac
trap 'sleep 0.2' EXIT
cd "$1" || exit
read -r uptime _ </proc/uptime
[ "$(readlink .fleet-fence/lease)" -gt "$((${uptime%.*} + 3))000000" ] && exit 0
for token in *.d/fleet-fence.env; do
    [ -e "$token" ] || continue
    echo "killing ${token%.d/*}: the lease ends, and the guard does not run"
    rm -- "$token"
    systemctl kill --signal=KILL -- "${token%.d/*}"
done
for volume in .fleet-fence/*.volume; do
    [ ! -d "$volume" ] || btrfs property set -ts "$volume/" ro true
done
