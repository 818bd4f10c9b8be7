"""Makes the configuration of a member from the defaults, patroni.yml and what differs between machines."""

import os
import re
import subprocess
import time
from pathlib import Path
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

import yaml

import backrest
from decide import Document, Failure
from decide.configuration import combine, merged
from member import DATA, MEMBERS, NAME, PREFIX, RUNTIME, UNIT, accepts_connections, addresses
from postgres import HERE, run

FLEET_CONF = Path("/etc/fleet/fleet.conf")
HOST_NAME = f"{NAME}.member.fleet.internal"
# Unlike HERE, this path stays the same when the unit gets other files.
PROGRAMS = f"/opt/fleet/{UNIT}/@postgres"


def fleet_options() -> dict[str, str]:
    """Returns the options in fleet.conf. Only root can read them."""
    text = FLEET_CONF.read_text("utf-8-sig", errors="replace") if FLEET_CONF.exists() else ""
    lines = re.findall(r"^\s*(\w+)\s*=(.*)", text, re.MULTILINE)
    return {name: value.split(" #")[0].strip(" \t\"'") for name, value in lines}


def complete_store(settings: Document, fleet: dict[str, str]) -> None:
    """Leads Patroni to the store that fleetd uses, unless patroni.yml names other hosts."""
    store, login = settings["etcd3"], f"{MEMBERS}.store-login"
    urls = re.findall(r"https?://[^\s,\"']+\w", fleet.get("etcd_servers", ""))
    etcd = [urlsplit(url) for url in urls]
    # All databases have the same scope, and several clusters may share an etcd.
    cluster = fleet.get("etcd_key_prefix", "/_coreos.com/fleet/").strip("/")
    namespace = f"/patroni/{cluster}/{UNIT}/"
    # The members of your own etcd may name addresses that this machine cannot reach.
    store.setdefault("use_proxies", True)
    if "member.fleet.internal" not in str(store["hosts"]):
        # The example of 1.5.0 has its keys in Patroni's default namespace.
        if UNIT != "pg":
            settings.setdefault("namespace", namespace)
    elif etcd:
        store |= {"hosts": [url.netloc for url in etcd], "protocol": etcd[0].scheme}
        if store.get("cacert") == "/run/fleet/ca.pem":
            del store["cacert"]
        settings.setdefault("namespace", namespace)
    else:
        password = Path(os.environ["CREDENTIALS_DIRECTORY"], login).read_text().strip()
        store |= {"username": PREFIX + login, "password": password}
        # A patroni.yml of 1.6.0 has other values, with which a watch could stay on a fleetd that hangs.
        store["hosts"] = f"member.fleet.internal:{fleet.get('cluster_port') or 7443}"
        store["use_proxies"] = False


def listen_addresses() -> str:
    """Leaves localhost to the server that comes with Debian's package, if that has the same port."""
    has_port = os.environ["PGPORT"] in run("pg_lsclusters", "--no-header").split()
    enabled = subprocess.run(["systemctl", "--quiet", "is-enabled", "postgresql"], check=False)
    if not accepts_connections("127.0.0.1") and not (has_port and enabled.returncode == 0):
        return "*"
    while not (own := addresses(f"{NAME}.member")):
        time.sleep(0.5)
    # Behind NAT, the address in the cluster is not among those of the interfaces.
    return ",".join(sorted(own | set(run("hostname", "-I").split())))


def own_host() -> str | None:
    """Returns where other members reach this one, or None while the cluster has lost the machine.

    The machine's name ends when its fleetd hangs. If that happens to the primary, the standbys must
    still connect to it: Patroni hands the role only to one that has caught up. So an address is better.
    """
    own = addresses(f"{NAME}.member")
    if len(own) != 1:
        return HOST_NAME if own else None
    (address,) = own
    return f"[{address}]" if ":" in address else address


def connect_addresses(host: str) -> str:
    """Returns the part of the configuration that names this member's host."""
    ports = {"restapi": os.environ["API_PORT"], "postgresql": os.environ["PGPORT"]}
    parts = {part: {"connect_address": f"{host}:{port}"} for part, port in ports.items()}
    return yaml.safe_dump(parts)


def declared(path: Path) -> Document:
    """Returns the settings in a project's patroni.yml, with the defaults."""
    from patroni.postgresql.config import ConfigHandler

    try:
        own = yaml.safe_load(path.read_text("utf-8-sig")) or {}
        defaults = yaml.safe_load((HERE / "defaults.yml").read_text())
        settings = combine(defaults, own, ConfigHandler.CMDLINE_OPTIONS)
        for name, value in shared_parameters(settings).items():
            rule = ConfigHandler.CMDLINE_OPTIONS.get(name)
            if rule and not rule[1](value) and str(value) not in (str(rule[0]), "True"):
                raise Failure(f"patroni.yml: Patroni would ignore {name}: {value}")
    except (yaml.YAMLError, AttributeError, TypeError, ValueError) as error:
        raise Failure(f"patroni.yml is not valid: {error}") from error
    return settings


def shared_parameters(settings: Document) -> Document:
    return dict(settings["bootstrap"]["dcs"]["postgresql"]["parameters"])


def check_parameters(settings: Document, programs: Path) -> None:
    """Patroni would leave out a misspelt parameter or an invalid value, and start all the same."""
    parameters = shared_parameters(settings) | settings["postgresql"]["parameters"]
    libraries = str(parameters.get("shared_preload_libraries", "")).replace(" ", "").split(",")
    for name in libraries if "dynamic_library_path" not in parameters else []:
        if re.fullmatch(r"[\w-]+", name) and not (programs.parent / f"lib/{name}.so").exists():
            raise Failure(f"patroni.yml: the library {name} is not installed")
    with NamedTemporaryFile("w", dir=RUNTIME) as file:
        for name, value in parameters.items():
            print(name, "= '" + str(value).replace("'", "''") + "'", file=file, flush=True)
        try:
            run(programs / "postgres", "-C", "port", f"--config-file={file.name}", "-D", RUNTIME)
        except Failure as error:
            causes = re.findall(
                r'LOG: +(?!skipping)(.*?)(?: in file ".*)?$', str(error), re.MULTILINE
            )
            raise Failure(f"patroni.yml: {'; '.join(causes) or error}") from error


def complete(settings: Document, fleet: dict[str, str]) -> Document:
    """Returns the configuration of this member, without its version."""
    complete_store(settings, fleet)
    settings["postgresql"].setdefault("pre_promote", f"{PROGRAMS}/require-standby {DATA}")
    # For watch.py, which may have another version of the credential.
    logins = {
        role: {"password": os.environ[f"PATRONI_{role.upper()}_PASSWORD"]}
        for role in ("superuser", "replication")
    }
    server = {
        "authentication": logins,
        "listen": f"{listen_addresses()}:{os.environ['PGPORT']}",
        "data_dir": str(DATA),
        "pgpass": f"{RUNTIME}/pgpass",
        "recovery_conf": {"restore_command": f"{PROGRAMS}/fetch-wal %f %p"},
        "parameters": {
            "unix_socket_directories": str(RUNTIME),
            # pgBackRest makes no backup unless the command has its name.
            "archive_command": f"{PROGRAMS}/push-wal %p # pgbackrest",
            "ssl_cert_file": str(backrest.KEY),
            "ssl_key_file": str(backrest.KEY),
        },
    }
    own = {"restapi": {"listen": f"*:{os.environ['API_PORT']}"}, "postgresql": server}
    return merged(settings, own | {"tags": {"pgbackrest": backrest.version()}})
