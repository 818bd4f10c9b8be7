# Installs Caddy, and keeps the package's own service from starting: it would take port 80.
systemctl mask --quiet caddy.service
if command -v apt-get; then
    apt-get update || :
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get install --yes --no-remove -o DPkg::Lock::Timeout=600 caddy ca-certificates
else
    dnf install --assumeyes caddy
fi || {
    echo 'if the distribution lacks Caddy, install 2.6 or later, and repeat this command' >&2
    exit 1
}
systemctl unmask --quiet caddy.service
systemctl disable --quiet caddy.service
# Debian's next upgrade of Caddy would enable a service whose state it has not recorded.
! command -v deb-systemd-helper || DPKG_MAINTSCRIPT_PACKAGE=caddy deb-systemd-helper update-state caddy.service
