# Runs Debian's PostgreSQL for any client in the lab. The first start creates the database.
set -eu
PATH=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1):$PATH
export PGDATA="$STATE_DIRECTORY/data"
if [ ! -e "$PGDATA" ]; then
    rm -rf "$PGDATA.new"
    initdb --pgdata="$PGDATA.new" --auth=trust --no-instructions
    echo 'host all all samenet trust' >>"$PGDATA.new/pg_hba.conf"
    mv "$PGDATA.new" "$PGDATA"
fi
exec postgres -p 15432 -c 'listen_addresses=*' -c unix_socket_directories=
