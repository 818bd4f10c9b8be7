#!/bin/bash
# Creates the data of a release on m1, the only machine of a lab, and writes its files to /root/out.
# README.md has the further steps.
set -eux -o pipefail
mkdir -p /root/out /root/{shop,blog,notes,wiki,forum/source,forum/units}
cd /root
sleeps=$'[Service]\nExecStart=/bin/sleep infinity'

sed -i '/^metadata=/d; $a metadata=disk=ssd' /etc/fleet/fleet.conf
systemctl reload fleet

# 1.0.0: units in every state, a credential, and two versions of a template
printf 'secret of the fixture' | fleetctl credential set db-password
printf '%s\n' "$sleeps" LoadCredential=db-password '' '[X-Fleet]' Fence=yes >shop/db.service
for greeting in first second; do
    printf '%s\n' "$sleeps" Environment=GREETING=$greeting '' '[X-Fleet]' Instances=2 UpdateSettleSec=0 \
        >shop/web@.service
    fleetctl apply shop
done
printf '%s\n' '[Unit]' 'Description=On every machine' '' "$sleeps" '' '[X-Fleet]' Global=yes \
    MachineMetadata=disk=ssd >agent.service
printf '%s\n' "$sleeps" >loaded.service
printf '%s\n' "$sleeps" '' '[X-Fleet]' MachineMetadata=disk=tape Sticky=yes >pending.service
cat >stored.service <<'END'
[Service]
ExecStart=/bin/sh -c 'echo "quotes, %% and \
  a continued line"'
END
fleetctl submit stored.service
fleetctl load loaded.service
fleetctl start agent.service
fleetctl start --no-block pending.service

# 1.1.0: a job, a skipped unit, an address, and a template that systemd instantiates
printf '%s\n' '[Service]' Type=oneshot ExecStart=/bin/true >alert@.service
printf '%s\n' '[Service]' Type=oneshot 'ExecStart=/bin/echo migrated' >job.service
printf '%s\n' '[Unit]' ConditionPathExists=/srv/card0 '' "$sleeps" >skipped.service
printf '%s\n' '[Unit]' OnFailure=alert@%n.service '' "$sleeps" '' '[X-Fleet]' Address=10.99.0.50/24 \
    Port=80 >site.service
fleetctl submit alert@.service
fleetctl start --no-block skipped.service
fleetctl start job.service site.service

# 1.2.0: deployments with files and a credential; the second fails, and the fourth is an undo
mkdir blog/credentials
echo 'page of the fixture' >blog/index.html
echo 'key {{tag}}' >blog/credentials/blog-key
printf '%s\n' '[Service]' 'ExecStart={{program}} infinity' LoadCredential=blog-key 'Environment=TAG={{tag}}' \
    '' '[X-Fleet]' Files=index.html HealthCheck=/bin/true UpdateSettleSec=0 >blog/blog.service
fleetctl apply --var tag=1 --var program=/bin/sleep blog
fleetctl apply --var tag=2 --var program=/bin/false blog && exit 1
fleetctl apply --var tag=3 --var program=/bin/sleep blog
fleetctl undo --set blog --to 1

# 1.3.0: a namespace, volumes and automatic ports
printf '%s\n' "$sleeps" StateDirectory=notes/%i '' '[X-Fleet]' Instances=1 Port=http:auto VolumeMode=follow \
    UpdateSettleSec=0 >notes/notes@.service
fleetctl --namespace staging apply notes
fleetctl --namespace staging scale notes@ 2

# 1.4.0: the network, the front, alarms and a restored volume
# 1.5.0: the closed network, the front's ports and table, conditions, and data that was set aside
fleetctl cluster network enable --closed --yes
fleetctl cluster front enable --authority https://127.0.0.1:14000/dir --http-port 8880 --https-port 8443
cat >wiki/wiki.service <<'END'
[Service]
ExecStart=/bin/busybox httpd -f -p 8080
Environment=TAG={{tag}}
StateDirectory=wiki

[X-Fleet]
Port=http:8080
Port=admin:8081
PublicPort=http
PublicPort=admin@198.51.100.0/24
Domain=wiki.example.com
DomainBalance=sticky
VolumeMode=follow
VolumeBackup=deployment
VolumeVerify=yearly
VolumeKeepReplacedSec=14d
UpdateSettleSec=0
END
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=wiki.example.com \
    -addext subjectAltName=DNS:wiki.example.com -keyout wiki.key -out wiki.pem
fleetctl cluster front set wiki.example.com --certificate wiki.pem wiki.key
fleetctl apply --var tag=1 wiki
echo one >/var/lib/wiki/page
fleetctl volume backup wiki
echo two >/var/lib/wiki/page
fleetctl volume restore --yes wiki
fleetctl volume verify wiki
fleetctl volume adopt --previous --yes wiki
fleetctl apply --var tag=2 wiki
fleetctl undo --set wiki --with-data
fleetctl undo --set wiki --with-data --to 2
printf '%s\n' '[Service]' ExecStart=/srv/report '' '[X-Fleet]' MachineMetadata=disk=tape >report.service
fleetctl start --no-block report.service
cat >hook.py <<'END'
from http.server import BaseHTTPRequestHandler, HTTPServer
class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
HTTPServer(("127.0.0.1", 9), Hook).serve_forever()
END
systemd-run --unit=hook python3 /root/hook.py
curl --silent --noproxy '*' --retry 20 --retry-delay 1 --retry-connrefused --data test http://127.0.0.1:9
fleetctl cluster alarms enable http://127.0.0.1:9/hook

# 1.6.0: a project, a blue-green update on a shared volume, options of sites, and the table of the names
echo 'page of the project' >forum/source/index.html
cat >forum/units/forum@.service <<'END'
[Service]
ExecStart=/bin/busybox httpd -f -p ${PORT_HTTP} -h /opt/fleet/%N/app
Environment=TAG={{tag}} DATABASE=db.fleet.internal
StateDirectory=forum

[X-Fleet]
Instances=1
Project=../source
Port=http:auto
Domain=forum.example.com
HealthCheck=http://localhost:${PORT_HTTP}/missing
HealthCheckHost=forum.example.com
HealthCheckMaxStatus=499
NameCheck=forum-primary /bin/true
VolumeMode=follow
VolumeShared=yes
UpdateOrder=blue-green
UpdateSettleSec=0
END
fleetctl apply --set forum --var tag=1 forum/units
fleetctl apply --set forum --var tag=2 forum/units
echo '<h1>Back in a minute</h1>' >down.html
fleetctl cluster front set forum.example.com --error-page down.html --access-log yes
while [[ $(fleetctl resolve forum-primary; systemctl list-units --all) == *stand-in* ]]; do sleep 1; done
fleetctl resolve forum-primary

# 1.7.0: single variables, the servers of the machine, new options, a renewed user, and a strict cluster
mkdir -p accounts/credentials
printf '%s\n' PAGE_SIZE=10 THEME=light >accounts/credentials/accounts.env
cat >accounts/accounts.service <<'END'
[Service]
ExecStart=/bin/busybox httpd -f -p 8090
EnvironmentFile=%d/accounts.env
LoadCredential=accounts.env

[X-Fleet]
Port=http:8090
Domain=accounts.example.com
DomainBalance=strict-local
UpdateRetry=no
UpdateSettleSec=0
END
fleetctl apply accounts
fleetctl credential set --set accounts PAGE_SIZE=50
fleetctl credential delete --set accounts THEME
fleetctl credential list --set accounts

fleetctl cordon --reason 'kernel update' "$(cat /etc/machine-id)"
cd out
fleetctl cluster user add alice --role operator
fleetctl cluster user renew alice --file /root/renewed.json
fleetctl cluster strict enable
fleetctl cluster status
fleetctl export exported
fleetctl cluster backup --allow backup-unencrypted --no-files records.backup
fleetctl cluster backup --allow backup-unencrypted files.backup
