# Production and staging run the directory `app`. A user of staging works there, and nowhere else.
fleetctl cluster user add ci --role operator --namespaces staging
fleetctl cluster user list | grep 'ci.*staging'
ci() { fleetctl --cluster ci.json "$@" 2>&1; }

for line in 'stop web' 'restart web' 'destroy web' 'cat web' 'why web' 'journal web' 'exec web true' \
    'undo --set app' 'apply --var stage=x app' 'apply --var stage=x --set staging--app app' \
    'apply --var stage=x --namespace test app' 'credential delete stage' 'volume backup web' 'cordon m1'; do
    ci $line | grep 'limited to the namespace staging'
done
cp app/web.service staging--raw.service
if ci submit staging--raw.service; then exit 1; fi

for list in list-units list-unit-files list-sets list-endpoints events 'credential list' 'volume list'; do
    ci $list >listed
    grep staging-- listed
    if sed 's/staging--[a-z]*//g' listed | grep -wE 'web|app|stage'; then exit 1; fi
done

for line in 'check --var stage=next app' 'apply --var stage=next app' 'undo --set app' 'restart web' \
    'stop web' 'start web' 'status web' 'why web' 'journal web' 'exec web true' 'resolve web' \
    list-machines 'destroy --set app'; do
    ci --namespace staging $line
done
systemctl is-active web.service
