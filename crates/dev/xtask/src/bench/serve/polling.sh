# The reference: runs nginx, and reloads it when the endpoints of old@.service have changed.
cd "$RUNTIME_DIRECTORY"
cat >nginx.conf <<END
user www-data;
pid $PWD/nginx.pid;
error_log stderr crit;
events { worker_connections 1000; }
http {
    access_log off;
    upstream web { include $PWD/servers; }
    server { listen 10.99.200.81:80; location / { proxy_pass http://web; } }
}
END

find_servers() {
    fleetctl list-endpoints 'old@*' --no-legend --fields=endpoint >endpoints || return
    sed 's/.*/server &;/' endpoints >found
    test -s found
}

until find_servers; do sleep 1; done
mv found servers
nginx -c "$PWD/nginx.conf"
while sleep 2; do
    if find_servers && ! cmp -s found servers; then
        mv found servers
        nginx -c "$PWD/nginx.conf" -s reload
    fi
done
