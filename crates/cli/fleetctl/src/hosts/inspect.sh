# Prints a line each: the machine ID, the processor, the kinds of packages that the machine takes, the
# installed version, whether fleetd is in use, and the versions of Caddy and restic. Then the certificate
# of the cluster's CA.
[ -d /run/systemd/system ] || { echo 'the machine does not run systemd' >&2; exit 1; }
has() { command -v "$1" >/dev/null; }

deb=$(dpkg-query -Wf '${db:Status-Status} ${Version}' flotilla 2>/dev/null | sed -n 's/^installed //p')
program=$(systemctl show --property=ExecStart --value fleet.service | sed -n 's/^{ path=\([^ ]*\) .*/\1/p')
[ -n "$program" ] || program=$(command -v fleetd) || :
version=$([ ! -x "$program" ] || "$program" --version | sed 's/.* //')
if [ -e /etc/extensions/flotilla.raw ]; then
    kinds=raw
elif has apt-get && { [ -w /usr ] || [ -n "$deb" ]; }; then
    kinds=deb version=$deb
elif has dnf && [ -w /usr ]; then
    kinds=rpm
    packaged=$(rpm -q --qf '%{VERSION}' flotilla) || packaged=
    # after a refused upgrade, rpm has recorded the new version, but the previous programs have stayed
    [ -n "$packaged" ] && [ -d /var/lib/rpm-state/flotilla ] || version=$packaged
else
    kinds=tar
    # the extension needs systemd 255, and has no labels for SELinux
    systemd=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    if [ -z "$version" ] && has systemd-sysext && [ "$systemd" -ge 255 ] &&
        ! grep -qs 1 /sys/fs/selinux/enforce; then
        kinds="$kinds raw"
    fi
    # apt may have a hook that makes /usr writable
    ! has apt-get || kinds="$kinds deb"
fi

fleetd=unused
if systemctl -q is-active fleet.service || systemctl -q is-enabled fleet.service 2>/dev/null; then
    fleetd=used
fi
version_of() { ! has "$1" || echo "installed $("$1" version 2>/dev/null | head -n 1)"; }
printf '%s\n' "$(cat /etc/machine-id)" "$(uname -m) $(dpkg --print-architecture 2>/dev/null)" "$kinds" \
    "$version" "$fleetd" "$(version_of caddy)" "$(version_of restic)"
cat /var/lib/fleet/identity/ca.pem 2>/dev/null || true
