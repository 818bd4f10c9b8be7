cd "$(mktemp -d -p /var/lib)"
mkdir shop
cd shop
printf 'worker: sleep infinity\nrelease: test "$SIZE" != bad\n' >Procfile
printf 'KEY=old\nSIZE=10\n' >.env
fleetctl convert .
sed -i 's/UpdateSettleSec=3/UpdateSettleSec=0/' deploy/shop/*.service
fleetctl apply deploy/shop
has() { test "$(fleetctl exec shop-worker printenv "$1")" = "$2"; }
fails() { if "$@" >../said 2>&1; then cat ../said; return 1; fi; }

# A value arrives as it was given. A viewer sees only its name.
value=$' "it\'s" \\ $HOME `id` #é\nsecond=line '
printf '%s\n' "$value" | fleetctl credential set --set shop KEY
has KEY "$value"
(cd .. && fleetctl cluster user add guest --role viewer)
fleetctl --cluster ../guest.json credential list --set shop | grep '^KEY.*command'
fails fleetctl --cluster ../guest.json credential set --set shop KEY=guess

# A change that fails the release is rolled back.
fails fleetctl credential set --set shop SIZE=bad
has SIZE 10

# The directory is now an older copy. It restarts nothing.
fails fleetctl --strict apply deploy/shop
grep 'KEY.*stale-variable' ../said
fleetctl apply --dry-run deploy/shop
fleetctl undo --set shop --to 1
has KEY old

# Simultaneous changes all count.
fleetctl credential set --set shop A=1 &
fleetctl credential set --set shop B=2 &
fleetctl credential delete --set shop KEY
wait

# A release from the older copy keeps them.
touch new-code
fleetctl apply deploy/shop
has A 1
has B 2
has SIZE 10
has KEY ''

# Staging has its own variables, and its user reaches no others.
fleetctl --namespace staging apply deploy/shop
(cd .. && fleetctl cluster user add ci --role operator --namespaces staging)
fleetctl --cluster ../ci.json --namespace staging credential set --set shop SIZE=20
fails fleetctl --cluster ../ci.json credential set --set shop SIZE=20
fails fleetctl --cluster ../ci.json credential list --set shop
test "$(fleetctl --namespace staging exec shop-worker printenv SIZE)" = 20
has SIZE 10

# Neither a file nor a whole credential drops variables silently.
echo OTHER=1 >deploy/shop/credentials/shop.env
fails fleetctl --strict --allow outdated-env apply deploy/shop
grep 'SIZE.*lost-variable' ../said
fails fleetctl --strict credential set shop.env deploy/shop/credentials/shop.env
grep 'SIZE.*lost-variable' ../said
