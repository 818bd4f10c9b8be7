PRIMARY="10.0.0.52 6379"
REDISCLI_AUTH=$(cat "$CREDENTIALS_DIRECTORY/kv-password")
export REDISCLI_AUTH

case $1 in
serve)
    # kv-primary.service may be killed before it has made this copy a replica again
    while sleep 2; do
        if redis-cli role | grep -qx master && [ ! -e /run/kv-primary ]; then
            redis-cli replicaof $PRIMARY
        fi
    done &
    # on standard input, because every user can read the arguments of a process
    exec redis-server - <<END
supervised systemd
dir $STATE_DIRECTORY
appendonly yes
requirepass "$REDISCLI_AUTH"
masterauth "$REDISCLI_AUTH"
replicaof $PRIMARY
repl-timeout 15
repl-diskless-sync-delay 0
END
    ;;
lead)
    trap 'timeout 1 redis-cli replicaof $PRIMARY' EXIT
    trap 'exit 0' TERM
    until redis-cli replicaof no one | grep -q OK; do sleep 0.2; done
    systemd-notify --ready
    while timeout 10 redis-cli role | grep -qx master; do sleep 1; done
    echo "Redis on this machine is not the primary any more, or does not answer" >&2
    exit 1
    ;;
esac
