# Installs the file "package", which is of the kind $kind.
with_deb() {
    export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    mv package flotilla.deb
    tunnels=
    [ -d /sys/module/wireguard ] || modprobe -n wireguard || command -v wireguard-go || tunnels=wireguard-go
    # A fresh machine updates itself, and "update" waits for no lock. The present lists may suffice.
    for _ in $(seq 100); do
        LC_ALL=C apt-get update 2>&1 | grep 'Could not get lock' || break
        sleep 3
    done
    apt-get install --yes --no-remove --install-recommends -o DPkg::Lock::Timeout=600 \
        -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold ./flotilla.deb $tunnels
}

with_rpm() {
    mv package flotilla.rpm
    verb=install
    ! rpm --quiet --query "$(rpm --query --package flotilla.rpm)" || verb=reinstall
    dnf $verb --assumeyes --setopt=install_weak_deps=True ./flotilla.rpm || return
    # dnf succeeds even if the package's script has refused the upgrade, which leaves this directory
    [ ! -d /var/lib/rpm-state/flotilla ]
}

# On a new machine, "fleetctl cluster init" or "join" installs the other files.
with_tar() {
    tar -xzf package --no-same-owner usr/bin usr/lib/systemd/system || return
    program=$(systemctl show --property=ExecStart --value fleet.service | sed -n 's/^{ path=\([^ ]*\) .*/\1/p')
    bin=${program%/*}
    [ -n "$bin" ] || bin=$(local_programs)
    stage usr/bin/fleetd "$bin" && stage usr/bin/fleetctl "$bin" || return
    "$bin/.fleetd.new" --check-config || { rm "$bin/.fleetd.new" "$bin/.fleetctl.new"; return 1; }
    for unit in fleet.socket fleet.service; do
        path=$(systemctl show --property=FragmentPath --value $unit)
        [ -n "$path" ] || continue
        sed "s|/usr/bin/fleet|$bin/fleet|" usr/lib/systemd/system/$unit >$unit &&
            install -m 644 $unit "$path.new" && sync "$path.new" && mv -f "$path.new" "$path" || return
    done
    # fleetd is last, because its version tells a repeated command that nothing is left to do
    mv -f "$bin/.fleetctl.new" "$bin/fleetctl" && mv -f "$bin/.fleetd.new" "$bin/fleetd" && restart_fleetd
}

with_raw() {
    image=/etc/extensions/flotilla.raw
    mkdir -p /etc/extensions && install -m 644 package $image.new && sync $image.new || return
    [ ! -e $image ] || ln -f $image $image.old
    mv -f $image.new $image
    if ! { systemd-sysext refresh && /usr/bin/fleetd --check-config; }; then
        if [ -e $image.old ]; then mv -f $image.old $image; else rm $image; fi
        systemd-sysext refresh
        return 1
    fi
    rm -f $image.old
    systemctl enable --quiet systemd-sysext.service && systemd-sysusers fleet.conf && restart_fleetd
}

restart_fleetd() {
    systemctl daemon-reload || return
    # logind reads how long a reboot may be delayed
    systemctl kill --signal=HUP systemd-logind.service || :
    # the caller waits for fleetd, and tells why it does not start
    systemctl try-restart fleet.service || :
}

# into a file, so that a lost connection does not interrupt the installation
"with_$kind" >log 2>&1 || { tail -n 30 log >&2; exit 1; }
