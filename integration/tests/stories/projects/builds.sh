# shellcheck shell=bash
# The argument names a step. Each step continues the one before.
export TOKEN=a-secret-of-the-build
apply() { PATH=/root/no-engine fleetctl "$@" deploy/shop >../said 2>&1; }
fails() { if "$@"; then cat ../said; return 1; fi; }
has() { test "$(fleetctl exec "$1" cat "$2")" = "$3"; }
trap 'cat ../said >&2' EXIT
mkdir -p /root/shop
cd /root/shop || exit
: >../said

convert() {
    mkdir assets ../no-engine
    ln -s "$(command -v fleetctl)" /root/no-engine/
    cat >Dockerfile <<'END'
FROM localhost/base
WORKDIR /app
ARG GREETING
RUN --mount=type=secret,id=TOKEN cat /run/secrets/TOKEN; echo "$GREETING" >/greeting
COPY . .
RUN --mount=type=secret,id=TOKEN sh ./build.sh
EXPOSE 8080
END
    printf 'web: httpd -f -p 8080\nworker: sh work.sh\n' >Procfile
    echo 'exec sleep 1d' >work.sh
    echo true >build.sh
    echo one | tee index.html >assets/app-1111.js
    fleetctl convert . --build-arg GREETING=hello --build-secret TOKEN --assets assets
    sed -i 's/UpdateSettleSec=3/UpdateSettleSec=1/; s/Instances=2/Instances=1/' deploy/shop/*.container
}

# The build gets its argument and its secret, and shows its output without the secret.
build() {
    apply apply
    grep 'Building on m' ../said
    grep -F '***' ../said
    fails grep -F $TOKEN ../said
    has web /greeting hello
}

# The same project gives the same image.
build_again() {
    apply apply --dry-run
    grep 'Using cache' ../said
}

# An interrupted build ends with all its processes. A global unit looks for them on each machine.
interrupt() {
    printf '[Service]\nExecStart=/bin/sleep 1d\n[X-Fleet]\nGlobal=yes\n' >../everywhere.service
    fleetctl start --block-attempts 30 ../everywhere.service
    steps() { for machine in m1 m2; do fleetctl exec --machine $machine everywhere pgrep -xf 'sleep 4321' || true; done; }
    echo 'sleep 4321' >build.sh
    PATH=/root/no-engine fleetctl apply deploy/shop >../said 2>&1 &
    until [ -n "$(steps 2>/dev/null)" ]; do kill -0 $!; sleep 0.2; done
    kill $!
    while [ -n "$(steps)" ]; do sleep 0.2; done
}

# A release keeps the assets of the one before, and ends no command in a separate container.
release() {
    mkfifo ../input
    fleetctl exec --separate web sh -c 'echo begun; cat' <../input >../task &
    exec 3>../input
    until grep begun ../task; do kill -0 $!; sleep 0.2; done
    echo true >build.sh
    rm assets/*
    echo two | tee index.html >assets/app-2222.js
    apply apply
    has web assets/app-1111.js one
    has web assets/app-2222.js two
    exec 3>&-
    wait $!
    apply apply --dry-run
}

# A secret that a step has saved goes nowhere.
leak_secret() {
    echo 'cp /run/secrets/TOKEN saved' >build.sh
    fails apply apply
    grep 'has left the secret TOKEN in the image' ../said
    TOKEN=the-next-secret fails apply apply
    grep 'has left the secret TOKEN in the image' ../said
    echo true >build.sh
}

# If the worker fails with the new code, web returns to the old code too. The edits survive convert.
fail_worker() {
    echo three >index.html
    echo 'exit 1' >work.sh
    echo 'release: true' >>Procfile
    fleetctl convert . --build-arg GREETING=hello --build-secret TOKEN
    grep -x Instances=1 deploy/shop/shop-web@.container
    grep -x After=shop-release.service deploy/shop/shop-web@.container
    # On a busy host, podman needs several seconds to report the crash. The rollback waits as long.
    grep -x UpdateSettleSec=1 deploy/shop/shop-worker@.container
    sed -i 's/UpdateSettleSec=1/UpdateSettleSec=30/' deploy/shop/shop-worker@.container
    fails apply apply
    has web index.html two
}

# A second directory of uploads joins the first, which keeps its files and does not show the second's.
add_uploads() {
    name=$1
    shift
    fleetctl convert . "deploy/$name" "$@" --uploads avatars
    fleetctl apply "deploy/$name"
    fleetctl exec "$name-web" sh -c 'echo face >avatars/a'
    fleetctl convert . "deploy/$name" "$@" --uploads invoices
    fleetctl apply "deploy/$name"
    fleetctl exec "$name-web" sh -c 'echo bill >invoices/b'
    fleetctl restart "$name-web@1"
    has "$name-web" avatars/a face
    has "$name-web" invoices/b bill
    fails fleetctl exec "$name-web" cat avatars/.further-uploads/invoices/b
}

uploads_in_container() {
    mkdir ../album
    cd ../album || exit
    printf 'FROM localhost/base\nWORKDIR /app\nUSER 1000\nCMD ["httpd", "-f", "-p", "5000"]\n' >Dockerfile
    add_uploads album
}

uploads_in_files() {
    cd ../album || exit
    echo "/deploy" | tee -a .dockerignore >>.fleetignore
    echo "web: busybox httpd -f -p \$PORT" >Procfile
    add_uploads album-files --no-dockerfile
}

# A viewer builds nothing, and a limited user only in the namespace.
users() {
    echo 'exec sleep 1d' >work.sh
    (cd .. && fleetctl cluster user add guest --role viewer && fleetctl cluster user add ci --role operator --namespaces staging)
    fails apply --cluster ../guest.json apply
    fails grep 'Building on' ../said
    fails apply --cluster ../ci.json apply
    fails grep 'Building on' ../said
    apply --cluster ../ci.json --namespace staging apply --dry-run || grep 'to add' ../said
    grep -F '***' ../said
}

"$1"
