#!/bin/bash
# Runs Debian's PostgreSQL. The first start creates the database.
set -eu
export PGDATA=$STATE_DIRECTORY/data
# Existing data needs its own major version, even after a later one was installed.
version=$(cat "$PGDATA/PG_VERSION" 2>/dev/null || ls /usr/lib/postgresql | sort -V | tail -1)
PATH=/usr/lib/postgresql/$version/bin:$PATH

if [ "$1" = set-password ]; then
    # At each start, so that the credential also counts after a change and after a restore.
    exec psql --quiet --host="$RUNTIME_DIRECTORY" --dbname=postgres --set ON_ERROR_STOP=1 <<'END'
\getenv password PGPASSWORD
\getenv database PGDATABASE
ALTER ROLE CURRENT_USER PASSWORD :'password';
SELECT format('CREATE DATABASE %I', :'database')
    WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = :'database') \gexec
END
fi
if [ ! -e "$PGDATA" ]; then
    # under another name, so that an interrupted attempt is repeated
    rm -rf "$PGDATA.new"
    initdb --pgdata="$PGDATA.new" --username="$PGUSER" --auth-local=trust --auth-host=scram-sha-256 \
        --pwfile=<(echo "$PGPASSWORD") --encoding=UTF8 --locale=C.UTF-8 --data-checksums --no-instructions
    echo 'host all all all scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
    mv "$PGDATA.new" "$PGDATA"
fi
# Applications for Heroku often insist on TLS, without checking the certificate.
cd "$RUNTIME_DIRECTORY"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=postgres \
    -keyout tls.key -out tls.crt
exec postgres -c 'listen_addresses=*' -c unix_socket_directories="$PWD" \
    -c ssl=on -c ssl_key_file="$PWD/tls.key" -c ssl_cert_file="$PWD/tls.crt"
