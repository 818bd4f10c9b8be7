"""Completes patroni.yml with what differs between machines."""

import os
import re
import socket
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

import yaml

import backrest
from member import MEMBERS, NAME, PREFIX, addresses
from postgres import programs

FLEET_CONF = Path("/etc/fleet/fleet.conf")
HOST_NAME = f"{NAME}.member.fleet.internal"


def fleet_options():
    """Returns the options in fleet.conf. Only root can read them."""
    text = FLEET_CONF.read_text("utf-8-sig", errors="replace") if FLEET_CONF.exists() else ""
    lines = re.findall(r"^\s*(\w+)\s*=(.*)", text, re.MULTILINE)
    return {name: value.split(" #")[0].strip(" \t\"'") for name, value in lines}


def complete_store(settings, fleet):
    """Leads Patroni to the store that fleetd uses, unless patroni.yml names other hosts."""
    store, login = settings["etcd3"], f"{MEMBERS}.store-login"
    etcd = [urlsplit(url) for url in re.findall(r"https?://[^\s,\"']+\w", fleet.get("etcd_servers", ""))]
    # All databases have the same scope, and several clusters may share an etcd.
    cluster = fleet.get("etcd_key_prefix", "/_coreos.com/fleet/").strip("/")
    namespace = f"/patroni/{cluster}/{PREFIX}{MEMBERS}/"
    if "member.fleet.internal" not in str(store.get("hosts")):
        # The example of 1.5.0 has its keys in Patroni's default namespace.
        if PREFIX + MEMBERS != "pg":
            settings.setdefault("namespace", namespace)
    elif etcd:
        store |= {"hosts": [url.netloc for url in etcd], "protocol": etcd[0].scheme}
        if store.get("cacert") == "/run/fleet/ca.pem":
            del store["cacert"]
        settings.setdefault("namespace", namespace)
    else:
        password = Path(os.environ["CREDENTIALS_DIRECTORY"], login).read_text().strip()
        store |= {"username": PREFIX + login, "password": password}
        store["hosts"] = store["hosts"].replace(":7443", f":{fleet.get('cluster_port') or 7443}")


def listen_addresses(port):
    """Leaves localhost to the server that comes with Debian's package, if that has the same port."""
    clusters = subprocess.run(["pg_lsclusters", "--no-header"], capture_output=True, text=True).stdout
    is_enabled = subprocess.run(["systemctl", "--quiet", "is-enabled", "postgresql"]).returncode == 0
    with socket.socket() as probe:
        is_taken = probe.connect_ex(("127.0.0.1", int(port))) == 0
    if not is_taken and not (is_enabled and port in clusters.split()):
        return "*"
    while not (own := addresses(f"{NAME}.member")):
        time.sleep(0.5)
    # Behind NAT, the address in the cluster is not among those of the interfaces.
    return ",".join(sorted(own | set(subprocess.check_output(["hostname", "-I"], text=True).split())))


def own_host():
    """Returns where other members reach this one, or None while the cluster has lost the machine.

    The machine's name ends when its fleetd hangs. If that happens to the primary, the standbys must still
    connect to it: Patroni hands the role only to one that has caught up. So an address is better.
    """
    own = addresses(f"{NAME}.member")
    if len(own) != 1:
        return HOST_NAME if own else None
    (address,) = own
    return f"[{address}]" if ":" in address else address


def connect_addresses(host):
    """Returns the part of the configuration that names this member's host."""
    ports = {"restapi": os.environ["API_PORT"], "postgresql": os.environ["PGPORT"]}
    return yaml.safe_dump({part: {"connect_address": f"{host}:{port}"} for part, port in ports.items()})


def complete(path, fleet):
    """Returns the configuration of this member."""
    settings = yaml.safe_load(Path(path).read_text())
    port, api_port = os.environ["PGPORT"], os.environ["API_PORT"]
    complete_store(settings, fleet)
    settings["restapi"] |= {"listen": f"*:{api_port}"}
    settings["postgresql"] |= {
        "listen": f"{listen_addresses(port)}:{port}",
        "bin_dir": str(programs(backrest.DATA)),
        "data_dir": backrest.DATA,
        "pgpass": f"{backrest.RUNTIME}/pgpass",
    }
    settings["postgresql"].setdefault("pre_promote", f"{Path(path).parent}/bin/require-standby {backrest.DATA}")
    settings["postgresql"]["parameters"] |= {
        "unix_socket_directories": str(backrest.RUNTIME),
        "archive_command": f"{Path(path).parent}/bin/pgbackrest-push %p",
        "ssl_cert_file": str(backrest.KEY),
        "ssl_key_file": str(backrest.KEY),
    }
    return yaml.safe_dump(settings)
