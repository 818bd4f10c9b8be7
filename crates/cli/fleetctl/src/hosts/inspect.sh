# Prints a line each: the machine ID, the end of a package's name, the installed version, and whether
# fleetd is in use. Then the certificate of the cluster's CA.
fail() { echo "$1" >&2; exit 1; }
[ -d /run/systemd/system ] || fail 'the machine does not run systemd'
if command -v apt-get >/dev/null; then
    suffix=_$(dpkg --print-architecture).deb
    version=$(dpkg-query -Wf '${db:Status-Status} ${Version}' flotilla 2>/dev/null | sed -n 's/^installed //p')
elif command -v dnf >/dev/null; then
    suffix=.$(uname -m).rpm
    version=$(rpm -q --qf '%{VERSION}' flotilla) || version=
else
    fail 'the machine has neither apt nor dnf: install Flotilla there, and use "fleetctl cluster init" or "join"'
fi
fleetd=unused
if systemctl -q is-active fleet.service || systemctl -q is-enabled fleet.service 2>/dev/null; then
    fleetd=used
fi
printf '%s\n' "$(cat /etc/machine-id)" "$suffix" "$version" "$fleetd"
cat /var/lib/fleet/identity/ca.pem 2>/dev/null || true
