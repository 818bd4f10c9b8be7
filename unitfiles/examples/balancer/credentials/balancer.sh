# Runs nginx, and reloads it when web servers have come or gone.

cd "$RUNTIME_DIRECTORY"
nginx="/usr/sbin/nginx -c $CREDENTIALS_DIRECTORY/balancer.conf"

# Writes a line such as "server 10.0.0.1:8081;" for each running web server. Fails if the cluster does
# not answer or has none: nginx then keeps the servers that it has.
find_servers() {
    fleetctl --cluster "$CREDENTIALS_DIRECTORY/balancer.json" list-endpoints 'web@*' \
        --no-legend --fields=endpoint > endpoints || return
    sed 's/.*/server &;/' endpoints > found
    test -s found
}

until find_servers; do sleep 1; done
mv found servers
$nginx
while sleep 2 && kill -0 "$(cat nginx.pid)"; do
    if find_servers && ! cmp -s found servers; then
        mv found servers
        $nginx -s reload
    fi
done
