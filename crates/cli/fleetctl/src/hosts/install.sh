# Installs the package on stdin, which has $size bytes.
work=$(mktemp -d -p /var/tmp)
trap 'rm -r "$work"' EXIT
cd "$work"
cat >package
[ "$(wc -c <package)" -eq "$size" ] || { echo 'the package has not arrived completely' >&2; exit 1; }

with_apt() {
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

with_dnf() {
    mv package flotilla.rpm
    dnf install --assumeyes --setopt=install_weak_deps=True ./flotilla.rpm
}

# into a file, so that a lost connection does not interrupt the package manager
if command -v apt-get; then manager=apt; else manager=dnf; fi
"with_$manager" >log 2>&1 || { tail -n 20 log >&2; exit 1; }
