# Writes what this process can observe to /srv/twin/$1, one fact a line. It runs in busybox's shell.
# The name of the cluster is in two parts, so that this file does not mention it.
out=/srv/twin/$1 tool=/srv/probe/tool domain=fleet
glibc() { getent ahostsv4 "$1" | awk '{ print $1; exit }'; }
mounts() { awk '{ print $5, substr($6, 1, 2) }' "/proc/$1/mountinfo" | sort -u; }
{
    for name in www.corp.test www none.other.test; do
        echo "lookup of $name by musl: $($tool $name)" &
        [ ! -x /usr/bin/getent ] || echo "lookup of $name by glibc: $(glibc $name)" &
    done
    [ "$($tool m1.member.$domain.internal.)" != 10.99.0.11 ] || echo 'cluster-names resolve' &
    [ ! -x /usr/bin/getent ] || [ "$(glibc m1.member.$domain.internal.)" != 10.99.0.11 ] ||
        echo 'cluster-names resolve by glibc' &
    wait
    echo "port 53: $(flock /srv/twin/lock $tool)"
    # podman numbers its networks in the order of their starts
    grep -v '^#\|^$' /etc/resolv.conf | sed 's/ 10[.]89[.].*/ of the network/'
    echo "servers $(grep -c ^nameserver /etc/resolv.conf)"
    ip -o link | awk -F '[:@] ?' '$2 !~ /^(veth|podman)/ { print "interface", $2 }'
    ip -o -4 address | awk '$2 !~ /^(host|eth|podman)/ { print "address", $2, $4 }'
    env | sed -E 's/^(INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|HOSTNAME)=.*/\1/; s/^/variable /'
    echo "process $(id -un) $(umask) $(pwd) $(ulimit -n)" $(grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/self/status)
    # a service has the mounts of its machine, which differ with the other units
    if [ -e /run/.containerenv ]; then
        mounts self
    else
        mounts self | grep -vxF "$(mounts 1)" | grep -v '^/run/credentials\|^/var/lib/containers\|^/run/netns'
    fi | sed 's/^/mount /'
    for directory in "/opt/fleet/$1" /data /run/secrets "$CREDENTIALS_DIRECTORY"; do
        [ ! -d "$directory" ] || find "$directory/" -type f | while read -r file; do
            echo "file $file $(stat -c '%a %u' "$file") $(cat "$file")"
        done
    done
} 2>&1 | cat >"$out.new"
touch /tmp/probed
mv "$out.new" "$out"
