# Functions of the packages' scripts. build.sh puts this file in front of each script, after the
# variables version and oldest_version.

say() { echo "flotilla: $*" >&2; }

config=/etc/fleet/fleet.conf

# Puts back the file that Debian's preinst has moved.
restore_configuration() {
    [ ! -e "$config.existing" ] || mv -f "$config.existing" "$config"
}

# Refuses to install a version that cannot read what a later one has written.
refuse_downgrade() {
    required=$(cat /var/lib/fleet/oldest-version 2>/dev/null) || return 0
    first=$(printf '%s\n' "$required" "$version" | sort -V | head -n 1)
    [ "$first" != "$required" ] || return 0
    say "version $version cannot read the cluster's store in /var/lib/fleet. Install $required or later."
    exit 1
}

# The earliest release that works with this one in a cluster.
oldest_release=1.7.0

# Refuses to replace a running fleetd if this machine or another one has an older release. The new
# fleetd could not join them, and the cluster would move this machine's units.
refuse_old_cluster() {
    # the fleetd of fleet 1.0 has no such directory
    [ -d /run/fleet/launched ] || return 0
    pid=$(systemctl show --property=MainPID --value fleet.service 2>/dev/null) || return 0
    [ "${pid:-0}" != 0 ] || return 0
    refuse_release 'this machine' "$("/proc/$pid/exe" --version 2>/dev/null | sed 's/.* //')"
    # without an answer, the installation continues: it may be the repair
    machines=$(env -i PATH="$PATH:/usr/local/bin" timeout 20 fleetctl --endpoint=unix:///var/run/fleet.sock \
        list-machines --no-legend --fields=ip,version 2>/dev/null) || return 0
    while read -r address release; do
        refuse_release "the machine at $address" "$release"
    done <<END
$machines
END
}

# Exits if the machine $1 has a release $2 that is too old.
refuse_release() {
    case $2 in [0-9]*.*) ;; *) return 0 ;; esac
    first=$(printf '%s\n' "$oldest_release" "$2" | sort -V | head -n 1)
    [ "$first" != "$oldest_release" ] || return 0
    say "$1 has release $2, and Flotilla $version works only with $oldest_release and later; upgrade to $oldest_release first, or stop fleetd on all machines, upgrade them together, and reboot them"
    exit 1
}

# Whether the fleetd in /usr/bin starts with this machine's configuration.
accepts_configuration() {
    status=0
    problems=$(/usr/bin/fleetd --check-config 2>&1) || status=$?
    # any other status says nothing about the configuration
    [ "$status" -eq 1 ] || return 0
    say "the new fleetd would not start with this configuration:"
    echo "$problems" >&2
    return 1
}

# Exists if fleetd ran when the package was removed.
was_running=/var/lib/fleet/was-running

# Creates the group fleet. Restarts fleetd if it runs, or ran when the package was removed. The
# cluster's units keep running.
apply_installation() {
    mkdir -p /var/lib/fleet
    echo "$oldest_version" >/var/lib/fleet/oldest-version
    systemd-sysusers fleet.conf
    [ -d /run/systemd/system ] || return 0
    systemctl daemon-reload
    # logind reads how long a reboot may be delayed
    systemctl kill --signal=HUP systemd-logind.service 2>/dev/null || true
    action=try-restart
    if [ -e "$was_running" ]; then
        action=restart
        rm "$was_running"
    fi
    systemctl "$action" fleet.service || say 'fleetd does not start: see "journalctl -u fleet"'
}

# Stops fleetd, but not the machine's units. Its usual stop would hand them over to other machines.
stop_fleetd_only() {
    # without this file, fleet:lease.service ends instead of taking the place of fleetd
    rm -f /run/fleet/lease.json
    [ -d /run/systemd/system ] || return 0
    ! systemctl --quiet is-active fleet.service || kill_fleetd
    # The tunnels and the closed ports stay for the units, which then ask the machine's name servers.
    /usr/bin/fleetd stop-services || true
}

kill_fleetd() {
    touch "$was_running"
    drop_ins=/run/systemd/system/fleet.service.d
    mkdir -p "$drop_ins"
    printf '[Service]\nKillSignal=SIGKILL\nSuccessExitStatus=SIGKILL\n' >"$drop_ins/remove.conf"
    systemctl daemon-reload
    systemctl stop fleet.socket fleet.service
    rm "$drop_ins/remove.conf"
    rmdir --ignore-fail-on-non-empty "$drop_ins"
    units=$(ls /run/fleet/launched 2>/dev/null | tr '\n' ' ')
    [ -n "$units" ] || return 0
    say "these units of the cluster keep running on this machine: $units"
    say "fenced units are the exception: they stop, or stay paused if they have a replicated volume."
    say "the cluster's other machines start them, too. To stop them here, use \"systemctl stop\"."
}
